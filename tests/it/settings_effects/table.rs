//! Tests that every documented worker setting is mapped to a test that shows its effect.

use super::page;
use crate::guards::test_names;

/// The test that covers all Kafka client settings, which the page lists last.
const CLIENT_SETTINGS_TEST: &str = "client_settings_behave_as_documented";

/// Each test, with the settings whose effect it shows on a running worker. Ignored settings are not listed, because the
/// test in `modes.rs` reads them from the page.
const SETTINGS_BY_TEST: &[(&str, &[&str])] = &[
    (
        "documented_settings_take_effect_in_both_modes",
        &[
            "bootstrap.servers",
            "config.storage.topic",
            "offset.storage.topic",
            "offset.storage.partitions",
            "status.storage.topic",
            "status.storage.partitions",
            "key.converter",
            "value.converter",
            "header.converter",
            "offset.flush.interval.ms",
            "connector.client.config.override.policy",
            "connector.client.config.override.allowlist",
            "listeners",
            "rest.advertised.host.name",
            "rest.advertised.port",
            "topic.creation.enable",
            "topic.tracking.allow.reset",
            "offset.storage.file.filename",
            "plugin.path",
            "plugin.discovery",
            "java.home",
            "java.libs",
            "java.options",
            "java.cache.dir",
        ],
    ),
    (
        "worker_converters_use_configured_version",
        &["key.converter.plugin.version", "value.converter.plugin.version", "header.converter.plugin.version"],
    ),
    ("client_id_and_gossip_addresses_are_applied", &["client.id", "cluster.listener", "cluster.seeds"]),
    ("flush_and_callback_timeouts_are_applied", &["offset.flush.timeout.ms", "task.callback.timeout.ms"]),
    ("graceful_shutdown_timeout_is_applied", &["task.shutdown.graceful.timeout.ms"]),
    ("worker_with_mismatched_fence_timeout_exits", &["worker.fence.timeout.ms"]),
    ("lone_worker_is_suspended_once_its_lease_extension_ends", &["worker.lease.extension.ms"]),
    ("frozen_worker_keeps_its_tasks_for_the_session_timeout", &["session.timeout.ms"]),
    ("rejects_second_group_on_same_topics_without_affecting_first", &["group.id"]),
    // The next test has a single broker, which would reject the default replication factor of 3.
    (
        "worker_respects_broker_limits",
        &[
            "config.storage.replication.factor",
            "offset.storage.replication.factor",
            "status.storage.replication.factor",
        ],
    ),
    ("full_memory_budget_ends_files_early", &["object.store.memory.bytes"]),
    ("worker_names_each_missing_topic_and_creates_none", &["internal.topics.automatic.creation.enable"]),
    ("history_can_be_moved_or_disabled", &["history.enable", "history.topic"]),
    ("required_history_refuses_changes_until_it_is_writable", &["history.required"]),
    ("topic_tracking_and_reset_can_be_disabled", &["topic.tracking.enable"]),
    ("worker_returning_within_delay_gets_its_units_back", &["scheduled.rebalance.max.delay.ms"]),
    ("connector_waits_for_a_worker_with_its_labels", &["worker.labels", "worker.selector"]),
    ("drain_loses_and_repeats_nothing_and_outlasts_restarts", &["worker.name"]),
    ("pin_passes_to_the_replacement_of_its_worker", &["worker.deployment"]),
    ("jar_handler_logs_in_and_needs_permission_in_connectors", &["connector.client.config.override.login.handlers"]),
    ("blocked_put_is_reported_by_every_worker_until_it_returns", &["task.stall.report.ms"]),
    ("rows_changed_by_hand_are_reported_and_stay_until_a_repair", &["verify.interval.ms"]),
    ("sink_elects_its_leader_and_the_worker_commits_through_its_member", &["consumer.group.member"]),
    ("sink_with_old_unwritten_records_is_behind", &["health.lag.max.ms"]),
    ("worker_cut_off_from_gossip_only_keeps_its_units", &["cluster.advertised.listener"]),
    ("worker_with_wrong_secret_is_logged_once_and_keeps_its_units", &["cluster.secret", "cluster.secret.file"]),
    ("failed_connector_moves_to_the_worker_that_notices_its_plugin", &["plugin.reload.interval.ms"]),
    ("jvm_exit_affects_only_its_own_units", &["java.process"]),
    (
        "restart_policy_recovers_from_transient_failures",
        &["restart.policy", "restart.backoff.initial.ms", "restart.backoff.max.ms"],
    ),
    ("restart_policy_gives_up_after_max_attempts", &["restart.max.attempts"]),
    ("tight_restart_loop_does_not_affect_others", &["restart.window.ms"]),
    (
        "limited_connectors_keep_their_rates_and_say_so",
        &["rate.limit.records.per.second", "rate.limit.bytes.per.second"],
    ),
    ("documentation_matches_bad_record_outcomes", &["errors.put.tolerance", "errors.retriable.tolerance"]),
    ("auto_falls_back_to_the_jar_and_both_continue_from_the_same_offset", &["plugin.runtime"]),
    ("task_fails_after_too_many_consecutive_bad_records", &["errors.put.consecutive.max"]),
    ("records_are_committed_once_across_restarts_and_reconfiguration", &["exactly.once.source.support"]),
    ("one_connector_can_enable_exactly_once", &["exactly.once.enable"]),
    ("task_restart_resolves_references_again", &["config.providers", "config.providers.*", "FileConfigProvider"]),
    ("references_resolve_and_other_text_is_kept", &["DirectoryConfigProvider", "EnvVarConfigProvider"]),
    ("tokens_and_roles_change_without_a_restart", &["access.file", "access.users.file"]),
    ("editors_cannot_reach_the_files_and_logins_of_the_worker", &["access.allowed.paths"]),
    (
        "oidc_tokens_get_the_roles_of_their_groups",
        &[
            "access.oidc.issuer",
            "access.oidc.audience",
            "access.oidc.audience.claim",
            "access.oidc.algorithms",
            "access.oidc.user.claim",
            "access.oidc.groups.claim",
            "access.oidc.client.id",
        ],
    ),
    (
        "browsers_learn_how_to_request_a_token",
        &["access.oidc.client.scopes", "access.oidc.client.parameters", "access.oidc.client.token"],
    ),
    ("host_check_allows_listed_and_advertised_names", &["rest.allowed.hosts"]),
    ("worker_serves_the_ui_unless_it_is_disabled", &["ui.enabled"]),
    ("ui_directory_serves_only_its_own_files", &["ui.directory"]),
    ("ui_may_contact_only_the_sign_in_origins", &["ui.oidc.origins"]),
    ("admin_is_served_only_on_admin_listeners", &["admin.listeners"]),
    ("client_certificates_are_required_per_listener", &["listeners.https.*", "admin.listeners.https.*"]),
    ("workers_probe_each_other_over_advertised_protocol", &["rest.advertised.listener"]),
    ("basic_auth_uses_java_jaas_config", &["rest.extension.classes"]),
    (
        "responses_include_configured_headers",
        &["access.control.allow.origin", "access.control.allow.methods", "response.http.headers.config"],
    ),
];

#[test]
fn every_documented_setting_has_a_test() {
    let covered: Vec<&str> = SETTINGS_BY_TEST.iter().flat_map(|(_, settings)| *settings).copied().collect();
    let (rows, names) = (page::worker_settings(), page::names().collect::<Vec<_>>());
    let is_ignored = |name: &str| rows.iter().any(|row| row.name == name && !row.is_supported());
    let missing: Vec<&&str> = names.iter().filter(|name| !covered.contains(name) && !is_ignored(name)).collect();
    assert!(missing.is_empty(), "no test covers these settings; write one and add it to the table: {missing:?}");
    let unknown: Vec<&&str> = covered.iter().filter(|name| !names.contains(name) || is_ignored(name)).collect();
    assert!(unknown.is_empty(), "the page omits these settings or lists them as having no effect: {unknown:?}");
    let tests = test_names();
    for test in SETTINGS_BY_TEST.iter().map(|(test, _)| *test).chain([CLIENT_SETTINGS_TEST]) {
        assert!(tests.contains(test), "test {test} does not exist");
    }
}
