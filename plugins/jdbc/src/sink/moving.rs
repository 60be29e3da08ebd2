//! Describes the sink's database to a source that moves an application there.

use connect_api::{ConnectError, Props, Result};
use connect_copy::moving::PROMOTED_SETTING;
use connect_copy::settings::is_enabled;

use super::settings::SinkSettings;
use crate::JdbcUrl;

/// The database of a sink.
pub struct MoveTarget {
    pub url: JdbcUrl,
    /// Whether each table has the schema and the name that it has in the source.
    pub keeps_names: bool,
}

impl MoveTarget {
    /// Takes resolved settings. Returns `None` for another kind of sink.
    pub fn of_sink(props: &Props) -> Result<Option<MoveTarget>> {
        if !props.contains_key("connection.url") {
            return Ok(None);
        }

        let SinkSettings { database, names, .. } = SinkSettings::parse(props)?;
        let keeps_names = names.format.is_empty() && names.topic_to_table.is_empty() && !names.normalize;

        Ok(Some(MoveTarget { url: database.url, keeps_names }))
    }
}

pub(super) fn reject_promoted(props: &Props) -> Result<()> {
    if !is_enabled(props, PROMOTED_SETTING) {
        return Ok(());
    }

    let message = format!(
        "the target has been promoted ({PROMOTED_SETTING}=true), and the sink would overwrite the application's \
         changes; delete the copy"
    );
    Err(ConnectError::config(message).with_setting(PROMOTED_SETTING))
}
