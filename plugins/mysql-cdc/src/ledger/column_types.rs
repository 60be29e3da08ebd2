//! Checks that the statements which redefine a table's columns keep their values.
//!
//! No row has changed since the last definition, because its table map would have replaced it. Each statement is
//! therefore compared with that definition. So is the next definition, which shows what a statement has left to the
//! table's defaults.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::layout::hash;
use crate::catalog::{ComputedColumns, parse_type};
use crate::statement::Declaration;
use crate::table::{Column, ColumnType, TableDefinition};
use crate::values::Charset;

/// This is a stored format, in which columns are identified by the hashes of their names. It is empty in a memo of
/// release 0.5.0, so no redefinition is accepted until the table has had a catalog check.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ColumnTypes {
    /// All columns of the last definition, including those that are not sent.
    columns: BTreeMap<u32, StoredType>,
    /// `None` while a statement may have changed them.
    computed: Option<Computed>,
    /// The columns that statements have redefined since the last definition.
    redefined: BTreeSet<u32>,
    /// Those among them that have got the table's default character set, which is unknown.
    with_default_charset: BTreeSet<u32>,
}

/// The SQL type, the name of the character set, and whether the column is nullable.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct StoredType(String, String, bool);

/// See [`ComputedColumns`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Computed {
    inputs: BTreeSet<u32>,
    auto_increment: Option<u32>,
}

impl StoredType {
    fn of(column: &Column) -> StoredType {
        let charset = column.column_type.charset().map_or("", Charset::name);

        StoredType(column.column_type.sql(), charset.to_owned(), column.is_nullable)
    }

    fn column_type(&self) -> Option<ColumnType> {
        parse_type(&self.0, self.charset())
    }

    fn charset(&self) -> Option<Charset> {
        Charset::from_name(&self.1)
    }

    fn is_nullable(&self) -> bool {
        self.2
    }
}

impl ColumnTypes {
    pub fn is_empty(&self) -> bool {
        *self == ColumnTypes::default()
    }

    /// Takes what a catalog check has found. Returns whether that is new.
    pub fn set_computed(&mut self, columns: &ComputedColumns) -> bool {
        let inputs = columns.inputs.iter().map(|name| hash(name)).collect();
        let computed = Some(Computed { inputs, auto_increment: columns.auto_increment.as_deref().map(hash) });

        let is_new = self.computed != computed;
        self.computed = computed;
        is_new
    }

    pub fn forget_computed(&mut self) {
        self.computed = None;
    }

    /// Saves space. The next definition then counts as a loss in each redefined column.
    pub fn forget_types(&mut self) {
        self.columns.clear();
        self.computed = None;
    }

    /// Returns whether another default character set could hide a conversion from the next definition.
    pub fn depends_on_default_charset(&self) -> bool {
        !self.with_default_charset.is_empty()
    }

    pub fn is_redefined(&self, name: u32) -> bool {
        self.redefined.contains(&name)
    }

    /// Returns the type that a redefined column had in the last definition.
    pub fn type_before_redefinition(&self, name: u32) -> Option<ColumnType> {
        self.columns.get(&name).filter(|_| self.is_redefined(name))?.column_type()
    }

    /// Notes a `MODIFY`. Returns false if it may have changed values.
    pub fn redefine(&mut self, name: u32, declaration: &Declaration) -> bool {
        let (Some(stored), Some(computed)) = (self.columns.get(&name), &mut self.computed) else { return false };

        // Until the next definition shows the table's default, the column is assumed to keep its character set.
        let charset = declaration.charset.or(stored.charset()).unwrap_or(Charset::Utf8Mb4);
        let declared = declaration.sql_type.as_ref().and_then(|sql_type| parse_type(sql_type, Some(charset)));
        let (Some(old), Some(new)) = (stored.column_type(), declared) else { return false };

        // A new counter replaces zeros.
        let had_counter = computed.auto_increment == Some(name);
        let gets_counter = declaration.is_auto_increment && !had_counter;
        if had_counter && !declaration.is_auto_increment {
            computed.auto_increment = None;
        }

        let replaces_nulls = stored.is_nullable() && !declaration.is_nullable;
        let hides_conversion = declaration.charset.is_some() && self.with_default_charset.contains(&name);

        self.redefined.insert(name);
        if declaration.charset.is_none() && new.has_characters() {
            self.with_default_charset.insert(name);
        }

        let may_change_values = gets_counter || replaces_nulls || hides_conversion || computed.inputs.contains(&name);
        !may_change_values && new.holds_values_of(&old)
    }

    /// Notes a `CONVERT TO CHARACTER SET`, which enlarges types as needed. Returns false if it may have changed values.
    pub fn convert(&mut self, charset: Charset) -> bool {
        let Some(computed) = self.computed.as_ref().filter(|_| !self.columns.is_empty()) else { return false };

        for (name, stored) in &self.columns {
            if stored.column_type().is_some_and(|column_type| !column_type.has_characters()) {
                continue;
            }
            if computed.inputs.contains(name) || stored.charset().is_some_and(|old| !charset.holds_characters_of(old)) {
                return false;
            }

            self.redefined.insert(*name);
        }
        true
    }

    /// Returns the index of a column of the next definition whose values may have changed.
    ///
    /// `allows_new_formats` says that the consumers convert the values that they have, as to another scale. Even they
    /// may compare the columns that identify a row as text.
    pub fn find_loss(&self, definition: &TableDefinition, allows_new_formats: bool) -> Option<usize> {
        (0..definition.columns.len()).find(|index| {
            let identifies_row = definition.key.is_empty() || definition.key.contains(index);

            !self.keeps_values(&definition.columns[*index], allows_new_formats && !identifies_row)
        })
    }

    fn keeps_values(&self, column: &Column, allows_new_format: bool) -> bool {
        let name = hash(&column.name);
        let new = &column.column_type;

        let Some(stored) = self.columns.get(&name) else { return !self.is_redefined(name) };
        let charsets = stored.charset().zip(new.charset());

        // The hash of a field shows the other changes of a type.
        if !self.is_redefined(name) {
            return charsets.is_none_or(|(old, new)| old == new);
        }

        // The statements were checked with the sizes of the old characters.
        if self.with_default_charset.contains(&name) && charsets.is_some_and(|(old, new)| !new.has_bytes_of(old)) {
            return false;
        }

        let holds_values =
            |old: ColumnType| new.holds_values_of(&old) && (allows_new_format || new.has_format_of(&old));
        (column.is_nullable || !stored.is_nullable()) && stored.column_type().is_some_and(holds_values)
    }

    pub fn set_definition(&mut self, definition: &TableDefinition) {
        self.columns = definition.columns.iter().map(|column| (hash(&column.name), StoredType::of(column))).collect();
        self.redefined.clear();
        self.with_default_charset.clear();
    }
}
