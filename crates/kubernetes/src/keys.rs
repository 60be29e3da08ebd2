//! Selects the entries of an object that the key of a reference matches.

use std::collections::BTreeMap;

use globset::{Glob, GlobSetBuilder};

/// The size limit for a pattern. The key of an entry has at most 253 characters.
const PATTERN_MAX_BYTES: usize = 1024;

/// Returns the entries whose keys match the glob `pattern`, sorted by key.
pub(crate) fn matching<'a>(
    pattern: &str,
    entries: &'a BTreeMap<String, String>,
) -> Result<Vec<(&'a String, &'a String)>, String> {
    if pattern.len() > PATTERN_MAX_BYTES {
        return Err(format!("the key is longer than {PATTERN_MAX_BYTES} bytes"));
    }
    let glob = Glob::new(pattern).and_then(|glob| GlobSetBuilder::new().add(glob).build());
    let glob = glob.map_err(|error| format!("the key {pattern:?} is not a valid glob pattern: {}", error.kind()))?;
    Ok(entries.iter().filter(|(key, _)| glob.is_match(key)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_select_keys_in_order() {
        let entries = ["b.crt", "a.crt", "a.key", "aXcrt", ".dockercfg"].map(|key| (key.to_owned(), String::new()));
        let entries = BTreeMap::from(entries);
        for (pattern, expected) in [
            ("a.crt", &["a.crt"][..]),
            ("*.crt", &["a.crt", "b.crt"]),
            ("**.crt", &["a.crt", "b.crt"]),
            ("a.???", &["a.crt", "a.key"]),
            ("[!a].crt", &["b.crt"]),
            ("*cfg", &[".dockercfg"]),
            ("A.crt", &[]),
            ("", &[]),
        ] {
            let keys: Vec<&String> = matching(pattern, &entries).unwrap().into_iter().map(|(key, _)| key).collect();
            assert_eq!(keys, expected, "{pattern}");
        }
        assert!(matching("[a", &entries).unwrap_err().contains("not a valid glob pattern"));
        assert!(matching(&"*a".repeat(PATTERN_MAX_BYTES), &entries).unwrap_err().contains("longer than"));
    }
}
