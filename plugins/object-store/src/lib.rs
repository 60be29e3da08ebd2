//! Sink and source connectors for files in S3, GCS, Azure Blob Storage, HDFS and local directories.

pub mod content;
pub mod layout;
pub mod settings;
pub mod sink;
pub mod source;
pub mod store;
