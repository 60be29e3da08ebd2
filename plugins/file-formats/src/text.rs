//! Writes and reads text files.
