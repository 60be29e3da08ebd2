//! Tests for moves of offsets, alone and in races with other requests, on a complete in-memory worker.

use connect_api::TopicPartition;
use connect_backend::BackendError;
use connect_backend::memory::{self, Request};
use connect_history::Query;
use connect_offset_moves::by_partition;
use futures_util::FutureExt;

use super::*;
use crate::actors::herder::tests::{Fixture, eventually, with_worker};
use crate::service::ManagementApi;
use crate::service::tests::raw_config;

const EARLIEST: Destination = Destination::Position(LogPosition::Earliest);
const NEVER: i64 = i64::MAX;
const EXPIRED: i64 = 0;

/// Creates the sink `s`, which has committed all three records of topic `t`.
async fn create_sink(fixture: &Fixture, state: TargetState) -> RequestContext {
    fixture.wait_joined().await;
    fixture.fill_topic("t", &["0", "1", "2"]).await;

    let committed = fixture.service.context().unwrap().deps.backend.committed_offsets();
    committed.commit("connect-s", &[(TopicPartition::new("t", 0), 3)]).await.unwrap();

    let config = [("name", "s"), ("connector.class", "FileStreamSink"), ("topics", "t"), ("file", "/dev/null")];
    fixture.service.create_connector("s".into(), raw_config(&config), Some(state)).await.unwrap();
    fixture.service.context().unwrap()
}

/// Creates a paused sink that shares the group of `s`, so that a change of its offsets is rejected.
async fn create_sink_in_same_group(context: &RequestContext) {
    let config = [
        ("name", "other"),
        ("connector.class", "FileStreamSink"),
        ("topics", "u"),
        ("consumer.override.group.id", "connect-s"),
    ];
    context.create("other".into(), raw_config(&config), Some(TargetState::Paused)).await.unwrap();
}

async fn committed(context: &RequestContext) -> i64 {
    by_partition(&context.offsets("s").await.unwrap())["t-0"]
}

fn target_state(context: &RequestContext) -> TargetState {
    context.stores.config.snapshot().target_state("s")
}

fn has_abandoned_move(context: &RequestContext) -> bool {
    context.stores.config.snapshot().has_abandoned_move("s", wall_clock_ms())
}

/// Returns the actions in the history after the creation, in alphabetical order.
async fn actions(context: &RequestContext) -> Vec<String> {
    let page = context.history(Query { connector: Some("s".into()), limit: 20, ..Query::default() }).await.unwrap();

    let mut actions: Vec<String> = page.entries.into_iter().map(|entry| entry.action).collect();
    actions.retain(|action| action != "created");
    actions.sort();
    actions
}

#[test]
fn connector_returns_to_its_former_state_and_the_savepoint_has_the_former_offsets() {
    for (state, name, expected_actions) in [
        (TargetState::Started, "RUNNING", &["offsets_changed", "resumed", "stopped"][..]),
        (TargetState::Paused, "PAUSED", &["offsets_changed", "paused", "stopped"]),
        (TargetState::Stopped, "STOPPED", &["offsets_changed"]),
    ] {
        with_worker(async |fixture| {
            let context = create_sink(fixture, state).await;

            let moved = context.make_move("s", &EARLIEST).await.unwrap();

            assert_eq!((&*moved.state, target_state(&context)), (name, state));
            assert_eq!(moved.offsets[0].read_again, Some(3));
            assert_eq!(context.stores.config.snapshot().move_mark("s"), None);
            assert_eq!(actions(&context).await, expected_actions);

            let saved = context.savepoint("s", &moved.savepoint.unwrap()).await.unwrap();
            assert!(saved.offsets.get().contains(r#""kafka_offset":3"#), "{saved:?}");
        });
    }
}

#[test]
fn move_completes_after_its_client_has_gone() {
    with_worker(async |fixture| {
        let context = create_sink(fixture, TargetState::Paused).await;

        let abandoned = fixture.service.stop_and_move_offsets("s".into(), EARLIEST, false).now_or_never();
        assert!(abandoned.is_none());

        eventually("the sink is paused again", async || actions(&context).await.contains(&"paused".into())).await;
        assert_eq!((committed(&context).await, target_state(&context)), (0, TargetState::Paused));
    });
}

#[test]
fn second_move_is_rejected_until_the_mark_of_the_first_has_expired() {
    with_worker(async |fixture| {
        let context = create_sink(fixture, TargetState::Paused).await;
        let (mark, found) = context.stop_with_mark("s", NEVER).await.unwrap();

        let second = context.make_move("s", &EARLIEST).await;
        assert!(matches!(second, Err(HerderError::Conflict(_))), "{second:?}");
        assert_eq!(committed(&context).await, 3);
        assert_eq!(context.remove_mark("s", mark, found).await, Ok(TargetState::Paused));

        context.stop_with_mark("s", EXPIRED).await.unwrap();
        assert!(has_abandoned_move(&context));

        assert_eq!(context.make_move("s", &EARLIEST).await.unwrap().state, "PAUSED");
        assert!(!has_abandoned_move(&context));
    });
}

/// The abandoned move may have changed only some of the offsets.
#[test]
fn rejected_move_does_not_resume_after_an_abandoned_one() {
    with_worker(async |fixture| {
        let context = create_sink(fixture, TargetState::Paused).await;
        create_sink_in_same_group(&context).await;
        context.stop_with_mark("s", EXPIRED).await.unwrap();

        let moved = context.make_move("s", &EARLIEST).await;

        assert!(matches!(&moved, Err(HerderError::BadRequest(it)) if it.contains("were not changed")), "{moved:?}");
        assert_eq!(target_state(&context), TargetState::Stopped);
        assert!(has_abandoned_move(&context));
    });
}

#[test]
fn stop_by_an_operator_ends_the_move_and_is_not_undone() {
    with_worker(async |fixture| {
        let context = create_sink(fixture, TargetState::Started).await;
        let (mark, found) = context.stop_with_mark("s", NEVER).await.unwrap();
        assert_eq!(found, RestingState::Target(TargetState::Started));

        context.set_target_state("s".into(), TargetState::Stopped).await.unwrap();

        let moved = context.save_and_change("s", &EARLIEST, mark).await;
        assert!(matches!(moved, Err(NotMoved::Unchanged(HerderError::Conflict(_)))));
        assert_eq!(context.remove_mark("s", mark, found).await, Ok(TargetState::Stopped));
        assert_eq!((committed(&context).await, target_state(&context)), (3, TargetState::Stopped));
        assert_eq!(actions(&context).await, ["stopped", "stopped"]);
    });
}

#[test]
fn change_that_is_rejected_after_the_stop_restores_the_state() {
    with_worker(async |fixture| {
        let context = create_sink(fixture, TargetState::Paused).await;
        create_sink_in_same_group(&context).await;

        let moved = context.make_move("s", &EARLIEST).await;

        assert!(matches!(&moved, Err(HerderError::BadRequest(it)) if it.contains("were not changed")), "{moved:?}");
        assert_eq!((committed(&context).await, target_state(&context)), (3, TargetState::Paused));
    });
}

#[test]
fn failed_change_is_incomplete_only_if_it_has_reached_a_write() {
    for (request, is_incomplete) in [(Request::Topics, false), (Request::Commit, true)] {
        with_worker(async |fixture| {
            let context = create_sink(fixture, TargetState::Paused).await;
            let (mark, _) = context.stop_with_mark("s", NEVER).await.unwrap();
            let (change, moved) = context.prepare_change("s", &EARLIEST).await.unwrap();

            let (faults, denied) = (memory::faults(&fixture.cluster), BackendError::Rejected("denied".into()));
            faults.fail_requests(request, usize::MAX, denied.clone());
            let Err(failure) = context.apply_change("s", &change, mark, moved).await else { panic!("it succeeded") };
            faults.fail_requests(request, 0, denied);

            assert_eq!(matches!(failure, NotMoved::Incomplete { .. }), is_incomplete, "{request:?}");
        });
    }
}

#[test]
fn skip_that_would_lose_records_does_not_even_stop_the_connector() {
    with_worker(async |fixture| {
        let context = create_sink(fixture, TargetState::Paused).await;
        fixture.fill_topic("t", &["3", "4", "5"]).await;
        let past = |offset| {
            let (topic, phase) = ("t".into(), "convert".into());
            Destination::PastRecords(vec![IsolatedRecord { topic, partition: 0, offset, position: offset, phase }])
        };

        let error = context.make_move("s", &past(5)).await.unwrap_err();
        assert!(error.to_string().contains("would be lost; set errors.tolerance=all instead"), "{error}");
        assert!(actions(&context).await.is_empty());

        context.make_move("s", &past(3)).await.unwrap();
        assert_eq!(committed(&context).await, 4);
    });
}
