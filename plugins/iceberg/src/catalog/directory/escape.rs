//! Maps the names of namespaces and tables to directory names, one to one.
//!
//! An escaped character is `~` and two hexadecimal digits. Unlike `%`, a tilde means nothing in a URL.

/// Besides separators, these have a meaning in the paths of DuckDB or Hadoop.
const SPECIAL: [char; 7] = ['~', '/', '\\', ':', '"', '*', '?'];

pub(super) fn escape(name: &str) -> String {
    let mut escaped = String::with_capacity(name.len());

    for (index, character) in name.char_indices() {
        // Readers take a path that ends with `.json` for a metadata file.
        let is_special_dot = character == '.' && (index == 0 || &name[index..] == ".json");

        if is_special_dot || character.is_ascii_control() || SPECIAL.contains(&character) {
            escaped.push_str(&format!("~{:02X}", character as u32));
        } else {
            escaped.push(character);
        }
    }

    escaped
}

/// Returns `None` unless [`escape`] can produce this directory name.
pub(super) fn unescape(escaped: &str) -> Option<String> {
    let mut parts = escaped.split('~');
    let mut name = parts.next()?.to_owned();

    for part in parts {
        let (code, rest) = part.split_at_checked(2)?;
        name.push(u8::from_str_radix(code, 16).ok()?.into());
        name.push_str(rest);
    }

    (escape(&name) == escaped).then_some(name)
}
