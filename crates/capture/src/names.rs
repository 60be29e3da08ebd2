//! Builds the names of topics, schemas and fields.

use connect_copy::topic_name;

use crate::modes::NameMode;

/// Builds the topic names of a connector.
#[derive(Debug, Clone, Default)]
pub struct TopicNames {
    pub prefix: String,
    pub delimiter: String,
    pub appends_hash: bool,
    /// `topic.transaction`
    pub transactions: String,
    pub heartbeats: String,
}

impl TopicNames {
    /// Returns a table's topic. Characters that Kafka does not allow become `_`.
    pub fn for_table(&self, schema: &str, name: &str) -> String {
        let parts = [&*self.prefix, schema, name].into_iter().filter(|part| !part.trim().is_empty());
        let topic = parts.collect::<Vec<_>>().join(&*self.delimiter);

        topic_name::sanitize(&topic, self.appends_hash)
    }

    pub fn for_transactions(&self) -> String {
        [&*self.prefix, &self.transactions].join(&*self.delimiter)
    }

    /// Returns the topic for messages that applications write to the log, which ignores `topic.delimiter`.
    pub fn for_messages(&self) -> String {
        format!("{}.message", self.prefix)
    }
}

impl NameMode {
    /// Adjusts a schema name according to the mode.
    pub fn schema(self, name: &str) -> String {
        let allows_dots = true;
        self.adjusted(name, allows_dots)
    }

    /// Adjusts a field name, in which Avro does not allow dots.
    pub fn field(self, name: &str) -> String {
        let allows_dots = false;
        self.adjusted(name, allows_dots)
    }

    fn adjusted(self, name: &str, allows_dots: bool) -> String {
        if self == NameMode::Unchanged {
            return name.to_owned();
        }
        let mut adjusted = String::with_capacity(name.len());
        for (index, unit) in name.encode_utf16().enumerate() {
            let ch = char::from_u32(unit.into()).filter(char::is_ascii);
            let is_digit = ch.is_some_and(|ch| ch.is_ascii_digit());
            match ch {
                Some(ch) if ch.is_ascii_alphabetic() => adjusted.push(ch),
                Some('_') if self == NameMode::Avro => adjusted.push('_'),
                Some(ch) if index > 0 && (is_digit || (ch == '.' && allows_dots)) => adjusted.push(ch),
                _ if self == NameMode::AvroUnicode => {
                    // Debezium prefixes `00` to values up to 0xff instead of padding to four digits.
                    adjusted.push_str(&if unit <= 0xff { format!("_u00{unit:x}") } else { format!("_u{unit:x}") });
                }
                _ => adjusted.push('_'),
            }
            // A leading digit is kept after the underscore.
            if index == 0 && is_digit && self == NameMode::Avro {
                adjusted.extend(ch);
            }
        }
        adjusted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topics(delimiter: &str) -> TopicNames {
        TopicNames {
            prefix: "shop".to_owned(),
            delimiter: delimiter.to_owned(),
            appends_hash: false,
            transactions: "transaction".to_owned(),
            heartbeats: "beats".to_owned(),
        }
    }

    #[test]
    fn topic_names_are_valid_for_kafka() {
        assert_eq!(topics(".").for_table("public", "orders"), "shop.public.orders");
        assert_eq!(topics("-").for_table("public", "Größe 1$"), "shop-public-Gr__e_1_");
        assert_eq!(topics(".").for_table("public", "😀"), "shop.public.__");
        assert_eq!(topics(".").for_table("", &"a".repeat(300)).len(), 249);
        assert_eq!(topics("-").for_transactions(), "shop-transaction");
        assert_eq!(topics("-").for_messages(), "shop.message");
    }

    #[test]
    fn names_are_adjusted_for_avro() {
        for (mode, name, schema, field) in [
            (NameMode::Unchanged, "1-a.b", "1-a.b", "1-a.b"),
            (NameMode::Avro, "1-a.b_c", "_1_a.b_c", "_1_a_b_c"),
            (NameMode::Avro, "-é", "__", "__"),
            (NameMode::AvroUnicode, "1-a.b", "_u0031_u002da.b", "_u0031_u002da_u002eb"),
            (NameMode::AvroUnicode, "a_€", "a_u005f_u20ac", "a_u005f_u20ac"),
        ] {
            assert_eq!((&*mode.schema(name), &*mode.field(name)), (schema, field), "{mode:?} {name}");
        }
    }
}
