//! Maps the source's tables to namespaces and tables.

use connect_change_events::SourceTable;
use connect_copy::name_format;
use connect_positions::TargetName;

use crate::error::{Error, Result};
use crate::spelling::Spelling;

pub(crate) const DEFAULT_FORMAT: &str = "${source.schema}.${source.table}";

#[derive(Debug, Clone)]
pub(crate) struct Names {
    format: String,
    pub spelling: Spelling,
}

impl Names {
    /// Returns `None` if the format has an unknown placeholder, or cannot result in a valid name.
    pub fn parse(format: &str, spelling: Spelling) -> Option<Names> {
        // The mapping would hide an unknown placeholder.
        let names = Names { format: format.to_owned(), spelling: Spelling::Source };
        let source = SourceTable { connector: "", database: "db", schema: None, name: "table" };
        let example = names.table("topic", source).ok()?;

        name_format::is_literal(&example.to_string()).then_some(Names { spelling, ..names })
    }

    /// `route` is the topic after the sink's transformations. An unqualified table is in the source's namespace.
    pub fn table(&self, route: &str, source: SourceTable<'_>) -> Result<TargetName> {
        let parts = name_format::split(&name_format::prepare(&self.format, route), '"');
        let mut parts: Vec<String> = parts.into_iter().map(|part| name_format::fill(part, source)).collect();

        if parts.len() == 1 {
            parts.insert(0, source.schema.unwrap_or(source.database).to_owned());
        }

        match &parts[..] {
            [namespace, name] if !namespace.is_empty() && !name.is_empty() => {
                Ok(TargetName { schema: Some(self.spelling.table(namespace)), name: self.spelling.table(name) })
            }
            _ => {
                let message = format!(
                    "invalid table name {}: expected TABLE or NAMESPACE.TABLE; correct {}",
                    parts.join("."),
                    name_format::SETTING
                );
                Err(Error::other(message).with_setting(name_format::SETTING))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_names_keep_their_dots_and_quotes() {
        for (format, schema, expected) in [
            (DEFAULT_FORMAT, Some("e.u"), Some(("e.u", "a.\"é"))),
            (DEFAULT_FORMAT, None, Some(("shop", "a.\"é"))),
            ("raw_${source.table}", Some("eu"), Some(("eu", "raw_a.\"é"))),
            ("${source.db}.\"${topic}\"", Some("eu"), Some(("shop", "a.b.c"))),
            ("${topic}", Some("eu"), None),
        ] {
            let source = SourceTable { connector: "postgresql", database: "shop", schema, name: "a.\"é" };
            let table = Names::parse(format, Spelling::Source).unwrap().table("a.b.c", source).ok();

            assert_eq!(table.as_ref().map(|it| (it.schema.as_deref().unwrap(), &*it.name)), expected, "{format}");
        }
    }

    #[test]
    fn lower_case_applies_to_the_whole_name() {
        let source = SourceTable { connector: "postgresql", database: "shop", schema: Some("E.U"), name: "_User" };

        for (format, expected) in
            [(DEFAULT_FORMAT, Some("e_u.user")), ("Raw.App${source.table}", Some("raw.app_user")), ("${table}", None)]
        {
            let names = Names::parse(format, Spelling::Lowercase);

            assert_eq!(names.map(|names| names.table("", source).unwrap().to_string()).as_deref(), expected);
        }
    }
}
