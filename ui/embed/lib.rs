//! The files of the web UI, which the build script bundles from the TypeScript sources in this directory.

/// The name and content of each file. The list is empty if the UI could not be built.
pub static FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/files.rs"));
