//! Describes the endpoints that list plugins and validate configurations.

use connect_rest_model::*;
use serde_json::json;

use crate::rest::connectors::openapi::{example_config, settings};
use crate::rest::openapi::operation::{Operation, flag, text, typed};

pub fn plugins() -> Vec<Operation> {
    let validation = "Every setting with its errors. The configuration is valid if `error_count` is 0.";
    vec![
        Operation::new("GET /connector-plugins", "listConnectorPlugins", "List the installed plugins")
            .query("connectorsOnly", flag(true), "Omit converters, transformations and predicates.")
            .returns(200, typed::<Vec<PluginInfo>>(), "The plugins, ordered by type and class."),
        Operation::new("GET /connector-plugins/{plugin}/config", "getConnectorConfigDef", "List a plugin's settings")
            .query("version", text(), "A version or range of versions. The default is the latest one.")
            .returns(200, typed::<Vec<ConfigKeyInfo>>(), "The definitions of the settings.")
            .fails(404, "The plugin is not installed."),
        Operation::new(
            "PUT /connector-plugins/{plugin}/config/validate",
            "validateConfigs",
            "Validate a configuration",
        )
        .shared(&["choices", "secrets"])
        .body(settings(), example_config())
        .returns(200, typed::<ValidationResponse>(), validation)
        .accepts_dry_run(),
        Operation::new("PATCH /connectors/{connector}/config/validate", "validateConnectorPatch", "Validate a patch")
            .details("Merges the body into the stored configuration, validates the result, and stores nothing.")
            .shared(&["choices", "secrets"])
            .body(settings(), json!({"errors.tolerance": "all"}))
            .returns(200, typed::<ValidationResponse>(), validation)
            .accepts_dry_run()
            .needs_connector(),
    ]
}
