//! Maps the source's names to those that all catalogs and engines accept. Stored tables depend on this mapping.

use std::collections::HashMap;

/// Is set in a table that has been written with lower-case names, and never removed.
pub(crate) const LOWERCASE_PROPERTY: &str = "connect.lowercase-names";

/// How the names of namespaces, tables and columns are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Spelling {
    Source,
    /// Only `a-z`, `0-9` and `_`.
    Lowercase,
}

impl Spelling {
    /// Returns the spelling that a table with these properties may have had before the user chose this one.
    pub fn former(self, properties: &HashMap<String, String>) -> Spelling {
        match self {
            Spelling::Source if properties.contains_key(LOWERCASE_PROPERTY) => Spelling::Lowercase,
            _ => Spelling::Source,
        }
    }

    /// Maps the name of a table or a namespace. S3 Tables rejects one that starts or ends with an underscore.
    pub fn table(self, name: &str) -> String {
        if self == Spelling::Source {
            return name.to_owned();
        }

        match lowercase(name).trim_matches('_') {
            "" => name.chars().map(code_point).collect(),
            trimmed => trimmed.to_owned(),
        }
    }

    pub fn column(self, name: &str) -> String {
        match self {
            Spelling::Source => name.to_owned(),
            Spelling::Lowercase => lowercase(name),
        }
    }
}

/// Characters outside ASCII keep their numbers. Otherwise all names of one length in another script would collide.
fn lowercase(name: &str) -> String {
    let mut mapped = String::with_capacity(name.len());

    for character in name.chars() {
        if character.is_ascii_alphanumeric() {
            mapped.push(character.to_ascii_lowercase());
        } else if character.is_ascii() {
            mapped.push('_');
        } else {
            mapped.push_str(&code_point(character));
        }
    }
    mapped
}

fn code_point(character: char) -> String {
    format!("u{:04x}", u32::from(character))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowercase_names_have_only_letters_digits_and_underscores() {
        for (name, table, column) in [
            ("order_items2", "order_items2", "order_items2"),
            ("createdAt", "createdat", "createdat"),
            ("Order Items.v-2", "order_items_v_2", "order_items_v_2"),
            ("__EFMigrationsHistory", "efmigrationshistory", "__efmigrationshistory"),
            ("total$", "total", "total_"),
            ("_$", "u005fu0024", "__"),
            ("Größe", "gru00f6u00dfe", "gru00f6u00dfe"),
            ("注文", "u6ce8u6587", "u6ce8u6587"),
        ] {
            assert_eq!([Spelling::Lowercase.table(name), Spelling::Lowercase.column(name)], [table, column]);
            assert_eq!([Spelling::Lowercase.table(table), Spelling::Lowercase.column(column)], [table, column]);
            assert_eq!([Spelling::Source.table(name), Spelling::Source.column(name)], [name, name]);
        }
    }
}
