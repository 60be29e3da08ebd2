use connect_rest_model::{
    BacklogView, ConditionSeverity, ConditionView, ConnectorType, Health, LatestChange, RejectionCause, SuggestedAction,
};
use serde_json::{Value, json};

use super::*;

const NOW_MS: i64 = 10_000_000;
const CRITERIA: Criteria = Criteria { now_ms: NOW_MS, lag_max_ms: 60_000 };

/// Returns a running unit, with these fields added to or replaced in its status.
fn unit(task: Option<u32>, fields: &Value) -> UnitFacts {
    let mut status = json!({"state": "RUNNING", "worker_id": "w:1"});
    status.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    let usage = Some(TaskUsage { rate: 49.0, lag_records: Some(5), lag_ms: Some(0), ..TaskUsage::default() });

    UnitFacts { since_ms: Some(NOW_MS - 1000), usage, ..legacy::unit(task, serde_json::from_value(status).unwrap()) }
}

fn connector(name: &str, tasks: &[Value]) -> ConnectorFacts {
    let tasks = (0..).zip(tasks).map(|(task, fields)| unit(Some(task), fields)).collect();
    ConnectorFacts { name: name.into(), instance: unit(None, &json!({})), tasks, ..ConnectorFacts::default() }
}

fn failed(trace: &str) -> Value {
    json!({"state": "FAILED", "trace": trace})
}

fn skipped(age_ms: i64) -> Value {
    let reason = "records were sent to the dead letter queue dlq, most recently 3 s ago";
    json!({"skipped": {"count": 1, "last_ms": NOW_MS - age_ms, "reason": reason}})
}

fn with_lag(mut facts: ConnectorFacts, lag_ms: u64) -> ConnectorFacts {
    facts.tasks[0].usage.as_mut().unwrap().lag_ms = Some(lag_ms);
    facts
}

fn verdict(facts: &ConnectorFacts) -> (Health, String) {
    let summary = assess(facts, CRITERIA).summary;
    (summary.health, summary.reason.unwrap_or_default())
}

#[test]
fn placement_problem_outranks_the_status_of_a_lost_worker() {
    let with_problem = |severity, task: Value| {
        let placement = Some(ConditionView { severity, message: "no worker".into(), ..ConditionView::default() });

        ConnectorFacts { placement, ..connector("c", &[task]) }
    };
    let blocked = with_problem(ConditionSeverity::Blocked, json!({"stale": "its worker is gone"}));

    assert_eq!(verdict(&blocked), (Health::Stalled, "no worker".into()));
    assert_eq!(verdict(&ConnectorFacts { requested: Some(Health::Stopped), ..blocked }).0, Health::Stopped);
    assert_eq!(verdict(&with_problem(ConditionSeverity::Warning, json!({}))), (Health::AtRisk, "no worker".into()));
}

#[test]
fn first_matching_health_wins() {
    let stall = "the task has waited for the worker's lease for 41 s: detail for 2 s";
    let cases = [
        (failed("failed in put: the disk is full"), Health::Failed, "the disk is full"),
        (json!({"stale": "worker w:1 is silent"}), Health::Unknown, "worker w:1 is silent"),
        (json!({"state": "PAUSED"}), Health::Paused, ""),
        (json!({"state": "STOPPED"}), Health::Stopped, ""),
        (
            json!({"stall": {"since_ms": 1, "reason": stall}}),
            Health::Stalled,
            "the task has waited for the worker's lease: detail for 2 s",
        ),
        (
            json!({"stall": {"since_ms": 1, "reason": "input has been missing for 9 s: no topic is named ordres"}}),
            Health::Stalled,
            "no topic is named ordres",
        ),
        (json!({"state": "UNASSIGNED", "waiting": "not assigned yet"}), Health::Stalled, "not assigned yet"),
        (json!({"state": "UNASSIGNED"}), Health::Stalled, "not running on any worker"),
        (skipped(599_999), Health::DeadLetters, "records were sent to the dead letter queue dlq"),
        (skipped(600_000), Health::Behind, "the oldest unwritten record is 14 minutes old"),
    ];
    for (index, (_, health, reason)) in cases.iter().enumerate() {
        let tasks: Vec<Value> = cases[index..].iter().map(|(fields, ..)| fields.clone()).collect();
        assert_eq!(verdict(&with_lag(connector("c", &tasks), 840_000)), (*health, (*reason).to_owned()));
    }
    assert_eq!(verdict(&with_lag(connector("c", &[json!({})]), 60_000)), (Health::Healthy, String::new()));
}

fn usage(facts: &mut ConnectorFacts, task: usize) -> &mut TaskUsage {
    facts.tasks[task].usage.as_mut().unwrap()
}

fn report(severity: ConditionSeverity, message: &str, setting: Option<&str>) -> PluginReport {
    let (message, setting) = (message.to_owned(), setting.map(str::to_owned));
    let condition = ConditionView { severity, message, setting, since_ms: 5, ..ConditionView::default() };

    PluginReport { conditions: vec![condition], ..PluginReport::default() }
}

fn problems(facts: &ConnectorFacts) -> Vec<(Health, SuggestedAction, Option<String>)> {
    let problems = summarize(vec![assess(facts, CRITERIA)], NOW_MS).problems;
    problems.into_iter().map(|problem| (problem.health, problem.action, problem.setting)).collect()
}

#[test]
fn blocked_task_is_stalled_although_its_status_is_running() {
    for (message, action, setting) in [
        ("cannot reach db:5432: Connection refused", SuggestedAction::ShowLogs, None),
        ("the publication is missing", SuggestedAction::EditConfig, Some("a.b".to_owned())),
    ] {
        let mut facts = connector("c", &[json!({})]);
        facts.settings.is_custom_plugin = true;
        usage(&mut facts, 0).report = Some(Box::new(report(ConditionSeverity::Blocked, message, Some("a.b"))));

        assert_eq!(verdict(&facts), (Health::Stalled, message.to_owned()));
        assert_eq!(problems(&facts), [(Health::Stalled, action, setting)]);
    }
}

#[test]
fn repairable_marks_and_a_lost_position_lead_to_a_copy() {
    let suggestion = |facts: &ConnectorFacts| {
        let problem = summarize(vec![assess(facts, CRITERIA)], NOW_MS).problems.remove(0);
        (problem.action, problem.tables)
    };

    let mut facts = connector("c", &[json!({})]);
    facts.marks = tables::conditions(&[("t".to_owned(), vec![Default::default()])].into());
    facts.tables_to_copy = vec!["t".to_owned()];
    assert_eq!(suggestion(&facts), (SuggestedAction::CopyTables, Some(vec!["t".to_owned()])));

    facts.reports = vec![report(ConditionSeverity::Warning, "the slot is lost", None)];
    facts.reports[0].conditions[0].remedy = Some("copy_tables".into());
    for requested in [None, Some(Health::Stopped)] {
        facts.requested = requested;
        assert_eq!(suggestion(&facts), (SuggestedAction::CopyTables, None));
    }
}

#[test]
fn rate_limit_is_named_beside_the_lag() {
    let limit = report(ConditionSeverity::Info, "limited", Some("rate.limit.bytes.per.second"));
    let mut facts = connector("c", &[json!({})]);
    usage(&mut facts, 0).report = Some(Box::new(limit));
    assert_eq!(verdict(&facts), (Health::Healthy, "limited".to_owned()));

    usage(&mut facts, 0).lag_ms = Some(600_000);
    assert!(verdict(&facts).1.ends_with("10 minutes old; limited"));
}

#[test]
fn marked_and_waiting_tables_lead_to_the_list_of_tables() {
    let mark = connect_rest_model::TableMark { message: "truncated".into(), ..Default::default() };
    let mut facts = connector("c", &[json!({})]);
    facts.marks = tables::conditions(&[("t".to_owned(), vec![mark])].into());
    assert_eq!(verdict(&facts), (Health::AtRisk, "table t: truncated".to_owned()));

    let at_risk = (Health::AtRisk, SuggestedAction::ShowConnectors, None);
    let stopped = ConnectorFacts { requested: Some(Health::Stopped), ..facts.clone() };
    assert_eq!(problems(&stopped)[0], at_risk);

    let mut waiting = report(ConditionSeverity::Blocked, "table u: the row violates a constraint", None);
    waiting.conditions[0].remedy = Some("wait".into());
    usage(&mut facts, 0).report = Some(Box::new(waiting));
    usage(&mut facts, 0).has_waiting_table = true;
    assert_eq!(problems(&facts), [(Health::Stalled, SuggestedAction::ShowConnectors, None), at_risk]);
}

/// Messages that would each lead to another action if they were parsed.
const WORDINGS: [&str; 8] = [
    "",
    "table jvm_metrics: the JVM is unavailable: connection refused",
    "password authentication failed",
    "the row violates a constraint",
    "orders does not exist",
    "set auto.create=true",
    "unknown magic byte",
    "failed in put: isolated the bad record at offset 9 of x-0 (position 9): the key of x-0 at offset 9: bad",
];

fn configured(task: Value) -> ConnectorFacts {
    let config = [("topics", "orders"), ("auto.create", "false"), ("db.password", "x")];

    let mut facts = connector("c", &[task]);
    facts.settings.config = config.map(|(name, value)| (name.to_owned(), value.to_owned())).into();

    facts
}

#[test]
fn wording_of_a_failure_changes_no_action() {
    use SuggestedAction::{EditConfig, RestartFailed, SkipRecord};
    let record = json!({"topic": "orders", "partition": 0, "offset": 1});

    for (failure, action, setting) in [
        (json!({"phase": "put", "error": {"kind": "data"}}), SkipRecord, None),
        (json!({"phase": "put", "error": {"kind": "fatal"}}), RestartFailed, None),
        (json!({"phase": "put", "error": {"kind": "fatal", "remedy": "skip_record"}}), SkipRecord, None),
        (json!({"phase": "put", "error": {"kind": "data", "remedy": "from_a_later_version"}}), SkipRecord, None),
        (json!({"phase": "put", "error": {"kind": "data", "setting": "a.b"}}), EditConfig, Some("a.b")),
        (json!({"phase": "poll", "error": {"kind": "data", "remedy": "skip_record"}}), RestartFailed, None),
        (json!({"phase": "start", "error": {"kind": "config"}}), EditConfig, None),
        (json!({"phase": "start", "error": {"kind": "config", "remedy": "wait"}}), RestartFailed, None),
        (json!({"phase": "start", "error": {"remedy": "edit_credentials"}}), EditConfig, Some("db.password")),
        (json!({"phase": "send"}), RestartFailed, None),
        (json!({"phase": "convert", "record": record}), SkipRecord, None),
        (json!({"phase": "convert", "record": record, "error": {"external": true}}), RestartFailed, None),
        (json!({"phase": "convert", "error": {"remedy": "edit_config"}}), EditConfig, Some("value.converter")),
        (json!({"phase": "transform", "step": "t", "error": {"setting": "f"}}), EditConfig, Some("transforms.t.f")),
    ] {
        for wording in WORDINGS {
            let view = serde_json::from_value(failure.clone()).unwrap();
            let mut facts = configured(failed(wording));
            facts.tasks[0].failure = Some(Box::new(FailureFacts::new(view, wording)));

            assert_eq!(problems(&facts), [(Health::Failed, action, setting.map(str::to_owned))], "{failure} {wording}");
        }
    }
}

#[test]
fn wording_of_a_stall_or_condition_changes_no_action() {
    for (action, setting) in [(SuggestedAction::ShowLogs, None), (SuggestedAction::EditConfig, Some("a.b"))] {
        let expected = [(Health::Stalled, action, setting.map(str::to_owned))];

        for wording in WORDINGS {
            let view = serde_json::from_value(json!({"kind": "input", "error": {"setting": setting}})).unwrap();
            let stall = StallFacts { view, description: wording.into(), detail: Some(wording.into()) };

            let mut stalled = configured(json!({}));
            stalled.tasks[0].stall = Some(Box::new(stall));
            assert_eq!(problems(&stalled), expected, "{wording}");

            let mut blocked = configured(json!({}));
            usage(&mut blocked, 0).report = Some(Box::new(report(ConditionSeverity::Blocked, wording, setting)));
            assert_eq!(problems(&blocked), expected, "{wording}");
        }
    }
}

#[test]
fn connector_is_quiet_if_no_task_shows_that_it_works() {
    let mut facts = connector("c", &[json!({}), json!({})]);
    usage(&mut facts, 0).quiet_ms = Some(7_000_000);
    assert_eq!(verdict(&facts), (Health::Healthy, String::new()));

    usage(&mut facts, 1).quiet_ms = Some(18 * 60_000);
    assert_eq!(verdict(&facts), (Health::Quiet, "no records for 18 min".into()));
    assert_eq!(problems(&facts), []);

    usage(&mut facts, 0).quiet_ms = None;
    (facts.tasks[1].usage, facts.tasks[1].usage_gap) = (None, Some(UsageGap::NoResponse));
    assert_eq!(verdict(&facts), (Health::Quiet, "its worker has not reported whether records flow".into()));
}

#[test]
fn sink_that_confirms_nothing_is_healthy_with_a_note() {
    let mut facts = connector("c", &[json!({}), json!({})]);
    usage(&mut facts, 1).unconfirmed_ms = Some(4 * 60_000);

    assert_eq!(verdict(&facts), (Health::Healthy, "no writes confirmed for 4 min".into()));
    assert_eq!(problems(&facts), []);
}

#[test]
fn failed_flush_is_shown_but_is_not_a_problem_yet() {
    let mut facts = connector("c", &[json!({}), json!({})]);
    usage(&mut facts, 1).flush_failure = Some(Box::new(crate::FlushFailure::new("disk full", 0)));

    assert_eq!(verdict(&facts), (Health::Quiet, "the last flush failed: disk full".into()));
    assert_eq!(problems(&facts), []);
}

#[test]
fn connector_without_tasks_is_healthy_only_if_its_instance_confirms_that() {
    let mut facts = ConnectorFacts { expects_reports: true, ..connector("c", &[]) };
    assert_eq!(verdict(&facts), (Health::Quiet, "it has no tasks".into()));

    facts.reports.push(PluginReport { is_caught_up: true, ..PluginReport::default() });
    assert_eq!(verdict(&facts), (Health::Healthy, "it has no tasks".into()));
}

#[test]
fn connector_that_an_interrupted_move_left_stopped_is_a_problem() {
    let facts = ConnectorFacts { requested: Some(Health::Stopped), has_abandoned_move: true, ..connector("c", &[]) };
    assert_eq!(problems(&facts), [(Health::Stalled, SuggestedAction::Resume, None)]);
}

#[test]
fn restarted_task_stays_a_problem_until_it_shows_that_it_works() {
    let restart = json!({"restart": {"breaker": "closed", "attempt": 2, "since_ms": 7, "reason": "restarted"}});
    let mut facts = connector("c", &[restart]);

    for (running_ms, quiet_ms, health) in [
        (1000, None, Health::Stalled),
        (6000, None, Health::Healthy),
        (6000, Some(6000), Health::Stalled),
        (31_000, Some(31_000), Health::Quiet),
    ] {
        facts.tasks[0].since_ms = Some(NOW_MS - running_ms);
        usage(&mut facts, 0).quiet_ms = quiet_ms;
        assert_eq!(verdict(&facts).0, health);
    }
}

#[test]
fn task_that_fails_slowly_is_not_healthy_until_it_has_outlasted_its_failed_run() {
    for (attempt, failed_run_ms, running_ms, quiet_ms, health) in [
        (1, 40_000, 35_000, None, Health::Healthy),
        (2, 40_000, 35_000, None, Health::Quiet),
        (2, 40_000, 35_000, Some(35_000), Health::Quiet),
        (2, 40_000, 79_000, None, Health::Quiet),
        (2, 40_000, 81_000, None, Health::Healthy),
        (2, 300_000, 361_000, None, Health::Healthy),
        (2, 3_000_000, 6000, None, Health::Healthy),
        (0, 40_000, 6000, None, Health::Healthy),
    ] {
        let restart = json!({"restart": {"breaker": "closed", "attempt": attempt, "since_ms": 7, "reason": "failure"}});
        let mut facts = connector("c", &[restart, json!({})]);
        facts.tasks[0].since_ms = Some(NOW_MS - running_ms);
        facts.tasks[0].failed_run_ms = Some(failed_run_ms);
        usage(&mut facts, 0).quiet_ms = quiet_ms;

        assert_eq!(verdict(&facts).0, health, "failure {attempt} after {failed_run_ms} ms, {running_ms} ms ago");
    }
}

#[test]
fn monitor_warns_and_measures_in_every_state() {
    let backlog = BacklogView { age_ms: Some(70), retained_bytes: Some(9), ..BacklogView::default() };
    let warning = PluginReport { backlog: Some(backlog), ..report(ConditionSeverity::Warning, "slot is full", None) };
    let source = |task: Value| ConnectorFacts {
        connector_type: ConnectorType::Source,
        reports: vec![warning.clone()],
        ..connector("c", &[task])
    };
    assert_eq!(verdict(&source(json!({}))), (Health::AtRisk, "slot is full".into()));
    assert_eq!(problems(&source(json!({}))).len(), 1);

    let mut paused = ConnectorFacts { requested: Some(Health::Paused), ..source(json!({"state": "PAUSED"})) };
    usage(&mut paused, 0).lag_ms = None;
    let summary = assess(&paused, CRITERIA).summary;
    assert_eq!((summary.health, summary.lag_ms, summary.backlog), (Health::Paused, Some(70), Some(backlog)));
    assert_eq!(problems(&paused), [(Health::AtRisk, SuggestedAction::Resume, None)]);

    let healths = problems(&source(failed("broken"))).into_iter().map(|(health, ..)| health);
    assert_eq!(Vec::from_iter(healths), [Health::Failed, Health::AtRisk]);
}

#[test]
fn rejected_records_are_dead_letters_only_with_a_queue() {
    let mut facts = connector("c", &[json!({})]);
    let latest = LatestRejections { step: "connector".into(), last_ms: NOW_MS, rate: 4.0, ..Default::default() };
    *usage(&mut facts, 0) = TaskUsage { rejections: Some(Box::new(latest)), ..TaskUsage::default() };

    for (has_queue, health) in [(false, Health::DroppingRecords), (true, Health::DeadLetters)] {
        facts.has_queue = has_queue;
        assert_eq!(verdict(&facts), (health, "the target rejects 100% of the records".into()));
    }
}

#[test]
fn old_change_is_suspected_if_the_first_record_after_it_fails() {
    let mut facts = connector("c", &[failed("failed in convert: the value of feed-0 at offset 2: Invalid JSON")]);
    let time_ms = NOW_MS - 3_600_000;
    facts.connector_type = ConnectorType::Sink;
    facts.change = Some(serde_json::from_value(json!({"version": 2, "user": "ann", "time_ms": time_ms})).unwrap());

    for (idle_since_ms, is_suspected) in [(Some(time_ms + 1000), true), (Some(NOW_MS - 2000), false), (None, false)] {
        usage(&mut facts, 0).idle_since_ms = idle_since_ms;
        let problems = crate::problems::group_problems(&[assess(&facts, CRITERIA)]);

        assert_eq!(problems[0].change.is_some(), is_suspected, "{idle_since_ms:?}");
    }
}

#[test]
fn bad_record_is_located_and_can_be_skipped() {
    let mut facts = connector("c", &[failed("failed in convert: the value of feed-0 at offset 2: Invalid JSON")]);
    facts.connector_type = ConnectorType::Sink;

    let health = describe_connector(&facts, &Default::default(), &[], CRITERIA);
    assert_eq!(Vec::from_iter(health.pipeline.iter().map(|step| step.failed)), [false, true, false]);

    let problem = health.problem.unwrap();
    let record = problem.record.unwrap();
    assert_eq!((problem.action, &*record.topic, record.offset), (SuggestedAction::SkipRecord, "feed", 2));
}

#[test]
fn connector_without_tasks_is_stalled_only_until_it_has_configured_them() {
    let facts = connector("c", &[]);
    assert_eq!(verdict(&facts), (Health::Healthy, "it has no tasks".into()));
    let starting = ConnectorFacts { awaits_tasks: true, ..facts };
    assert_eq!(verdict(&starting).0, Health::Stalled);
    assert_eq!(verdict(&ConnectorFacts { requested: Some(Health::Stopped), ..starting }).0, Health::Stopped);
}

#[test]
fn missing_measurement_is_a_gap() {
    let mut facts = connector("c", &[json!({}), json!({}), json!({"state": "PAUSED"})]);
    let figures = |facts: &ConnectorFacts| {
        let summary = assess(facts, CRITERIA).summary;
        (summary.rate, summary.lag_records)
    };
    assert_eq!(figures(&facts), (Some(98.0), Some(15)));
    facts.tasks[1].usage = None;
    assert_eq!(figures(&facts), (None, None));
}

#[test]
fn problems_are_grouped_by_root_cause() {
    let denied = |name: &str| {
        failed(&format!("failed in start: {name}-0 cannot connect\nCaused by: {name} has the wrong password"))
    };
    let all = [
        with_lag(connector("slow", &[json!({})]), 120_000),
        connector("fine", &[json!({})]),
        connector("disk", &[failed("failed in put: the disk is full")]),
        connector("taxes", &[denied("taxes"), denied("taxes"), json!({})]),
        connector("invoices", &[denied("invoices")]),
        with_lag(connector("slower", &[json!({})]), 840_000),
        connector("paused", &[json!({"state": "PAUSED"})]),
    ];
    let overview = summarize(all.iter().map(|facts| assess(facts, CRITERIA)).collect(), NOW_MS);
    let problems = overview.problems.iter().map(|it| (&*it.cause, it.connectors.join(" "), it.tasks, it.action));
    assert_eq!(
        problems.collect::<Vec<_>>(),
        [
            ("invoices has the wrong password", "invoices taxes".to_owned(), 3, SuggestedAction::EditConfig),
            ("the disk is full", "disk".to_owned(), 1, SuggestedAction::RestartFailed),
            ("2 connectors are up to 14 minutes behind", "slow slower".to_owned(), 2, SuggestedAction::ShowConnectors),
        ]
    );
    assert_eq!((overview.counts.total, overview.counts.failed, overview.counts.degraded()), (7, 3, 2));
}

#[test]
fn change_is_named_if_it_preceded_the_problem_by_up_to_five_minutes() {
    for (version, before_ms, is_named, action) in [
        (14, 4000, true, SuggestedAction::EditConfig),
        (14, 300_000, true, SuggestedAction::EditConfig),
        (14, 300_001, false, SuggestedAction::RestartFailed),
        (14, -60_000, false, SuggestedAction::RestartFailed),
        (1, 4000, true, SuggestedAction::EditConfig),
    ] {
        let change = LatestChange { version, user: "ci".into(), time_ms: NOW_MS - 1000 - before_ms, note: None };
        let facts = ConnectorFacts { change: Some(change), ..connector("c", &[failed("broken")]) };
        let problem = summarize(vec![assess(&facts, CRITERIA)], NOW_MS).problems.remove(0);
        assert_eq!((problem.change.is_some(), problem.action), (is_named, action), "{version} {before_ms}");
    }
}

#[test]
fn change_is_not_blamed_for_a_problem_that_was_seen_before_it() {
    let problems = |trace: &str| {
        let change = LatestChange { version: 2, user: "ci".into(), time_ms: NOW_MS - 2000, note: None };
        let facts = ConnectorFacts { change: Some(change), ..connector("c", &[failed(trace)]) };

        summarize(vec![assess(&facts, CRITERIA)], NOW_MS).problems
    };

    let mut seen = SeenProblems::default();
    let mut earlier = problems("broken");
    (earlier[0].since_ms, earlier[0].change) = (Some(5), None);
    seen.update(&mut earlier, NOW_MS - 3000);

    for (trace, is_new) in [("broken", false), ("another cause", true), ("broken", false)] {
        let mut later = problems(trace);
        seen.update(&mut later, NOW_MS);

        assert_eq!((later[0].change.is_some(), later[0].since_ms != Some(5)), (is_new, is_new), "{trace}");
    }
}

#[test]
fn change_is_blamed_for_an_outage_only_if_nothing_was_delivered_since() {
    let mut facts = connector("c", &[json!({})]);
    let mut outage = report(ConditionSeverity::Blocked, "the database is down", None);
    outage.conditions[0].remedy = Some("wait".into());

    let time_ms = outage.conditions[0].since_ms;
    facts.change = Some(LatestChange { version: 2, user: "ci".into(), time_ms, note: None });
    usage(&mut facts, 0).report = Some(Box::new(outage));

    for idle_since_ms in [Some(time_ms), None] {
        usage(&mut facts, 0).idle_since_ms = idle_since_ms;
        let problems = summarize(vec![assess(&facts, CRITERIA)], NOW_MS).problems;

        assert_eq!(problems[0].change.is_some(), idle_since_ms.is_some());
    }
}

#[test]
fn details_add_up_the_tasks() {
    let mut facts = connector("c", &[json!({}), json!({})]);
    facts.connector_type = ConnectorType::Sink;
    (facts.class, facts.topics) = ("a.JdbcSink".into(), vec!["orders".into()]);
    let latest = LatestRejections { step: "cast".into(), fingerprint: 1, since_ms: 7, last_ms: NOW_MS, rate: 2.0 };
    facts.tasks[1].usage.as_mut().unwrap().rejections = Some(Box::new(latest));
    let config = [("transforms", "cast, cast"), ("transforms.cast.type", "a.Cast"), ("value.converter", "a.Json")];
    let config = config.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let task = |offset: i64| {
        let cause = format!("bad number at position {offset}");
        let error = RejectionCause { step: "cast".into(), cause, records: 3, first_ms: offset, last_ms: offset };
        let steps = [(51.0, 0.0), (50.0, 1.0)].map(|(passed, rejected)| StepRates { passed, filtered: 0.0, rejected });
        TaskDetails {
            read_rate: 51.0,
            written_rate: 49.0,
            rejected_rate: 2.0,
            steps: steps.into(),
            errors: vec![error],
        }
    };
    let health = describe_connector(&facts, &config, &[task(5), task(9)], CRITERIA);
    assert_eq!(health.summary.reason.as_deref(), Some("cast rejects 2% of the records"));
    assert_eq!(health.problem.unwrap().since_ms, Some(7));
    assert_eq!(
        Vec::from_iter(health.pipeline.iter().map(|step| (&*step.name, step.rate.unwrap(), step.rejected_rate))),
        [
            ("orders", 102.0, None),
            ("Json", 102.0, Some(0.0)),
            ("cast", 100.0, Some(2.0)),
            ("JdbcSink", 98.0, Some(2.0))
        ]
    );
    assert_eq!(Vec::from_iter(health.errors.iter().map(|it| (it.records, it.first_ms, it.last_ms))), [(6, 5, 9)]);
}

#[test]
fn java_statuses_are_enough() {
    let trace = "a.ConnectException: Exiting\n\tat a.B.c(B.java:1)\nCaused by: a.SQLException: the table is missing";
    let status = json!({"name": "c", "type": "sink", "connector": {"state": "RUNNING", "worker_id": "a:1"}, "tasks": [
        {"id": 0, "state": "FAILED", "worker_id": "b:1", "trace": trace},
        {"id": 1, "state": "RUNNING", "worker_id": "b:1"},
    ]});
    let connectors = serde_json::from_value(json!({"c": {"status": status}})).unwrap();
    let overview = overview_from_statuses(&connectors, NOW_MS);
    assert_eq!((&*overview.problems[0].cause, overview.problems[0].since_ms), ("the table is missing", None));
    assert_eq!((overview.sink_rate, overview.connectors[0].rate), (None, None));
    assert_eq!(Vec::from_iter(overview.workers.iter().map(|it| (&*it.worker_id, it.tasks))), [("a:1", 0), ("b:1", 2)]);
    let health = health_from_status(&connectors["c"], NOW_MS).unwrap();
    assert_eq!(Vec::from_iter(health.tasks.iter().map(|task| task.health)), [Health::Failed, Health::Healthy]);
}

#[test]
fn cursor_selects_the_rows_that_changed() {
    let mut tracker = RowTracker::new(1);
    let mut poll = |all: &[ConnectorFacts], since: Option<&str>| {
        let mut overview = summarize(all.iter().map(|facts| assess(facts, CRITERIA)).collect(), NOW_MS);
        tracker.keep_changed_rows(&mut overview, since);
        let names: String = overview.connectors.iter().map(|row| &*row.name).collect();
        ((names, overview.incremental), overview.cursor)
    };
    let mut all = [connector("a", &[json!({})]), connector("b", &[json!({})])];
    let (rows, first) = poll(&all, None);
    assert_eq!(rows, ("ab".into(), false));
    assert_eq!(poll(&all, Some(&first)).0, (String::new(), true));
    all[1] = connector("b", &[failed("broken")]);
    let (_, second) = poll(&all, None);
    assert_eq!(poll(&all, Some(&first)).0, ("b".into(), true), "another client saw the change first");
    assert_eq!(poll(&all, Some(&second)).0, (String::new(), true));
    assert_eq!(poll(&all[..1], Some(&second)).0, ("a".into(), false), "a connector was deleted");
    assert_eq!(poll(&all, Some("from another worker")).0, ("ab".into(), false));
}
