//! Maps topic names to table names.

use std::collections::BTreeMap;

use crate::dialect::{Dialect, Product};
use crate::error::{Result, SqlError};
use crate::table::TableName;

/// The placeholder for the topic name in `table.name.format`.
pub(super) const TOPIC_PLACEHOLDER: &str = "${topic}";

/// The settings that map topics to tables.
pub(super) struct TableNameMapper {
    /// Used to parse qualified names.
    pub dialect: Dialect,
    /// The database name that may precede a schema. PostgreSQL allows only the database of the connection.
    pub database: Option<String>,
    /// `table.name.format`.
    pub format: String,
    /// `table.name.normalize`: whether to replace every character except ASCII letters and digits with `_`.
    pub normalize: bool,
    /// `topics.to.tables.mapping`, which takes precedence over `format`.
    pub topic_to_table: BTreeMap<String, String>,
}

impl TableNameMapper {
    /// Returns the table for a topic. The name may be `TABLE`, `SCHEMA.TABLE` or, for the connected database,
    /// `DATABASE.SCHEMA.TABLE`. Other names are rejected, because dropping the first part could map several topics to
    /// one table. SQLite accepts any name.
    pub fn table_for(&self, topic: &str) -> Result<TableName> {
        let name = match self.topic_to_table.get(topic) {
            Some(name) => name.clone(),
            None => self.format_name(topic),
        };
        if self.dialect.product == Product::Sqlite {
            // SQLite has no schemas, so a dot is part of the table name.
            return Ok(TableName { schema: None, name: self.dialect.split_name(&name).join(".") });
        }
        match &self.dialect.split_name(&name)[..] {
            [] | [_] | [_, _] => Ok(self.dialect.parse_table_name(&name)),
            [first, _, _] if self.database.as_ref() == Some(first) => Ok(self.dialect.parse_table_name(&name)),
            _ => Err(SqlError::data(format!(
                "invalid table name {name}: expected TABLE or SCHEMA.TABLE; set table.name.format or \
                 table.name.normalize=true, or map the topic {topic} to a table in topics.to.tables.mapping"
            ))
            .with_setting("table.name.format")),
        }
    }

    fn format_name(&self, topic: &str) -> String {
        let name = self.format.replace(TOPIC_PLACEHOLDER, topic);
        if self.normalize { name.replace(|c: char| !c.is_ascii_alphanumeric() && c != '_', "_") } else { name }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(product: Product, format: &str, normalize: bool) -> TableNameMapper {
        let topic_to_table = BTreeMap::from([("eu.orders".to_owned(), "sales.all".to_owned())]);
        let (dialect, database) = (Dialect::new(product), Some("shop".to_owned()));
        TableNameMapper { dialect, database, format: format.to_owned(), normalize, topic_to_table }
    }

    #[test]
    fn topics_map_to_tables() {
        for (product, format, normalize, topic, table) in [
            (Product::Postgres, "${topic}", false, "orders", TableName::new(None, "orders")),
            (Product::Postgres, "${topic}", false, "public.orders", TableName::new(Some("public"), "orders")),
            (Product::Postgres, "kafka.${topic}_v1", false, "orders", TableName::new(Some("kafka"), "orders_v1")),
            (Product::Postgres, "${topic}", true, "public.new-orders", TableName::new(None, "public_new_orders")),
            (Product::MySql, "${topic}", true, "eu.orders", TableName::new(Some("sales"), "all")),
            (Product::Sqlite, "${topic}", false, "public.orders", TableName::new(None, "public.orders")),
            (Product::Sqlite, "\"${topic}\"", false, "public.orders", TableName::new(None, "public.orders")),
        ] {
            assert_eq!(names(product, format, normalize).table_for(topic), Ok(table), "{format} {topic}");
        }
    }

    #[test]
    fn topics_from_different_databases_do_not_share_a_table() {
        let names = names(Product::Postgres, "${topic}", false);
        assert_eq!(names.table_for("shop.public.orders"), Ok(TableName::new(Some("public"), "orders")));
        for topic in ["other.public.orders", "a.shop.public.orders"] {
            let error = names.table_for(topic).unwrap_err().to_string();
            assert!(error.contains(topic) && error.contains("table.name.normalize"), "{error}");
        }
    }
}
