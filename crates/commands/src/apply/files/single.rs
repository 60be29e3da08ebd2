//! Reads a `*.yaml` file for the commands that take one connector per file.

use std::path::Path;

use connect_config::connector_file::{ConnectorFile, InitialState};
use connect_config::text;

use super::{file_name, format, yaml_files};

/// Returns whether the name of a file ends in `.yaml` or `.yml`.
pub fn has_yaml_name(path: &Path) -> bool {
    format::has_yaml_ending(&file_name(path))
}

/// Reads the only connector of a file as `apply` would, and returns it with warnings. A missing name is returned as
/// empty. Errors do not include the path.
pub fn read_yaml_connector(path: &Path) -> Result<(ConnectorFile, Vec<String>), String> {
    let content = text::read(path)?;
    if !format::is_yaml(&text::decode_lossy(&content), &file_name(path))? {
        return ConnectorFile::parse_with_optional_name(&content);
    }

    let definition = yaml_files::parse_single(&content)?;
    let settings = definition.config.into_iter().chain([("name".to_owned(), definition.name.clone())]);
    let initial_state = match definition.initial_state {
        Some("PAUSED") => Some(InitialState::Paused),
        Some("STOPPED") => Some(InitialState::Stopped),
        _ => None,
    };

    let config = settings.map(|(name, value)| (name, Some(value))).collect();
    let file = ConnectorFile { name: Some(definition.name), config, initial_state, former_name: None };
    Ok((file, [definition.warnings, definition.notes].concat()))
}
