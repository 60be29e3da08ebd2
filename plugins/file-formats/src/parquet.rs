//! Writes and reads parquet files.
