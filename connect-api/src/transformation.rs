//! Defines the traits for transformations and predicates. A transformation modifies or drops individual records, and a
//! predicate selects the records that a transformation applies to.

use async_trait::async_trait;

use crate::config_def::ConfigDef;
use crate::connector::Props;
use crate::errors::Result;
use crate::health::HealthReporter;
use crate::record::Record;

/// Transforms records one at a time (Java: `Transformation`). Each instance is used by a single task.
pub trait Transformation: Send {
    /// Returns the definition of this transformation's settings.
    fn config(&self) -> ConfigDef;

    /// Configures the transformation. Called once, before any record is processed.
    fn configure(&mut self, props: &Props) -> Result<()>;

    /// Gives the transformation a reporter for warnings, which appear in the connector's health and in trials. Name a
    /// setting without its prefix. Called once after [`configure`](Self::configure), unless the plugin runs as a
    /// separate program.
    fn set_health(&mut self, _health: HealthReporter) {}

    /// Transforms a record, or returns `None` to drop it. The record is moved, not copied.
    fn apply(&mut self, record: Record) -> Result<Option<Record>>;

    /// Transforms a record in place, or returns `false` to drop it. After an error, the contents of `record` are
    /// ignored.
    ///
    /// The runtime calls this method. A transformation that changes only a small part of each record can override it to
    /// avoid moving the whole record.
    fn apply_to(&mut self, record: &mut Record) -> Result<bool> {
        let Some(changed) = self.apply(std::mem::take(record))? else { return Ok(false) };
        *record = changed;
        Ok(true)
    }

    /// Returns the interface for whole batches, if this transformation has one. The runtime then calls it instead of
    /// [`apply`](Self::apply).
    fn as_batch(&mut self) -> Option<&mut dyn BatchTransformation> {
        None
    }
}

/// A transformation that takes many records per call, because each call waits for something else, such as another
/// process.
#[async_trait]
pub trait BatchTransformation: Send {
    /// Returns one result for each record, in order: the new record, `None` to drop it, or an error that is subject to
    /// `errors.tolerance`. An error of the whole call fails the task.
    async fn apply_batch(&mut self, records: Vec<Record>) -> Result<Vec<Result<Option<Record>>>>;
}

/// Decides whether a transformation applies to a record (Java: `Predicate`, KIP-585).
pub trait Predicate: Send {
    /// Returns the definition of this predicate's settings.
    fn config(&self) -> ConfigDef;

    /// Configures the predicate. Called once, before any record is tested.
    fn configure(&mut self, props: &Props) -> Result<()>;

    /// Like [`Transformation::set_health`].
    fn set_health(&mut self, _health: HealthReporter) {}

    /// Returns whether the record matches.
    fn test(&mut self, record: &Record) -> Result<bool>;
}
