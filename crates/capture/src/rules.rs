//! Applies the per-column settings, which decide which columns appear in records and keys and how their values are
//! transformed.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use connect_api::{ByteString, ParsedConfig, Props, SchemaBuilder, SchemaType, Value};

use crate::definition::{
    COLUMN_EXCLUDE_LIST, COLUMN_INCLUDE_LIST, COLUMN_PROPAGATE_SOURCE_TYPE, DATATYPE_PROPAGATE_SOURCE_TYPE,
    MESSAGE_KEY_COLUMNS,
};
use crate::hash::{SALT, SaltedHash};
use crate::patterns::NamePatterns;

const TRUNCATE: &str = "column.truncate.to.";
const MASK: &str = "column.mask.with.";
const HASH: &str = "column.mask.hash.";
/// The suffix of settings whose names contain a length.
const CHARACTERS: &str = ".chars";

/// The schema parameter with the type of a column.
pub const SOURCE_TYPE: &str = "__debezium.source.column.type";

/// A hash is described by this many digits of one result. They show a new salt, but are too few to identify it.
const CHECK_DIGITS: usize = 4;

/// The qualified names under which a rule has hidden a column. Rules match them too, and so follow renames.
pub type Origins = BTreeSet<String>;

/// A column's length and scale, as a JDBC driver reports them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ColumnSize {
    pub length: i32,
    pub scale: i32,
}

impl ColumnSize {
    pub const NO_LENGTH: i32 = -1;
}

/// The names by which settings refer to a column.
#[derive(Debug, Clone, Copy)]
pub struct ColumnName<'a> {
    /// The schema-qualified table name.
    pub table: &'a str,
    pub name: &'a str,
    pub type_name: &'a str,
    pub origins: Option<&'a Origins>,
}

pub struct ColumnRules {
    included: NamePatterns,
    excluded: NamePatterns,
    /// `message.key.columns`, with one entry per listed column.
    keys: NamePatterns,
    transforms: Vec<TransformRule>,
    is_for_copy: bool,
}

/// What a setting does to the columns that it matches.
#[derive(Clone, Copy)]
pub enum RuleKind<'a> {
    Selection,
    Exclusion,
    Transform(&'a ColumnTransform),
}

pub struct TransformRule {
    /// The setting's name, without a salt.
    pub setting: String,
    patterns: NamePatterns,
    /// Whether the patterns match type names instead of column names.
    is_for_types: bool,
    pub transform: ColumnTransform,
}

/// A transformation of a column's values or schema.
#[derive(Clone)]
pub enum ColumnTransform {
    /// Truncates strings and bytes to this length.
    Truncate(u16),
    /// Replaces every string with this mask.
    Mask(ByteString),
    Hash(SaltedHash),
    /// Adds the column's source type to the schema parameters.
    PropagateSourceType,
}

impl ColumnRules {
    /// Parses the rules. `props` also contains the settings that have no definition because their names include a
    /// length or a salt. An error names the invalid setting.
    pub fn new(config: &ParsedConfig, props: &Props) -> Result<ColumnRules, String> {
        let patterns =
            |setting: &str, list: &str| NamePatterns::new(list).map_err(|error| format!("{setting}: {error}"));
        let listed = |setting: &str| patterns(setting, &config.list(setting).join(","));
        let (included, excluded) = (listed(COLUMN_INCLUDE_LIST)?, listed(COLUMN_EXCLUDE_LIST)?);
        if !included.is_empty() && !excluded.is_empty() {
            return Err(format!(
                "{COLUMN_EXCLUDE_LIST}: cannot be combined with {COLUMN_INCLUDE_LIST}; remove one of them"
            ));
        }
        let mut transforms = vec![];
        for (name, columns) in props {
            let display_name = without_salt(name);
            let Some(transform) = ColumnTransform::from_setting_name(name)
                .transpose()
                .map_err(|error| format!("{display_name}: {error}"))?
            else {
                continue;
            };
            transforms.push(TransformRule {
                setting: display_name.to_owned(),
                patterns: patterns(display_name, columns)?,
                is_for_types: false,
                transform,
            });
        }
        for (setting, is_for_types) in [(COLUMN_PROPAGATE_SOURCE_TYPE, false), (DATATYPE_PROPAGATE_SOURCE_TYPE, true)] {
            transforms.push(TransformRule {
                setting: setting.to_owned(),
                patterns: listed(setting)?,
                is_for_types,
                transform: ColumnTransform::PropagateSourceType,
            });
        }
        // If several rules match a column, the one that hides most wins. Debezium lets a truncation disable a mask, and
        // the propagation of source types a hash.
        transforms.sort_by_key(|rule| (Reverse(rule.transform.strength()), rule.transform.kept_length()));
        Ok(ColumnRules {
            included,
            excluded,
            keys: key_patterns(config.opt_string(MESSAGE_KEY_COLUMNS).unwrap_or_default())?,
            transforms,
            is_for_copy: false,
        })
    }

    pub fn adapt_to_copy(&mut self) {
        self.is_for_copy = true;
    }

    pub fn is_for_copy(&self) -> bool {
        self.is_for_copy
    }

    /// Returns the settings that select or change columns and have entries.
    pub fn lists(&self) -> impl Iterator<Item = (&str, &NamePatterns, RuleKind<'_>)> {
        let filters = [
            (COLUMN_EXCLUDE_LIST, &self.excluded, RuleKind::Exclusion),
            (COLUMN_INCLUDE_LIST, &self.included, RuleKind::Selection),
            (MESSAGE_KEY_COLUMNS, &self.keys, RuleKind::Selection),
        ];
        let transforms = self.transforms.iter().filter(|rule| rule.transform.strength() > 0);
        let transforms = transforms.map(|rule| (&*rule.setting, &rule.patterns, RuleKind::Transform(&rule.transform)));

        filters.into_iter().chain(transforms).filter(|(_, patterns, _)| !patterns.is_empty())
    }

    pub fn hiding_patterns(&self) -> impl Iterator<Item = &NamePatterns> {
        self.lists().filter(|(.., kind)| !matches!(kind, RuleKind::Selection)).map(|(_, patterns, _)| patterns)
    }

    pub fn hides_columns(&self) -> bool {
        self.hiding_patterns().next().is_some()
    }

    /// Returns whether an exclusion, a mask or a truncation matches `SCHEMA.TABLE.COLUMN`.
    pub fn hides(&self, name: &str) -> bool {
        self.hiding_patterns().any(|patterns| patterns.is_match(name))
    }

    /// Returns whether an exclusion or a mask matches any of these names.
    pub fn is_private(&self, names: &Origins) -> bool {
        self.lists().any(|(_, patterns, kind)| kind.is_for_privacy() && names.iter().any(|it| patterns.is_match(it)))
    }

    /// Returns whether a mask or a hash matches any of these names.
    pub fn masks(&self, names: &Origins) -> bool {
        let mut masks = self.transforms.iter().filter(|rule| rule.transform.is_mask());

        masks.any(|rule| names.iter().any(|name| rule.patterns.is_match(name)))
    }

    /// Returns whether the column is included in records.
    pub fn includes(&self, column: ColumnName<'_>) -> bool {
        let name = column.qualified();
        if !self.included.is_empty() {
            return self.included.is_match(&name);
        }

        !column.origins.into_iter().flatten().chain([&name]).any(|name| self.excluded.is_match(name))
    }

    /// Returns the strongest rule that matches the column or one of its former names. No mask can change the values of
    /// a column that `is_binary`, so a truncation comes first there.
    pub fn rule(&self, column: ColumnName<'_>, is_binary: bool) -> Option<&TransformRule> {
        let name = column.qualified();
        let type_name = format!("{}.{}", column.table, column.type_name);
        let applies = |rule: &&TransformRule| match rule.is_for_types {
            true => rule.patterns.is_match(&type_name),
            false => column.origins.into_iter().flatten().chain([&name]).any(|name| rule.patterns.is_match(name)),
        };

        let rules = self.transforms.iter().filter(applies);
        rules.min_by_key(|rule| is_binary && !rule.transform.changes(&SchemaType::Bytes))
    }

    /// Returns the positions of the `message.key.columns` columns, in the setting's order. Empty if the setting does
    /// not match the table.
    pub fn key_columns(&self, columns: &[ColumnName<'_>]) -> Vec<usize> {
        let entry = |(position, column): (usize, &ColumnName<'_>)| {
            Some((self.keys.first_match(&column.qualified())?, position))
        };
        let mut entries: Vec<(usize, usize)> = columns.iter().enumerate().filter_map(entry).collect();
        entries.sort_unstable();
        entries.into_iter().map(|(_, position)| position).collect()
    }

    /// Returns the `absent` columns that the key needs. A column is needed if it matches an entry of
    /// `message.key.columns` and no `present` column matches that entry. Returns `None` if no column of the table
    /// matches any entry.
    pub fn absent_key_columns<'a>(&self, table: &str, present: &[&str], absent: &[&'a str]) -> Option<Vec<&'a str>> {
        let entry = |name: &&str| self.keys.first_match(&format!("{table}.{name}"));
        let matched_entries: Vec<usize> = present.iter().filter_map(entry).collect();
        let is_needed = |name: &&str| entry(name).is_some_and(|entry| !matched_entries.contains(&entry));
        let needed_columns: Vec<&str> = absent.iter().copied().filter(is_needed).collect();
        (!matched_entries.is_empty() || !needed_columns.is_empty()).then_some(needed_columns)
    }
}

/// Returns whether a setting's name encodes a mask or a truncation.
pub fn is_transform_setting(name: &str) -> bool {
    ColumnTransform::from_setting_name(name).is_some()
}

/// Removes the salt, which is a secret, from a setting's name for use in messages.
fn without_salt(name: &str) -> &str {
    name.split_once(SALT).map_or(name, |(begin, _)| begin)
}

/// Parses `TABLE:COLUMN,COLUMN;TABLE:COLUMN`.
fn key_patterns(setting: &str) -> Result<NamePatterns, String> {
    let mut patterns = vec![];
    for entry in setting.split(';').filter(|entry| !entry.trim().is_empty()) {
        let (table, columns) = entry
            .split_once(':')
            .ok_or_else(|| format!("{MESSAGE_KEY_COLUMNS}: {entry:?} must have the form TABLE:COLUMN,COLUMN"))?;
        patterns.extend(columns.split(',').map(|column| format!("{}.{}", table.trim(), column.trim())));
    }
    NamePatterns::from_expressions(&patterns).map_err(|error| format!("{MESSAGE_KEY_COLUMNS}: {error}"))
}

impl ColumnName<'_> {
    pub fn qualified(&self) -> String {
        format!("{}.{}", self.table, self.name)
    }
}

impl ColumnTransform {
    /// Parses the transform encoded in a setting's name, if there is one.
    fn from_setting_name(setting: &str) -> Option<Result<ColumnTransform, String>> {
        let parse_length = |count: &str| {
            let count = count.strip_suffix(CHARACTERS).and_then(|count| count.parse::<u16>().ok());
            count.ok_or_else(|| format!("the name must contain a number up to {} before {CHARACTERS}", u16::MAX))
        };
        if let Some(count) = setting.strip_prefix(TRUNCATE) {
            return Some(parse_length(count).map(ColumnTransform::Truncate));
        }
        if let Some(count) = setting.strip_prefix(MASK) {
            return Some(parse_length(count).map(|count| ColumnTransform::Mask("*".repeat(count.into()).into())));
        }
        setting.strip_prefix(HASH).map(|name| SaltedHash::new(name).map(ColumnTransform::Hash))
    }

    /// Ranks the transforms by how much of a value they hide. 0 hides nothing.
    pub fn strength(&self) -> usize {
        match self {
            ColumnTransform::PropagateSourceType => 0,
            ColumnTransform::Truncate(_) => 1,
            ColumnTransform::Mask(_) | ColumnTransform::Hash(_) => 2,
        }
    }

    pub fn is_mask(&self) -> bool {
        matches!(self, ColumnTransform::Mask(_) | ColumnTransform::Hash(_))
    }

    /// Describes how values are changed. The result is stored, so it must stay the same for the same rule.
    pub fn describe(&self) -> Option<String> {
        match self {
            ColumnTransform::Truncate(length) => Some(format!("truncate {length}")),
            ColumnTransform::Mask(mask) => Some(format!("mask {}", mask.len())),
            ColumnTransform::Hash(hash) => Some(format!("hash {:.CHECK_DIGITS$}", hash.hex_digest("rule").ok()?)),
            ColumnTransform::PropagateSourceType => None,
        }
    }

    /// Returns whether the transform changes values of this type.
    pub fn changes(&self, schema_type: &SchemaType) -> bool {
        match schema_type {
            SchemaType::String => self.strength() > 0,
            SchemaType::Bytes => matches!(self, ColumnTransform::Truncate(_)),
            _ => false,
        }
    }

    /// Returns how much of a value can affect the result.
    fn kept_length(&self) -> usize {
        match self {
            ColumnTransform::Mask(_) => 0,
            ColumnTransform::Truncate(length) => usize::from(*length),
            ColumnTransform::Hash(_) | ColumnTransform::PropagateSourceType => usize::MAX,
        }
    }

    /// Adds the schema parameters that describe the transform to consumers.
    pub fn annotate_schema(&self, schema: SchemaBuilder, column: ColumnName<'_>, size: ColumnSize) -> SchemaBuilder {
        match self {
            ColumnTransform::Truncate(length) if size.length > i32::from(*length) => {
                schema.parameter("truncateLength", length.to_string())
            }
            ColumnTransform::Truncate(_) => schema,
            ColumnTransform::Mask(_) | ColumnTransform::Hash(_) => schema.parameter("masked", "true"),
            ColumnTransform::PropagateSourceType => {
                let mut schema = schema.parameter(SOURCE_TYPE, column.type_name.to_uppercase());
                if size.length != ColumnSize::NO_LENGTH {
                    schema = schema.parameter("__debezium.source.column.length", size.length.to_string());
                }
                schema
                    .parameter("__debezium.source.column.scale", size.scale.to_string())
                    .parameter("__debezium.source.column.name", column.name)
            }
        }
    }

    /// Transforms a value of a column with this size. Only strings and bytes are changed. Masked columns never get
    /// here, because their values are not parsed.
    pub fn apply(&self, value: Value, size: ColumnSize) -> Result<Value, &'static str> {
        Ok(match (self, value) {
            (ColumnTransform::Hash(hash), Value::String(text)) => {
                let digits = hash.hex_digest(&text)?;
                let length = usize::try_from(size.length).unwrap_or(0).min(digits.len());
                Value::text(&digits[..length])
            }
            (ColumnTransform::Truncate(length), Value::String(text)) => {
                Value::String(text.slice_ref(truncated(&text, usize::from(*length))))
            }
            (ColumnTransform::Truncate(length), Value::Bytes(bytes)) => {
                Value::Bytes(bytes.slice(..bytes.len().min(usize::from(*length))))
            }
            (_, value) => value,
        })
    }
}

/// Truncates a string to `length` UTF-16 code units, which is how Java counts.
fn truncated(text: &str, length: usize) -> &str {
    let mut remaining_units = length;
    let end = text.char_indices().find(|(_, ch)| match remaining_units.checked_sub(ch.len_utf16()) {
        Some(rest) => {
            remaining_units = rest;
            false
        }
        None => true,
    });
    &text[..end.map_or(text.len(), |(end, _)| end)]
}

#[cfg(test)]
mod tests {
    use connect_api::ConfigDef;
    use connect_api::testing::props;

    use super::*;
    use crate::definition::columns;

    const SIZE: ColumnSize = ColumnSize { length: 20, scale: 0 };

    fn rules<const N: usize>(settings: [(&str, &str); N]) -> Result<ColumnRules, String> {
        let props = props(settings);
        let definition = columns().into_iter().fold(ConfigDef::new(), ConfigDef::define);
        ColumnRules::new(&definition.parse(&props).unwrap(), &props)
    }

    fn column(name: &str) -> ColumnName<'_> {
        ColumnName { table: "public.users", name, type_name: "text", origins: None }
    }

    fn transform<'a>(rules: &'a ColumnRules, column: ColumnName<'_>) -> Option<&'a ColumnTransform> {
        rules.rule(column, false).map(|rule| &rule.transform)
    }

    fn transformed(rules: &ColumnRules, name: &str, value: &str) -> Value {
        let transform = transform(rules, column(name)).unwrap_or_else(|| panic!("{name} has no transform"));
        transform.apply(Value::text(value), SIZE).unwrap()
    }

    #[test]
    fn include_and_exclude_lists_select_columns() {
        let without = rules([("column.exclude.list", r"public\.users\.(password|salt)")]).unwrap();
        assert!(without.includes(column("name")) && !without.includes(column("Salt")));
        let only = rules([("column.include.list", "public.users.name")]).unwrap();
        assert!(only.includes(column("name")) && !only.includes(column("salt")));
    }

    #[test]
    fn every_entry_follows_a_renamed_column() {
        let origins = Origins::from(["public.old.owner_ssn".to_owned()]);
        let renamed = ColumnName { origins: Some(&origins), ..column("tax_id") };

        for entry in [".*_ssn", r"public\.old\.owner_\w+", "public.old.owner_ssn"] {
            let rules = rules([("column.exclude.list", entry), ("column.mask.with.3.chars", entry)]).unwrap();

            assert!(!rules.includes(renamed) && transform(&rules, renamed).is_some(), "{entry}");
        }
    }

    #[test]
    fn rule_that_hides_most_wins() {
        let rules = rules([
            ("column.truncate.to.100.chars", ".*"),
            ("column.truncate.to.2.chars", ".*.note"),
            ("column.mask.with.4.chars", ".*.password"),
            ("column.mask.hash.v2.SHA-256.with.salt.a", ".*.mail,.*.password"),
            ("column.propagate.source.type", ".*"),
            ("datatype.propagate.source.type", ".*"),
        ])
        .unwrap();

        assert!(matches!(transform(&rules, column("password")), Some(ColumnTransform::Mask(_))));
        assert!(matches!(transform(&rules, column("mail")), Some(ColumnTransform::Hash(_))));
        assert!(matches!(transform(&rules, column("name")), Some(ColumnTransform::Truncate(100))));
        assert!(matches!(transform(&rules, column("note")), Some(ColumnTransform::Truncate(2))));

        let of_bytes = rules.rule(column("password"), true).unwrap();
        assert!(matches!(of_bytes.transform, ColumnTransform::Truncate(100)));
    }

    #[test]
    fn strings_are_truncated_masked_and_hashed() {
        let rules = rules([
            ("column.truncate.to.3.chars", ".*.name"),
            ("column.mask.with.4.chars", ".*.password"),
            ("column.mask.hash.v2.SHA-256.with.salt.a", ".*.mail"),
            ("column.propagate.source.type", ".*.age"),
        ])
        .unwrap();
        assert_eq!(transformed(&rules, "name", "Jörg"), Value::text("Jör"));
        assert_eq!(transformed(&rules, "name", "a😀😀"), Value::text("a😀"));
        assert!(matches!(transform(&rules, column("password")), Some(ColumnTransform::Mask(mask)) if *mask == "****"));
        assert_eq!(
            transformed(&rules, "mail", "b"),
            Value::text("fb8e20fc2e4c3f248c60"),
            "the hash is truncated to the column length"
        );
        assert_eq!(transformed(&rules, "age", "40"), Value::text("40"));
        assert!(transform(&rules, column("city")).is_none());
    }

    #[test]
    fn key_columns_follow_setting() {
        let rules = rules([("message.key.columns", "public.users:b,a;(.*).orders:c")]).unwrap();
        let columns = ["a", "b", "c"].map(column);
        assert_eq!(rules.key_columns(&columns), [1, 0]);
        assert_eq!(rules.key_columns(&[ColumnName { table: "public.orders", ..columns[2] }]), [0]);
        assert!(rules.key_columns(&[ColumnName { table: "public.cities", ..columns[2] }]).is_empty());
    }

    #[test]
    fn invalid_column_rules_are_rejected() {
        for (name, value) in
            [("column.mask.with.x.chars", "a"), ("column.mask.with.3.chars", "a("), ("message.key.columns", "a.b")]
        {
            let error = rules([(name, value)]).err().unwrap_or_default();
            assert!(error.starts_with(name), "{error:?}");
        }
        for (algorithm, columns) in [("ROT13", "a"), ("SHA-256", "a(")] {
            let name = format!("column.mask.hash.{algorithm}.with.salt.pepper");
            let error = rules([(&*name, columns)]).err().unwrap_or_default();
            assert!(error.starts_with(&format!("column.mask.hash.{algorithm}: ")), "{error:?}");
            assert!(!error.contains("pepper"), "{error:?}");
        }
        let both = rules([("column.include.list", "a"), ("column.exclude.list", "b")]);
        assert!(both.err().unwrap_or_default().starts_with("column.exclude.list"));
    }

    #[test]
    fn configured_key_columns_that_are_absent_are_reported() {
        let rules = rules([("message.key.columns", "public.users:a,b;public.logs:.*")]).unwrap();
        assert_eq!(rules.absent_key_columns("public.users", &["a"], &["b", "c"]), Some(vec!["b"]));
        assert_eq!(rules.absent_key_columns("public.logs", &["a"], &["b"]), Some(vec![]));
        assert_eq!(rules.absent_key_columns("public.other", &["a"], &["b"]), None);
    }
}
