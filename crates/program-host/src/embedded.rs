//! Provides the files of the `embedded` directory: the SDKs and the project templates.

use std::collections::BTreeMap;
use std::sync::LazyLock;

const FILES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/embedded.rs"));

/// The code with which the interpreter of a Python plugin starts. It reads [`PYTHON_SDK`] from the connection.
pub(crate) const PYTHON_BOOTSTRAP: &str = include_str!("../embedded/bootstrap.py");

/// The sources of the Python SDK by module name, as JSON after its length.
pub(crate) static PYTHON_SDK: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let module = |path: &str| Some(path.strip_suffix(".py")?.trim_end_matches("/__init__").replace('/', "."));
    let sources: BTreeMap<_, _> = files("python-sdk/").filter_map(|(path, text)| Some((module(path)?, text))).collect();

    let json = serde_json::json!(sources).to_string();
    [&(json.len() as u32).to_le_bytes(), json.as_bytes()].concat()
});

/// Replaces [`PYTHON_SDK`] for a plugin that uses its own copy.
pub(crate) const NO_PYTHON_SDK: &[u8] = b"\x02\0\0\0{}";

/// Returns the files below a directory, which ends with a slash, with their relative paths.
pub(crate) fn files(directory: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    FILES.iter().filter_map(move |(path, text)| Some((path.strip_prefix(directory)?, *text)))
}
