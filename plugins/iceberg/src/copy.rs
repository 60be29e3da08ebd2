//! Makes the sink the target of a database copy.

mod target_url;

use std::time::Duration;

use connect_api::Props;
use connect_copy::preset::Preset;
use connect_copy::settings::{CopySettings, Recommended};
use connect_copy::sink_settings;
use connect_copy::{
    CopyConnector, CopySource, CopyTarget, Endpoint, OpenTarget, ReplicationDatabase, UrlForm, name_format,
};

use crate::columns::FINITE_TIMES_PROPERTY;
use crate::connector::PLUGIN;
use crate::settings::{
    COMMIT_INTERVAL, DEFAULT_COMMIT_INTERVAL_MS, LOWERCASE_NAMES, PREFIX, TABLE_PROPERTY_PREFIX, TAKE_OVER, TOKEN, URI,
    WAREHOUSE, value,
};
use crate::upkeep::HISTORY_BYTES_PROPERTY;
use crate::verification;

/// The limit of file systems and of Glue.
const NAMESPACE_BYTES_MAX: usize = 255;

/// An Iceberg catalog as the target of a copy.
pub struct IcebergTarget;

impl CopyConnector for IcebergTarget {
    fn title(&self) -> &'static str {
        "a built-in Iceberg sink"
    }

    fn classes(&self) -> &[&'static str] {
        &[PLUGIN.class]
    }

    fn url_forms(&self) -> Vec<UrlForm> {
        target_url::FORMS.map(|url| UrlForm { product: "Iceberg", url }).into()
    }

    fn recommended(&self) -> Recommended {
        Recommended::sink().with_copy_only(&[
            ("consumer.override.max.poll.records", "2000"),
            // The consumer prefetches during each commit, when the sink needs the most memory.
            ("consumer.override.queued.min.messages", "10000"),
            ("consumer.override.max.partition.fetch.bytes", "200000"),
        ])
    }

    fn copy_settings(&self, _is_same_product: bool) -> CopySettings {
        let finite_times = format!("{TABLE_PROPERTY_PREFIX}{FINITE_TIMES_PROPERTY}");
        let history_bytes = format!("{TABLE_PROPERTY_PREFIX}{HISTORY_BYTES_PROPERTY}");

        let initial = [(LOWERCASE_NAMES, "true"), (finite_times.as_str(), "true"), (history_bytes.as_str(), "262144")];
        sink_settings::copy_settings().with_initial(&initial)
    }

    fn preset(&self) -> Option<Preset> {
        Some(Preset::sink())
    }

    fn permits(&self, config: &Props) -> Vec<String> {
        sink_settings::permits(config)
    }

    fn identity_settings(&self) -> &'static [&'static str] {
        &[URI, WAREHOUSE, PREFIX]
    }

    fn location(&self, config: &Props) -> String {
        target_url::location(config).unwrap_or_default()
    }

    fn password_setting(&self) -> Option<&'static str> {
        Some(TOKEN)
    }
}

impl CopyTarget for IcebergTarget {
    fn endpoint(&self, database: &ReplicationDatabase, _source: &dyn CopySource) -> Result<Endpoint, String> {
        let settings = target_url::parse(database)?;

        // A catalog's warehouse may be in either place.
        let mut effective = settings.clone();
        effective.extend(database.settings.clone());

        let location = self.location(&effective);
        Ok(Endpoint { location, is_local_file: !effective.contains_key(URI), settings, ..Endpoint::default() })
    }

    fn new_tables(&self) -> &'static str {
        "each missing namespace and table"
    }

    fn schema(&self, config: &Props) -> Option<String> {
        name_format::schema(config)
    }

    fn set_schema(&self, config: &mut Props, schema: &str) -> Result<(), String> {
        if self.schema(config).is_none() {
            return Err(format!(
                "the target's table names were set by hand; remove the sink's {}",
                name_format::SETTING
            ));
        }

        if !name_format::is_literal(schema) || schema.len() > NAMESPACE_BYTES_MAX {
            return Err(format!(
                "the target schema must have at most {NAMESPACE_BYTES_MAX} bytes, and no control character or '${{'"
            ));
        }

        if schema.is_empty() {
            config.remove(name_format::SETTING);
        } else {
            config.insert(name_format::SETTING.to_owned(), name_format::for_schema(schema));
        }
        Ok(())
    }

    fn merging_setting(&self, config: &Props) -> Option<&'static str> {
        sink_settings::merging_setting(config)
    }

    fn commit_interval(&self, config: &Props) -> Option<Duration> {
        let millis = value(config, COMMIT_INTERVAL).and_then(|millis| millis.parse().ok());

        Some(Duration::from_millis(millis.unwrap_or(DEFAULT_COMMIT_INTERVAL_MS).into()))
    }

    fn stores_wide_decimals_as_text(&self) -> bool {
        true
    }

    fn take_over_setting(&self) -> Option<&'static str> {
        Some(TAKE_OVER)
    }

    fn shares_database(&self, config: &Props, other: &Props) -> bool {
        let address = |config: &Props| {
            let as_written = || Some(value(config, URI).or(value(config, WAREHOUSE))?.to_owned());
            Some(target_url::location(config).or_else(as_written)?.replace("//localhost", "//127.0.0.1"))
        };

        address(config) == address(other)
    }

    fn reader(&self) -> Option<OpenTarget> {
        Some(verification::open)
    }
}
