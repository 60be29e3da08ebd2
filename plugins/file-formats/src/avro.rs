//! Writes and reads avro files.
