//! Reads the settings and offsets of Debezium's own connectors.
//!
//! Their offsets advance only with records. On an idle server, one stays inside the last transaction until a heartbeat
//! follows, which takes most of a minute or never happens. So the log after it is searched for the table's changes.

mod backlog;

use std::time::Duration;

use connect_api::{ConnectError, FieldMap, Props, Result, Value};
use connect_capture::SkippedOperations;
use connect_capture::envelope::{CREATE, DELETE, TRUNCATE, UPDATE};
use tokio::sync::Mutex;

use self::backlog::Backlog;
use crate::log::FilePosition;
use crate::records::ValueModes;
use crate::session::Session;
use crate::settings::{SNAPSHOT_MODE, Settings, SnapshotMode, unsupported_settings};

/// The prefixes of the settings that mean the same to the built-in source.
const SHARED_SETTINGS: [&str; 8] =
    ["database.", "driver.", "table.", "column.", "topic.", "field.name.", "schema.name.", "skipped.operations"];

const CUSTOM_QUERIES: &str = "snapshot.select.statement.overrides";
const CONVERTERS: &str = "converters";

/// The only converter whose results can be compared with the column's own values.
const BOOLEAN_CONVERTER: &str = ".TinyIntOneToBooleanConverter";

/// An offset does not show whether its row is the last of its event. It counts as such if it stays for this long.
const LAST_ROW_DELAY: Duration = Duration::from_secs(2);

pub(super) struct JarSource {
    pub modes: ValueModes,
    skipped: SkippedOperations,
    /// The tables that have a custom snapshot query.
    partial_tables: Vec<String>,
    backlog: Mutex<Option<(FieldMap, Backlog)>>,
}

impl JarSource {
    /// Also returns the settings with which the built-in source would send the same tables and columns.
    pub fn parse(props: &Props) -> Result<(JarSource, Settings)> {
        let get = |name: &str| props.get(name).map_or("", |value| value.trim());
        let list = |name: &str| get(name).split_terminator(',').map(str::trim);

        if let Some(alias) = list(CONVERTERS).find(|alias| !get(&format!("{alias}.type")).ends_with(BOOLEAN_CONVERTER))
        {
            let message = format!("the copy cannot be compared, because the source has the custom converter '{alias}'");
            return Err(ConnectError::config(message).with_setting(CONVERTERS));
        }

        let unsupported = unsupported_settings(props);
        let mut shared = props.clone();
        shared.retain(|name, _| SHARED_SETTINGS.iter().any(|it| name.starts_with(it)) && !unsupported.contains(name));

        let mut settings = Settings::parse(&shared)?;
        let mode = get(SNAPSHOT_MODE).to_ascii_lowercase();

        if matches!(&*mode, "no_data" | "schema_only" | "never") || !get("snapshot.include.collection.list").is_empty()
        {
            settings.snapshot_mode = SnapshotMode::NoData;
        }
        if mode == "initial_only" {
            settings.skipped = SkippedOperations::new(&[CREATE, UPDATE, DELETE, TRUNCATE].map(str::to_owned));
        }

        let jar = JarSource {
            modes: ValueModes::parse(props)?,
            skipped: settings.skipped.clone(),
            partial_tables: list(CUSTOM_QUERIES).map(|table| table.replace(['`', '"'], "")).collect(),
            backlog: Mutex::default(),
        };
        Ok((jar, settings))
    }

    pub fn require_whole_snapshot(&self, table: &str) -> Result<()> {
        if !self.partial_tables.iter().any(|partial| partial == table) {
            return Ok(());
        }

        Err(ConnectError::config(format!(
            "its snapshot has a query in {CUSTOM_QUERIES}, so the expected rows are unknown"
        )))
    }

    /// Returns whether an offset covers the existing rows of a table, and its changes before `end`.
    pub async fn has_sent(
        &self,
        session: &mut Session,
        offset: &FieldMap,
        table: &str,
        end: &FilePosition,
    ) -> Result<bool> {
        let Some(position) = position_after_snapshot(offset) else { return Ok(false) };
        if position >= *end {
            return Ok(true);
        }

        let mut cached = self.backlog.lock().await;
        cached.take_if(|(known, _)| known != offset);

        let has_row = offset.get("row").is_some();
        let sent_events = number(offset, "event").map_or(0, |completed| completed + u64::from(has_row));
        let (_, backlog) = cached.get_or_insert_with(|| (offset.clone(), Backlog::new(position, sent_events)));

        if has_row && backlog.age() < LAST_ROW_DELAY {
            return Ok(false);
        }
        Ok(backlog.lacks_changes(session, table, end, &self.skipped).await?)
    }
}

/// Returns `None` while the snapshot runs.
fn position_after_snapshot(offset: &FieldMap) -> Option<FilePosition> {
    let is_set = |name: &str| offset.get(name).is_some_and(|it| !matches!(it, Value::Null | Value::Boolean(false)));
    if is_set("snapshot") && !is_set("snapshot_completed") {
        return None;
    }

    Some(FilePosition { file: offset.get("file")?.as_str()?.into(), offset: number(offset, "pos")? })
}

fn number(offset: &FieldMap, name: &str) -> Option<u64> {
    offset.get(name)?.as_i64()?.try_into().ok()
}
