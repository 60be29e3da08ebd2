//! Decides what the files contain: which parts of a record are stored, in which format, and how a record is restored.

use connect_api::SinkRecord;
use connect_file_formats::{FileWriter, WriteError};

/// Turns records into the rows of files. Each task has its own.
pub trait RecordEncoder: Send {
    /// Returns the extension of each file in a set, such as `.json.gz` and `.keys.avro`. A set has one file, unless
    /// keys or headers are stored in files of their own.
    fn extensions(&self) -> &[String];

    /// Returns whether a record is to be left out without an error, as with `behavior.on.null.values=ignore`.
    fn ignores(&self, record: &SinkRecord) -> bool;

    /// Starts a set of files, in the order of [`RecordEncoder::extensions`].
    fn create(&mut self) -> Vec<Box<dyn FileWriter>>;

    /// Appends a record to every file of a set. After an error, no file has changed.
    fn write(&mut self, record: &SinkRecord, files: &mut [Box<dyn FileWriter>]) -> Result<(), WriteError>;
}
