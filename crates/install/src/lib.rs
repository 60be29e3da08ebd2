//! Implements `connect-node plugins install`.
//!
//! Each version of a plugin has its own directory in the plugin directory. It is assembled in a hidden staging
//! directory and then renamed, so a worker sees all of it or nothing. An installed plugin is never modified, because
//! tasks may be running from it.
//!
//! * `command` reads the options and the worker's settings, and `request` parses what the user asks for.
//! * `installer` decides what to do for each request.
//! * `stage` assembles a plugin from what `maven` downloads and `unpack` extracts. It writes through a `tree`, which
//!   rejects unsafe entries, and omits the libraries in `provided`.
//! * `venv` makes the scripts of a Python virtual environment work in their new place.
//! * `plugin_dir` excludes other installers and moves plugins into place.
//! * `lock_file` records the installed plugins with their `checksums`.

mod artifact;
mod checksums;
mod command;
mod files;
mod installer;
mod lock_file;
mod manifest;
mod maven;
mod plugin_dir;
mod plugin_id;
mod provided;
mod request;
mod stage;
#[cfg(test)]
mod tests;
mod tree;
mod unpack;
mod venv;

pub use command::{Arguments, run};
