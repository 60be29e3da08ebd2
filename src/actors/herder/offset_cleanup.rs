//! Removes the offset backups of a deleted sink, so that a new sink with the same name starts from its group's offsets.
//! Offset backups are copies of a sink's consumer group offsets, stored in the offset topic.

use std::time::Duration;

use actix::prelude::*;

use super::Herder;
use connect_storage::sink_positions;

/// Timeout for the removal. A leftover backup is only used if the next sink's group has no committed offset.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

impl Herder {
    /// Removes the offset backups of a connector if it has been deleted. This is called whenever the status of a
    /// connector or task is removed. A connector's last status is removed after its tasks have stopped.
    pub(super) fn remove_offsets_of_deleted_sink(&mut self, connector: &str, context: &mut Context<Self>) {
        let Some(stores) = self.stores.as_ref().filter(|_| self.topic_state.state.connector(connector).is_none())
        else {
            return;
        };
        let (offsets, connector) = (stores.offsets.clone(), connector.to_owned());
        // Each pass reads the offset topic to its end, so run only one at a time even if many tasks stop together.
        match self.background.cleanups.offset_backups.get_mut(&connector) {
            Some(run_again) => {
                *run_again = true;
                return;
            }
            None => _ = self.background.cleanups.offset_backups.insert(connector.clone(), false),
        }
        let remove = async move {
            if let Err(error) = sink_positions::delete_backups(&*offsets, &connector, WRITE_TIMEOUT).await {
                tracing::warn!(connector, %error, "failed to remove the offset backups of a deleted sink");
            }
            connector
        };
        context.spawn(remove.into_actor(self).map(|connector, herder, context| {
            let run_again = herder.background.cleanups.offset_backups.remove(&connector) == Some(true);
            if run_again {
                herder.remove_offsets_of_deleted_sink(&connector, context);
            }
        }));
    }
}
