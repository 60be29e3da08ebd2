//! Provides the basic built-in connectors. They use the worker only through `connect_api`. To add a connector, create
//! its file, declare the module here and add an entry to [`PLUGINS`].

mod connection_test;
pub mod datagen_source;
pub mod directory_source;
pub mod file_sink;
pub mod file_source;
mod verifiable_json;
pub mod verifiable_sink;
pub mod verifiable_source;

use std::path::{Path, PathBuf};

use connect_api::{ConfigDef, Plugin, Props, Width};

pub use file_source::checkpoint::UNLISTED_OFFSET;
pub use file_source::links::ALLOWED_PATHS;

/// All plugins in this crate.
pub const PLUGINS: &[Plugin] = &[
    file_source::PLUGIN,
    file_sink::PLUGIN,
    datagen_source::PLUGIN,
    directory_source::PLUGIN,
    verifiable_source::PLUGIN,
    verifiable_sink::PLUGIN,
];

/// Makes a configured path absolute, so that messages show what a relative path resolved to.
fn absolute_path(path: &str) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| PathBuf::from(path))
}

/// Describes what a task waits for while it uses a path.
fn file_system_of(path: &Path) -> String {
    format!("a response from the file system of {}", path.display())
}

/// Puts all settings in one group, in which a form shows them.
fn in_group(group: &str, definition: &ConfigDef) -> ConfigDef {
    let keys =
        (1..).zip(definition.keys()).map(|(order, key)| key.clone().group(group, order, Width::Medium, &key.name));
    keys.fold(ConfigDef::new(), ConfigDef::define)
}

/// Returns one copy of `props` per task, with the setting named `id_setting` set to the zero-based task number.
fn numbered_props(props: &Props, id_setting: &str, task_count: usize) -> Vec<Props> {
    let props_for_task = |task: usize| {
        let mut props = props.clone();
        props.insert(id_setting.to_owned(), task.to_string());
        props
    };
    (0..task_count).map(props_for_task).collect()
}
