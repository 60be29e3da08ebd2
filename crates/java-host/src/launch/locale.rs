//! Makes UTF-8 the default encoding of a JVM. Without a locale, as in most containers, Java 17 encodes text as ASCII,
//! and all versions do so with file names.

use std::collections::BTreeMap;

use super::TOOL_OPTIONS;

/// The variables that select the character set, in order of precedence.
const LOCALE_VARIABLES: [&str; 3] = ["LC_ALL", "LC_CTYPE", "LANG"];

/// Returns the variables to set for a JVM. There are none if the user has chosen a locale that is not UTF-8.
pub(super) fn utf8_variables(variables: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut changed = BTreeMap::new();
    match LOCALE_VARIABLES.iter().filter_map(|name| variables.get(*name)).find(|locale| !locale.is_empty()) {
        Some(locale) if !locale.to_ascii_lowercase().replace('-', "").contains("utf8") => return changed,
        Some(_) => {}
        None => {
            changed.insert("LC_CTYPE".to_owned(), "C.UTF-8".to_owned());
        }
    }

    // The locale may not be installed. This is the first option that the JVM reads, so any other encoding overrides it.
    let options = variables.get(TOOL_OPTIONS).map_or("", String::as_str);
    changed.insert(TOOL_OPTIONS.to_owned(), format!("-Dfile.encoding=UTF-8 {options}"));
    changed
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn utf8_yields_to_a_chosen_locale_or_encoding() {
        let unset = utf8_variables(&props([("LANG", ""), (TOOL_OPTIONS, "-Dfile.encoding=GBK")]));
        assert_eq!(
            unset,
            props([("LC_CTYPE", "C.UTF-8"), (TOOL_OPTIONS, "-Dfile.encoding=UTF-8 -Dfile.encoding=GBK")])
        );

        assert_eq!(utf8_variables(&props([("LANG", "de_CH.utf8")])), props([(TOOL_OPTIONS, "-Dfile.encoding=UTF-8 ")]));
        assert!(utf8_variables(&props([("LANG", "de_DE.ISO-8859-1")])).is_empty());
        assert!(utf8_variables(&props([("LANG", "en_US.UTF-8"), ("LC_ALL", "C")])).is_empty());
    }
}
