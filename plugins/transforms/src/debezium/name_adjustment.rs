//! Converts arbitrary names to valid Avro names (Debezium: `SchemaNameAdjuster`).

use bytestring::ByteString;

/// The values of `schema.name.adjustment.mode` and `field.name.adjustment.mode`.
pub const ADJUSTMENTS: &[(&str, NameAdjustment)] =
    &[("none", NameAdjustment::None), ("avro", NameAdjustment::Avro), ("avro_unicode", NameAdjustment::AvroUnicode)];

/// How to handle characters that are not allowed in Avro names.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum NameAdjustment {
    /// Leave them unchanged.
    #[default]
    None,
    /// Replace each UTF-16 code unit with an underscore.
    Avro,
    /// Replace each UTF-16 code unit with its code, such as `_u00e4`. Underscores are escaped too, because they start
    /// an escape.
    AvroUnicode,
}

impl NameAdjustment {
    /// Adjusts a schema name, which may contain dots.
    pub fn adjust_schema_name(self, name: String) -> ByteString {
        let allows_dots = true;
        self.adjusted(name.into(), allows_dots)
    }

    /// Adjusts a field name.
    pub fn adjust_field_name(self, name: &ByteString) -> ByteString {
        let allows_dots = false;
        self.adjusted(name.clone(), allows_dots)
    }

    fn adjusted(self, name: ByteString, allows_dots: bool) -> ByteString {
        if self == NameAdjustment::None {
            return name;
        }
        let mut adjusted = String::with_capacity(name.len());
        for (index, char) in name.chars().enumerate() {
            let is_allowed = match char {
                '_' => self == NameAdjustment::Avro,
                '0'..='9' => index > 0,
                '.' => index > 0 && allows_dots,
                _ => char.is_ascii_alphabetic(),
            };
            if !is_allowed {
                let mut units = [0; 2];
                for unit in char.encode_utf16(&mut units) {
                    match self {
                        NameAdjustment::AvroUnicode if *unit < 0x100 => adjusted.push_str(&format!("_u00{unit:x}")),
                        NameAdjustment::AvroUnicode => adjusted.push_str(&format!("_u{unit:x}")),
                        _ => adjusted.push('_'),
                    }
                }
            }
            // Keep a leading digit after the underscore, so that names starting with different digits do not collide.
            if is_allowed || (self == NameAdjustment::Avro && index == 0 && char.is_ascii_digit()) {
                adjusted.push(char);
            }
        }
        adjusted.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_adjusted_for_avro() {
        for (name, avro, unicode) in [
            ("srv.a1", "srv.a1", "srv.a1"),
            ("1-a_b", "_1_a_b", "_u0031_u002da_u005fb"),
            // The last character is a surrogate pair.
            (".é😀", "____", "_u002e_u00e9_ud83d_ude00"),
            ("", "", ""),
        ] {
            assert_eq!(NameAdjustment::Avro.adjust_schema_name(name.to_owned()), avro);
            assert_eq!(NameAdjustment::AvroUnicode.adjust_schema_name(name.to_owned()), unicode);
            assert_eq!(NameAdjustment::None.adjust_schema_name(name.to_owned()), name);
        }
        assert_eq!(NameAdjustment::Avro.adjust_field_name(&"a.b".into()), "a_b");
    }
}
