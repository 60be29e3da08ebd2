//! Parses the sink's settings. Those that Apache's sink also has keep their names.

mod definition;
mod rest;
mod table_properties;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use connect_api::{ConfigDef, ConfigValue, ParsedConfig, Props};
use connect_change_events::Placeholder;
use connect_copy::name_format;
use connect_copy::sink_settings::{self, DELETE_STALE_ROWS};
use connect_copy::spec::DROP_IN_TARGET;
use connect_object_store::store::{SettingError, StoreFamily, StoreSettings};
use connect_positions::TakeOver;

pub(crate) use self::definition::*;
pub(crate) use self::rest::{Auth, RestSettings, http_url};
use crate::names::Names;
use crate::spelling::Spelling;

/// Ignoring an unknown setting with one of these prefixes could lose encryption or partitioning unnoticed.
const OWN_PREFIXES: [&str; 7] = ["iceberg.", "store.", "s3.", "aws.", "gcs.", "azblob.", "hdfs."];

#[derive(Clone)]
pub(crate) struct Settings {
    pub props: Props,
    pub catalog: CatalogSettings,
    /// The settings of the object store connectors, without `store.url`.
    pub store: Props,
    pub commit_interval: Duration,
    /// The user's properties for new tables.
    pub table_properties: HashMap<String, String>,
    pub does_upkeep: bool,
    pub has_one_task: bool,
    pub names: Names,
    pub replica: connect_positions::Settings,
}

#[derive(Clone)]
pub(crate) enum CatalogSettings {
    Directory(PathBuf),
    Rest(Box<RestSettings>),
}

type Parsed<T> = Result<T, SettingError>;

fn invalid(setting: &str, reason: impl Into<String>) -> SettingError {
    SettingError { setting: setting.to_owned(), reason: reason.into() }
}

/// Returns a trimmed value, unless it is empty.
pub(crate) fn value<'a>(props: &'a Props, name: &str) -> Option<&'a str> {
    Some(props.get(name)?.trim_matches(|c| c <= ' ')).filter(|value| !value.is_empty())
}

impl Settings {
    pub fn parse(props: &Props) -> connect_api::Result<Settings> {
        let definition = definition();
        let config = definition.parse(props)?;

        Ok(Settings::new(&definition, &config, props)?)
    }

    /// Validates each setting, and then their combination.
    pub fn validate(props: &Props) -> Vec<ConfigValue> {
        let definition = definition();
        let mut values = definition.validate(props);

        let Ok(config) = definition.parse(props) else { return values };
        let Err(error) = Settings::new(&definition, &config, props) else { return values };

        let index = values.iter().position(|value| value.name == error.setting).unwrap_or_else(|| {
            values.push(ConfigValue::new(&error.setting));
            values.len() - 1
        });

        values[index].errors.push(error.to_string());
        values
    }

    fn new(definition: &ConfigDef, config: &ParsedConfig, props: &Props) -> Parsed<Settings> {
        let mut own = props.keys().filter(|name| OWN_PREFIXES.iter().any(|prefix| name.starts_with(prefix)));
        if let Some(name) = own.find(|name| !is_known(definition, name)) {
            return Err(invalid(name, "this sink has no such setting; remove it"));
        }

        let spelling = if config.bool(LOWERCASE_NAMES) { Spelling::Lowercase } else { Spelling::Source };
        let names = Names::parse(config.string(name_format::SETTING), spelling).ok_or_else(|| {
            let reason = "must be TABLE or NAMESPACE.TABLE, with the placeholders ${source.db}, ${source.schema}, \
                          ${source.table} and ${topic}";
            invalid(name_format::SETTING, reason)
        })?;

        Ok(Settings {
            props: props.clone(),
            catalog: catalog(config, props)?,
            store: store(props)?,
            commit_interval: millis(config, COMMIT_INTERVAL),
            table_properties: table_properties::parse(props)?,
            does_upkeep: config.bool(UPKEEP),
            has_one_task: value(props, "tasks.max").is_none_or(|count| count == "1"),
            names,
            replica: replica(config, props),
        })
    }

    /// Returns the only directory of the worker in which tables may be.
    pub fn local_root(&self) -> Option<PathBuf> {
        value(&self.props, WAREHOUSE).and_then(local_path)
    }
}

fn millis(config: &ParsedConfig, name: &str) -> Duration {
    Duration::from_millis(config.int(name).unsigned_abs().into())
}

/// Reads an absolute path or a `file:` URL, which is not decoded. Readers take `?` and `#` for the end of a path.
pub(crate) fn local_path(location: &str) -> Option<PathBuf> {
    let path = location.strip_prefix("file://").or_else(|| location.strip_prefix("file:")).unwrap_or(location);
    let is_plain = !path.contains(|c: char| c.is_control() || matches!(c, '?' | '#'));

    let path = Path::new(path);
    let is_direct = path.is_absolute() && path.components().all(|part| part != Component::ParentDir);

    // The store would trim it, and then open another directory than the one that the limits for editors have checked.
    let path: PathBuf = path.components().collect();
    let is_trimmed = !path.to_string_lossy().ends_with(char::is_whitespace);

    (is_plain && is_direct && is_trimmed).then_some(path)
}

fn catalog(config: &ParsedConfig, props: &Props) -> Parsed<CatalogSettings> {
    let is_rest = match value(props, CATALOG_TYPE).map(str::to_ascii_lowercase).as_deref() {
        None => value(props, URI).is_some(),
        Some("rest") => true,
        Some("hadoop") => false,
        Some(_) => return Err(invalid(CATALOG_TYPE, "must be rest, or hadoop for a local directory")),
    };

    if is_rest {
        return Ok(CatalogSettings::Rest(Box::new(RestSettings::parse(config, props)?)));
    }

    if value(props, URI).is_some() {
        return Err(invalid(URI, format!("only a REST catalog has a URL; remove it, or set {CATALOG_TYPE}=rest")));
    }

    value(props, WAREHOUSE).and_then(local_path).map(CatalogSettings::Directory).ok_or_else(|| {
        let reason = format!(
            "must be the absolute path of a directory, without '..', '?', '#' or a trailing space; for a bucket, set \
             {URI} to a REST catalog"
        );
        invalid(WAREHOUSE, reason)
    })
}

fn store(props: &Props) -> Parsed<Props> {
    let mut store = Props::new();

    for key in store_keys() {
        store.extend(value(props, &key.name).map(|value| (key.name, value.to_owned())));
    }

    for (alias, name) in STORE_ALIASES {
        let Some(value) = value(props, alias) else { continue };

        if store.insert(name.to_owned(), value.to_owned()).is_some_and(|other| other != value) {
            return Err(invalid(alias, format!("differs from {name}; remove one of them")));
        }
    }

    check_s3(store.clone(), props)?;
    Ok(store)
}

/// Only the catalog knows the store, but the settings of S3 are valid or invalid for every bucket.
fn check_s3(mut store: Props, props: &Props) -> Parsed<()> {
    store.retain(|name, _| ["store.", "s3.", "aws."].iter().any(|prefix| name.starts_with(prefix)));
    store.insert("store.url".to_owned(), "s3://bucket".to_owned());

    let Err(SettingError { setting, reason }) = StoreSettings::parse(StoreFamily::Native, &store) else {
        return Ok(());
    };
    let used = STORE_ALIASES.into_iter().find(|(alias, name)| *name == setting && props.contains_key(*alias));

    Err(invalid(used.map_or(setting.as_str(), |(alias, _)| alias), reason))
}

fn replica(config: &ParsedConfig, props: &Props) -> connect_positions::Settings {
    let deletes_stale_rows = config.bool(DELETE_STALE_ROWS);

    connect_positions::Settings {
        deletes_stale_rows,
        // Tables with the rows of other writers must not be dropped.
        follows_shapes: config.bool(DROP_IN_TARGET) && deletes_stale_rows,
        take_over: TakeOver { setting: TAKE_OVER, entries: config.list(TAKE_OVER).to_vec() },
        may_miss_records: sink_settings::may_miss_records(props),
        checks_while_idle: config.bool(HEALTH_CHECKS),
        placeholder: Placeholder::new(config.string(PLACEHOLDER)),
        backoff: millis(config, RETRY_BACKOFF),
        ..connect_positions::Settings::new(props.get("name").cloned().unwrap_or_default())
    }
}
