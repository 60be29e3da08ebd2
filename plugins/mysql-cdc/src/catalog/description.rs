//! Derives a table's definition from its catalog entries.

use connect_sql::{ErrorReason, Result, SqlError};

use super::cascades::ForeignKey;
use super::columns::CatalogColumn;
use super::computed::{GeneratedInputs, generated_inputs};
use super::partitions::CatalogPartitions;
use crate::table::{TableDefinition, TableName};

const TRANSACTIONAL_ENGINES: [&str; 3] = ["innodb", "rocksdb", "tokudb"];
/// The remaining engines keep their rows in other tables or servers, or discard them.
const OTHER_LOGGED_ENGINES: [&str; 5] = ["myisam", "aria", "memory", "archive", "csv"];

#[derive(Debug, Default)]
pub(crate) struct Description {
    /// In lower case.
    pub(super) engine: String,
    pub(super) is_versioned: bool,
    pub(super) is_partitioned: bool,
    pub(super) partitions: CatalogPartitions,
    pub(super) estimated_rows: u64,
    pub(super) columns: Vec<CatalogColumn>,
    pub(super) unique_indexes: Vec<Index>,
    /// Only those that change this table's rows.
    pub(super) foreign_keys: Vec<ForeignKey>,
}

#[derive(Debug, Default)]
pub(crate) struct Index {
    pub name: String,
    pub parts: Vec<IndexPart>,
}

#[derive(Debug)]
pub(crate) struct IndexPart {
    /// Empty for an expression.
    pub column: String,
    /// The number of indexed characters or bytes.
    pub prefix: Option<u32>,
    pub is_descending: bool,
}

impl Description {
    pub(crate) fn generated_inputs(&self) -> GeneratedInputs {
        generated_inputs(&self.columns)
    }

    pub(crate) fn column_names(&self) -> impl Iterator<Item = &str> {
        self.columns.iter().map(|column| column.name.as_str())
    }

    pub fn is_transactional(&self) -> bool {
        TRANSACTIONAL_ENGINES.contains(&self.engine.as_str())
    }

    /// Returns whether the rows are stored in one tree, in the order of their key.
    pub fn is_clustered(&self) -> bool {
        self.engine == "innodb" && !self.is_partitioned
    }

    pub fn column(&self, name: &str) -> Option<&CatalogColumn> {
        self.columns.iter().find(|column| column.name == name)
    }

    /// Returns the primary key, or the unique index that the server has promoted in its place.
    pub fn key(&self) -> Option<&Index> {
        self.primary_key().or_else(|| self.promotable_indexes().next())
    }

    /// Returns whether [`Self::key`] depends on the order of the indexes.
    pub(super) fn has_ambiguous_key(&self) -> bool {
        self.primary_key().is_none() && self.promotable_indexes().count() > 1
    }

    fn primary_key(&self) -> Option<&Index> {
        self.unique_indexes.iter().find(|index| index.name == "PRIMARY")
    }

    /// The catalog flags the columns of the promoted index, but does not name it.
    fn promotable_indexes(&self) -> impl Iterator<Item = &Index> {
        let key_length = self.columns.iter().filter(|column| column.is_in_key).count();
        let is_in_key = move |part: &IndexPart| self.column(&part.column).is_some_and(|column| column.is_in_key);

        self.unique_indexes.iter().filter(move |it| it.parts.len() == key_length && it.parts.iter().all(is_in_key))
    }

    /// Returns why the log does not have this table's changes as they are.
    pub(super) fn storage_problem(&self) -> Option<String> {
        let cause = if self.is_versioned {
            "system versioning is not supported; exclude the table, or remove its versioning".to_owned()
        } else if !self.is_transactional() && !OTHER_LOGGED_ENGINES.contains(&self.engine.as_str()) {
            let engine = self.engine.to_uppercase();
            format!("the binary log does not cover the engine {engine}; exclude the table, or convert it to InnoDB")
        } else {
            return None;
        };

        Some(cause)
    }

    pub(super) fn definition(&self, name: &TableName) -> Result<TableDefinition> {
        let unsupported = |problem: String| SqlError::new(ErrorReason::Rejected, problem);
        if let Some(problem) = self.storage_problem() {
            return Err(unsupported(problem));
        }

        let columns = self.columns.iter().map(|column| column.to_column().map_err(unsupported));
        let columns = columns.collect::<Result<Vec<_>>>()?;

        let parts = self.key().into_iter().flat_map(|index| &index.parts);
        let key = parts.map(|part| columns.iter().position(|column| column.name == part.column));
        let key = key.collect::<Option<Vec<_>>>().ok_or_else(being_altered)?;

        // Columns and indexes come from separate queries.
        if columns.is_empty() || key.is_empty() && self.columns.iter().any(|column| column.is_in_key) {
            return Err(being_altered());
        }
        Ok(TableDefinition { name: name.clone(), columns, key })
    }
}

pub(super) fn being_altered() -> SqlError {
    SqlError::new(ErrorReason::Contention, "another session is altering the table; see SHOW PROCESSLIST")
}
