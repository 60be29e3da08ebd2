//! Defines the REST bodies for installed plugins, their settings, and configuration validation.

use serde::{Deserialize, Serialize};

use crate::lenient;

/// One element of the response to `GET /connector-plugins`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PluginInfo {
    pub class: String,
    /// `source`, `sink`, `transformation`, `predicate`, `converter` or `header_converter`.
    #[serde(rename = "type")]
    pub plugin_type: String,
    /// Absent if the plugin does not report a version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

/// The definition of a setting. `GET /connector-plugins/{plugin}/config` returns a list of these.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConfigKeyInfo {
    pub name: String,
    /// The `ConfigDef` type, such as `STRING` or `INT`.
    #[serde(rename = "type")]
    pub setting_type: String,
    pub required: bool,
    pub default_value: Option<String>,
    /// `HIGH`, `MEDIUM` or `LOW`.
    pub importance: String,
    #[serde(default, deserialize_with = "lenient::null_as_default")]
    pub documentation: String,
    pub group: Option<String>,
    /// The setting's position in its group. Older Java workers call this field `order`.
    #[serde(alias = "order")]
    pub order_in_group: i32,
    /// The suggested width of an input field: `NONE`, `SHORT`, `MEDIUM` or `LONG`.
    pub width: String,
    #[serde(default, deserialize_with = "lenient::null_as_default")]
    pub display_name: String,
    /// The settings whose visibility or recommended values depend on this one.
    #[serde(default, deserialize_with = "lenient::null_as_default")]
    pub dependents: Vec<String>,
}

/// The response to `PUT /connector-plugins/{plugin}/config/validate`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ValidationResponse {
    /// The connector class.
    pub name: String,
    pub error_count: usize,
    pub groups: Vec<String>,
    pub configs: Vec<ValidatedSetting>,
    /// Likely mistakes that do not make the configuration invalid. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ValidationWarning>,
}

/// A likely mistake in a configuration, such as a misspelt setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ValidationWarning {
    /// The setting, as it is written in the configuration.
    pub setting: String,
    /// A complete explanation, which names the setting and never quotes its value.
    pub message: String,
    /// For a misspelt setting, the name that was probably meant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suggestion: Option<String>,
}

/// The validation result for one setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ValidatedSetting {
    /// `None` if the plugin does not define the setting.
    pub definition: Option<ConfigKeyInfo>,
    /// The value and its errors. A Java worker sends `null` if the plugin returned no result for the setting.
    pub value: Option<ConfigValueInfo>,
}

/// The value of a setting and its validation errors.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConfigValueInfo {
    pub name: String,
    pub value: Option<String>,
    #[serde(default, deserialize_with = "lenient::null_as_default")]
    pub recommended_values: Vec<String>,
    #[serde(default, deserialize_with = "lenient::null_as_default")]
    pub errors: Vec<String>,
    /// Whether a user interface should show the setting, given the other values.
    pub visible: bool,
}
