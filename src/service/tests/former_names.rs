//! Tests that a connector inherits the offsets that were stored under its former name.

use std::sync::Arc;
use std::time::Duration;

use connect_api::{FieldMap, SourceOffset, TopicPartition};

use crate::actors::herder::tests::with_worker;
use connect_storage::records::RawConfig;

/// A generous timeout, so that tests do not time out on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns a connector configuration with an unresolvable config provider reference. Inheriting offsets must work
/// without resolving it.
fn config(class: &str) -> RawConfig {
    let records = ("consumer.override.max.poll.records", "${file:/f:records}");
    let settings = [("name", "new"), ("connector.class", class), records];
    settings.into_iter().map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).collect()
}

#[test]
fn source_inherits_offsets_unless_it_has_its_own() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        let context = fixture.service.context().unwrap();
        let store = context.stores.offsets.clone();
        let partition = Arc::new(FieldMap::new().with("filename", "/f"));
        let offset_at = |position: i64| -> SourceOffset { Arc::new(FieldMap::new().with("position", position)) };
        // The second offset is not inherited, because by then the connector has its own.
        for former_position in [7, 9] {
            store.write("former", &[(partition.clone(), Some(offset_at(former_position)))], TIMEOUT).await.unwrap();
            context.inherit_offsets(&config("FileStreamSource"), "former").await.unwrap();
            assert_eq!(store.all("new").await.unwrap(), [(partition.clone(), offset_at(7))]);
        }
    });
}

#[test]
fn sink_inherits_group_offsets_unless_it_has_its_own() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        let context = fixture.service.context().unwrap();
        let committed = context.deps.backend.committed_offsets();
        let partition = TopicPartition::new("t", 0);
        for former_offset in [7, 9] {
            committed.commit("connect-former", &[(partition.clone(), former_offset)]).await.unwrap();
            context.inherit_offsets(&config("FileStreamSink"), "former").await.unwrap();
            assert_eq!(committed.all("connect-new").await.unwrap(), [(partition.clone(), 7)]);
        }
    });
}
