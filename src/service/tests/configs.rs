//! Tests for conditional writes and PATCH requests on connector configurations, including concurrent writes.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join, join_all};
use tokio::time::timeout;

use crate::actors::herder::tests::{Fixture, with_worker};
use crate::service::patch::{Patch, VALIDATIONS_MAX};
use crate::service::{HerderError, HerderResult, ManagementApi, Precondition, Versions};
use connect_rest_model::ConnectorInfo;
use connect_storage::ClusterState;
use connect_storage::config_records::TargetState;
use connect_storage::config_store::ConfigStore;
use connect_storage::config_writes;
use connect_storage::records::{RawConfig, non_null_settings};
use connect_storage::topic_log::CheckedWriteError;

/// A generous timeout, so that tests do not time out on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The number of concurrent clients. Must be below `VALIDATIONS_MAX`.
const CLIENTS: usize = 20;

/// The number of races between two workers.
const ROUNDS: usize = 20;

fn settings(extra_settings: &[(&str, &str)]) -> BTreeMap<String, Option<String>> {
    let all = [
        ("name", "a"),
        ("connector.class", "FileStreamSource"),
        ("topic", "t"),
        ("file", "/nothing/to/read/for/a/test"),
    ];
    all.iter().chain(extra_settings).map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned()))).collect()
}

fn if_version(version: i64) -> Precondition {
    Precondition { present: Some(Versions::OneOf(vec![version])), absent: false }
}

fn if_present() -> Precondition {
    Precondition { present: Some(Versions::Any), absent: false }
}

fn if_absent() -> Precondition {
    Precondition { present: None, absent: true }
}

fn is_precondition_failed<T>(result: &HerderResult<T>) -> bool {
    matches!(result, Err(HerderError::PreconditionFailed(_)))
}

impl Fixture {
    async fn put_a(
        &self,
        extra_settings: &[(&str, &str)],
        precondition: Precondition,
    ) -> HerderResult<(bool, ConnectorInfo)> {
        let config = settings(extra_settings);
        self.service.put_config("a".into(), config, precondition).await
    }

    /// Patches connector `a`. A `None` value removes a setting.
    async fn patch_a(
        &self,
        changes: &[(&str, Option<&str>)],
        precondition: Precondition,
    ) -> HerderResult<ConnectorInfo> {
        let changes = changes.iter().map(|(name, value)| ((*name).to_owned(), value.map(str::to_owned))).collect();
        self.service.patch_config("a".into(), changes, precondition).await
    }

    async fn delete_a(&self, precondition: Precondition) -> HerderResult<()> {
        self.service.delete_connector("a".into(), precondition).await
    }

    async fn info_of_a(&self) -> HerderResult<ConnectorInfo> {
        self.service.connector_info("a".into()).await
    }

    /// Reads the log to the end and returns the connector's version, which any write would change.
    async fn version_of_a(&self, store: &ConfigStore) -> Option<i64> {
        store.log().read_to_end(TIMEOUT).await.unwrap();
        store.snapshot().connector("a").map(|entry| entry.offset)
    }

    /// Runs a PATCH starting from the given intermediate state.
    async fn resume_patch(
        &self,
        changes: &[(&str, &str)],
        last_validation: Option<(RawConfig, HerderResult<()>)>,
        validation_count: u32,
    ) -> HerderResult<ConnectorInfo> {
        let changes = changes.iter().map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned()))).collect();
        let patch =
            Patch { last_validation, validation_count, ..Patch::new("a".into(), changes, Precondition::default()) };
        let is_caller_waiting = || true;
        timeout(TIMEOUT, patch.apply(&self.service.context()?, is_caller_waiting))
            .await
            .expect("the patch should finish in time")
    }
}

/// Writes a configuration as another worker would, if the current version is `version`. `salt` is the value of a dummy
/// setting that tells the writes apart.
async fn put_on_other_worker(
    store: &ConfigStore,
    salt: String,
    version: i64,
) -> Result<Vec<i64>, CheckedWriteError<HerderError>> {
    let check = move |state: &ClusterState| {
        if_version(version).check("a", state.connector("a").map(|entry| entry.offset))?;
        Ok(config_writes::put_connector(state, "a", settings(&[("salt", &salt)]), None))
    };
    store.put(check).await
}

#[test]
fn responses_report_written_version() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        // The initial state record precedes the connector record.
        let (name, config, initial_state) = ("a".to_owned(), settings(&[]), Some(TargetState::Stopped));
        let create = fixture.service.create_connector(name, config, initial_state).await.unwrap();
        let store = fixture.other_worker().await;
        assert_eq!(fixture.version_of_a(&store).await, Some(create.version));
        assert_eq!(fixture.info_of_a().await.unwrap().version, create.version);
        let (is_new, put) = fixture.put_a(&[], if_version(create.version)).await.unwrap();
        assert!(!is_new && put.version > create.version);
        assert_eq!(fixture.version_of_a(&store).await, Some(put.version));
        let patch = fixture.patch_a(&[], if_version(put.version)).await.unwrap();
        assert!(patch.version > put.version, "a write without changes should still get a new version");
        assert_eq!(fixture.version_of_a(&store).await, Some(patch.version));
        fixture.delete_a(if_version(patch.version)).await.unwrap();
        let (is_new, again) = fixture.put_a(&[], if_absent()).await.unwrap();
        assert!(is_new && again.version > patch.version);
        assert_eq!(fixture.version_of_a(&store).await, Some(again.version));
    });
}

#[test]
fn create_reports_invalid_config_before_name_conflict() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.put_a(&[], if_absent()).await.unwrap();
        let context = fixture.service.context().unwrap();
        let taken = context.create("a".into(), settings(&[]), None).await;
        assert!(matches!(taken, Err(HerderError::Conflict(_))), "{taken:?}");
        let wrong = context.create("a".into(), settings(&[("tasks.max", "0")]), None).await;
        assert!(matches!(wrong, Err(HerderError::BadRequest(_))), "{wrong:?}");
    });
}

#[test]
fn failed_precondition_writes_nothing() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        let store = fixture.other_worker().await;
        for precondition in [if_present(), if_version(0)] {
            assert!(is_precondition_failed(&fixture.put_a(&[], precondition.clone()).await));
            assert!(is_precondition_failed(&fixture.patch_a(&[], precondition.clone()).await));
            assert!(is_precondition_failed(&fixture.delete_a(precondition).await));
        }
        assert_eq!(fixture.version_of_a(&store).await, None);
        let (_, first) = fixture.put_a(&[], if_absent()).await.unwrap();
        let (_, second) = fixture.put_a(&[], if_present()).await.unwrap();
        let no_valid_version = Precondition { present: Some(Versions::OneOf(vec![])), absent: false };
        for precondition in [if_version(first.version), if_version(second.version + 1), no_valid_version] {
            assert!(is_precondition_failed(&fixture.put_a(&[("salt", "1")], precondition.clone()).await));
            assert!(is_precondition_failed(&fixture.patch_a(&[("salt", Some("1"))], precondition.clone()).await));
            assert!(is_precondition_failed(&fixture.delete_a(precondition).await));
        }
        assert!(is_precondition_failed(&fixture.put_a(&[("salt", "1")], if_absent()).await));
        assert_eq!(fixture.version_of_a(&store).await, Some(second.version));
        // The precondition is checked before the merged configuration's validation errors are reported.
        assert!(is_precondition_failed(&fixture.patch_a(&[("topic", None)], if_version(first.version)).await));
    });
}

#[test]
fn only_one_concurrent_conditional_write_succeeds() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        let (_, before) = fixture.put_a(&[], if_absent()).await.unwrap();
        let salts: Vec<String> = (0..CLIENTS).map(|client| client.to_string()).collect();
        let extra_settings: Vec<_> = salts.iter().map(|salt| [("salt", salt.as_str())]).collect();
        let puts = join_all(
            extra_settings.iter().map(|extra_settings| fixture.put_a(extra_settings, if_version(before.version))),
        )
        .await;
        assert_eq!(puts.iter().filter(|put| put.is_ok()).count(), 1);
        assert_eq!(puts.iter().filter(|put| is_precondition_failed(put)).count(), CLIENTS - 1);
        let (_, written) = puts.into_iter().flatten().next().expect("one write should succeed");
        let now = fixture.info_of_a().await.unwrap();
        assert_eq!((now.version, now.config), (written.version, written.config));
        let deletions = join_all((0..CLIENTS).map(|_| fixture.delete_a(if_version(written.version)))).await;
        assert_eq!(deletions.iter().filter(|deleted| deleted.is_ok()).count(), 1);
        let creations = join_all((0..CLIENTS).map(|_| fixture.put_a(&[], if_absent()))).await;
        assert_eq!(creations.iter().filter(|created| created.is_ok()).count(), 1);
    });
}

#[test]
fn only_one_worker_wins_conditional_write() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        let store = fixture.other_worker().await;
        let (_, mut last) = fixture.put_a(&[], if_absent()).await.unwrap();
        let mut other_worker_wins = 0;
        for round in 0..ROUNDS {
            let (local_salt, remote_salt) = (format!("here-{round}"), format!("there-{round}"));
            let local_settings = [("salt", local_salt.as_str())];
            let race = join(
                fixture.put_a(&local_settings, if_version(last.version)),
                put_on_other_worker(&store, remote_salt.clone(), last.version),
            );
            let (salt, version) = match race.await {
                (Ok((_, info)), Err(CheckedWriteError::Rejected(HerderError::PreconditionFailed(_)))) => {
                    (local_salt, info.version)
                }
                (Err(HerderError::PreconditionFailed(_)), Ok(offsets)) => {
                    other_worker_wins += 1;
                    (remote_salt, offsets[0])
                }
                race => panic!("{race:?}"),
            };
            store.log().read_to_end(TIMEOUT).await.unwrap();
            let entry = store.snapshot().connector("a").cloned().expect("the connector should exist");
            assert_eq!((entry.offset, entry.config.get("salt")), (version, Some(&Some(salt))));
            last.version = version;
        }
        println!("{other_worker_wins} of {ROUNDS} races were won by the other worker");
    });
}

#[test]
fn concurrent_patches_lose_no_updates() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        let store = fixture.other_worker().await;
        fixture.put_a(&[], if_absent()).await.unwrap();
        let names: Vec<String> = (0..CLIENTS).map(|client| format!("setting-{client}")).collect();
        let changes: Vec<_> = names.iter().map(|name| [(name.as_str(), Some("1"))]).collect();
        let patches = join_all(changes.iter().map(|changes| fixture.patch_a(changes, Precondition::default())));
        let other_worker_write = async {
            let check = |state: &ClusterState| {
                let mut config = state.connector("a").expect("the connector should exist").config.to_raw();
                config.insert("elsewhere".into(), Some("1".into()));
                Ok::<_, HerderError>(config_writes::put_connector(state, "a", config, None))
            };
            store.put(check).await
        };
        let (patched, written) = join(patches, other_worker_write).await;
        written.unwrap();
        for (name, info) in names.iter().zip(patched) {
            let info = info.unwrap();
            assert_eq!(
                info.config.get(name).map(String::as_str),
                Some("1"),
                "the response should include the patched setting"
            );
        }
        store.log().read_to_end(TIMEOUT).await.unwrap();
        let state = store.snapshot();
        let config = &state.connector("a").expect("the connector should exist").config;
        assert!(
            names.iter().map(String::as_str).chain(["elsewhere"]).all(|name| config.get(name).is_some()),
            "{config:?}"
        );
    });
}

#[test]
fn patch_merges_and_validates_whole_config() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        let store = fixture.other_worker().await;
        let any = Precondition::default;
        assert!(matches!(fixture.patch_a(&[], any()).await, Err(HerderError::NotFound(_))));
        assert_eq!(fixture.version_of_a(&store).await, None);
        fixture.put_a(&[("one", "1")], if_absent()).await.unwrap();
        let patched = fixture.patch_a(&[("one", None), ("two", Some("2")), ("none", None)], any()).await.unwrap();
        let expected = non_null_settings(&settings(&[("two", "2")]));
        assert_eq!((&patched.config, &fixture.info_of_a().await.unwrap().config), (&expected, &expected));
        for wrong in [("topic", None), ("tasks.max", Some("0")), ("connector.class", Some("None")), ("name", None)] {
            let result = fixture.patch_a(&[wrong], any()).await;
            assert!(matches!(result, Err(HerderError::BadRequest(_))), "{wrong:?}: {result:?}");
        }
        assert_eq!(fixture.version_of_a(&store).await, Some(patched.version));
    });
}

/// The configuration changes between validation and write.
#[test]
fn patch_is_revalidated_after_concurrent_change() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        let store = fixture.other_worker().await;
        fixture.put_a(&[], if_absent()).await.unwrap();
        let earlier_success = Some((settings(&[("tasks.max", "1")]), Ok(())));
        let result = fixture.resume_patch(&[("tasks.max", "0")], earlier_success, 1).await;
        assert!(
            matches!(result, Err(HerderError::BadRequest(_))),
            "the earlier success was for a different configuration: {result:?}"
        );
        let earlier_failure =
            || Some((settings(&[("tasks.max", "0")]), Err(HerderError::BadRequest("tasks.max".into()))));
        let patched = fixture.resume_patch(&[("tasks.max", "2")], earlier_failure(), 1).await.unwrap();
        assert_eq!(patched.config["tasks.max"], "2", "the earlier failure was for a different configuration");
        // Simulate a worker that had not read the connector yet.
        let patched = fixture.resume_patch(&[("tasks.max", "3")], None, 0).await.unwrap();
        assert_eq!(fixture.version_of_a(&store).await, Some(patched.version));
        let result = fixture.resume_patch(&[("tasks.max", "0")], earlier_failure(), 1).await;
        assert_eq!(
            result,
            Err(HerderError::BadRequest("tasks.max".into())),
            "the earlier failure should be reused for the same configuration"
        );
        let too_often = fixture.resume_patch(&[("tasks.max", "4")], earlier_failure(), VALIDATIONS_MAX).await;
        assert!(matches!(too_often, Err(HerderError::Conflict(_))), "{too_often:?}");
        assert_eq!(fixture.version_of_a(&store).await, Some(patched.version));
    });
}

#[test]
fn abandoned_patch_is_not_retried() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        let store = fixture.other_worker().await;
        let (_, before) = fixture.put_a(&[], if_absent()).await.unwrap();
        let changes = RawConfig::from([("late".to_owned(), Some("1".to_owned()))]);
        let patch = Patch::new("a".into(), changes, Precondition::default());
        let is_caller_waiting = || false;
        let patched = patch.apply(&fixture.service.context().unwrap(), is_caller_waiting).await;
        assert_eq!(patched, Err(HerderError::Lost));
        let after = fixture.patch_a(&[], if_version(before.version)).await.unwrap();
        assert_eq!(fixture.version_of_a(&store).await, Some(after.version));
        assert!(!after.config.contains_key("late"));
    });
}
