//! Defines what the worker asks the source and the target of a copy. No method does I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use connect_api::{CapturedTables, Props};
use connect_rest_model::{ConnectionCheck, PlannedConnector, ReplicationDatabase};

use crate::moving::OpenMover;
use crate::preset::Preset;
use crate::settings::{CopySettings, Recommended, Settings};
use crate::{Endpoint, Source, Target, Unapplied, UrlForm};

/// Creates a source's reader from its resolved settings and its memos.
pub type OpenSource = fn(&Props, &BTreeMap<String, String>) -> connect_api::Result<Box<dyn Source>>;

/// Creates a target's reader from its sink's resolved settings.
pub type OpenTarget = fn(&Props) -> connect_api::Result<Box<dyn Target>>;

/// What sources and targets have in common.
pub trait CopyConnector: Send + Sync {
    /// Returns the connector's name within a sentence, with its article.
    fn title(&self) -> &'static str;

    /// Returns the connector's class, followed by its other names.
    fn classes(&self) -> &[&'static str];

    fn url_forms(&self) -> Vec<UrlForm>;

    /// Returns the product's name if the URL is meant for this connector. The URL may still be invalid.
    fn product_of(&self, url: &str) -> Option<&'static str> {
        let (scheme, _) = url.trim().split_once(':')?;
        let has_scheme = |form: &UrlForm| form.url.split_once(':').is_some_and(|it| it.0.eq_ignore_ascii_case(scheme));

        self.url_forms().into_iter().find(has_scheme).map(|form| form.product)
    }

    /// Returns the settings that are the same for every database.
    fn recommended(&self) -> Recommended;

    /// Returns what it gets in a copy besides those. `is_same_product` compares the copy's two databases.
    fn copy_settings(&self, _is_same_product: bool) -> CopySettings {
        CopySettings::new()
    }

    /// Returns its further settings for blocks of rows, or `None` if it does not support them.
    fn preset(&self) -> Option<Preset> {
        None
    }

    /// Says what it may do and what that costs. Each item starts with a verb, as in "Drop tables."
    fn permits(&self, _config: &Props) -> Vec<String> {
        Vec::new()
    }

    /// Returns the settings that identify the database, each up to its first `?`. A repeated request finds its copy by
    /// them, so a URL must lead to the same values in every release.
    fn identity_settings(&self) -> &'static [&'static str];

    /// Returns the [`Endpoint::location`] of a stored connector, or an empty string. It must not contain a secret.
    fn location(&self, _config: &Props) -> String {
        String::new()
    }

    fn password_setting(&self) -> Option<&'static str> {
        None
    }

    /// Returns whether a finding of the connection test means that the database has rejected the login.
    fn is_rejected_login(&self, check: &ConnectionCheck) -> bool {
        self.password_setting().is_some_and(|setting| check.setting.as_deref() == Some(setting))
    }

    /// Compares one of an [`Endpoint`]'s settings with a connector that exists already.
    fn unapplied(&self, setting: &str, value: &str, stored: &Props) -> Vec<Unapplied> {
        Unapplied::Setting.unless_stored(setting, value, stored)
    }
}

/// A connector that writes Debezium's change events. It takes the settings `topic.prefix` and `table.include.list`.
pub trait CopySource: CopyConnector {
    /// Reads a URL. The error is the rest of a sentence whose subject is the URL, and must not quote it.
    fn endpoint(&self, database: &ReplicationDatabase) -> Result<Endpoint, String>;

    /// Returns the schema of an unqualified table, or `None` if the database's name qualifies its tables.
    fn default_schema(&self) -> Option<&'static str> {
        None
    }

    /// Returns its [preset](CopyConnector::preset) in a copy to this target.
    fn preset_for(&self, _target: &dyn CopyTarget) -> Option<Preset> {
        self.preset()
    }

    /// Returns the further settings of a new connector in a copy to this target.
    fn settings_for(&self, _target: &dyn CopyTarget) -> Settings<'static> {
        &[]
    }

    /// Adds the settings that differ between copies of one database, and lists what the connector will create.
    fn plan(&self, _copy: &NewCopy<'_>, _source: &mut PlannedConnector) {}

    /// Returns whether it takes Debezium's exclusions and masks, and its connection test has a warning with the subject
    /// `settings` that quotes each entry without an effect.
    fn checks_rules(&self) -> bool {
        false
    }

    /// Returns whether it sends each table's definition, and markers around a repeated copy.
    fn states_definitions(&self, _config: &Props) -> bool {
        false
    }

    /// Returns the statements that drop what a deleted connector with these settings may have left in its database.
    fn drop_statements(&self, _config: &Props) -> Vec<String> {
        Vec::new()
    }

    /// Says what a new connector would take away from another one of its class, unless its settings ask for that.
    fn conflict(&self, _new: &Props, _other: &Props) -> Option<String> {
        None
    }

    /// Returns whether a memo says how to undo a change to the database. It outlives the copy until that is done.
    fn is_undo_memo(&self, _key: &str) -> bool {
        false
    }

    /// Returns whether its events have stamps.
    fn states_positions(&self, _config: &Props) -> bool {
        false
    }

    /// Returns whether a marked table is copied again without a user's request.
    fn copies_automatically(&self, _config: &Props) -> bool {
        false
    }

    /// Returns the setting in which the connector learns how to stop its converter from replacing null with a default.
    fn null_remedy_setting(&self) -> Option<&'static str> {
        None
    }

    /// Returns `None` if its copies cannot be verified.
    fn reader(&self) -> Option<OpenSource> {
        None
    }

    /// Returns `None` if its targets can be neither prepared nor promoted.
    fn mover(&self) -> Option<OpenMover> {
        None
    }
}

/// A connector that applies change events to tables.
pub trait CopyTarget: CopyConnector {
    /// Reads a URL. The error is the rest of a sentence whose subject is the URL, and must not quote it.
    fn endpoint(&self, database: &ReplicationDatabase, source: &dyn CopySource) -> Result<Endpoint, String>;

    /// Says what the sink creates, for the plan.
    fn new_tables(&self) -> &'static str {
        "each missing table and its primary key"
    }

    /// Says what a sink with these settings creates for its own use, for the plan.
    fn own_tables(&self, _config: &Props) -> Option<String> {
        None
    }

    /// Returns the schema of all tables, which is empty by default. Returns `None` if a user has chosen their names.
    fn schema(&self, _config: &Props) -> Option<String> {
        Some(String::new())
    }

    /// Changes the result of [`CopyTarget::schema`].
    fn set_schema(&self, _config: &mut Props, schema: &str) -> Result<(), String> {
        if schema.is_empty() { Ok(()) } else { Err("the target has no schemas; omit the target schema".to_owned()) }
    }

    /// Adjusts a new sink once the source's connection test has found the tables. `requested` has the user's settings.
    fn fit_to_tables(&self, _sink: &mut PlannedConnector, _requested: &Props, _source: &CapturedTables) {}

    /// Returns the setting, as `NAME=VALUE`, with which the user has declared that the tables also have other rows.
    fn merging_setting(&self, _config: &Props) -> Option<&'static str> {
        None
    }

    /// Returns how long the sink keeps records unpublished, unless its `pre_commit` publishes them all. Such a sink
    /// reports them as its backlog, and the worker calls `publish_buffered` when something waits for them.
    fn commit_interval(&self, _config: &Props) -> Option<Duration> {
        None
    }

    /// Returns whether the sink applies changes in order, so that its dead letters cannot be replayed.
    fn applies_changes(&self, _config: &Props) -> bool {
        true
    }

    /// Returns the setting that lists the tables whose rows from elsewhere the sink may replace.
    fn take_over_setting(&self) -> Option<&'static str> {
        None
    }

    /// Returns whether the sink can find the rows of a [cascade event](connect_change_events::CascadeEvent).
    fn finds_children(&self) -> bool {
        false
    }

    /// Returns whether a decimal that may have more than 38 digits becomes a string in the target.
    fn stores_wide_decimals_as_text(&self) -> bool {
        false
    }

    /// Returns whether another sink, of any class, writes to the database of this one.
    fn shares_database(&self, config: &Props, other: &Props) -> bool {
        self.identity_settings().iter().all(|setting| config.get(*setting) == other.get(*setting))
    }

    /// Returns `None` if its copies cannot be verified.
    fn reader(&self) -> Option<OpenTarget> {
        None
    }
}

/// The copy for which a source is planned.
pub struct NewCopy<'a> {
    pub name: &'a str,
    /// Distinguishes the copy from others that read the same server, also from other clusters.
    pub id: u32,
    pub source: &'a Endpoint,
    pub target: &'a Endpoint,
    /// The user's own settings, which will override the planned ones.
    pub requested: &'a Props,
}

/// Where the worker keeps its topics.
#[derive(Clone, Copy)]
pub enum TopicStorage {
    Kafka,
    Directory,
    Memory,
}
