//! Tests the order of the steps of a cut-over, and the output, on a flow with scripted responses.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use clap::Parser;
use connect_rest_model::{CheckpointView, GroupMigration, GroupOffset, PartitionComparison, TopicMigration};

use super::*;

#[derive(Parser)]
enum Program {
    Status(Arguments),
    Cutover(CutOverArguments),
}

#[derive(Default)]
struct Script {
    /// The problems of each attempt. Later attempts have none.
    problems: VecDeque<MigrationProblem>,
    may_skip_records: bool,
    missing_records: u64,
    calls: Vec<&'static str>,
}

#[derive(Clone)]
struct ScriptedFlow(Rc<RefCell<Script>>);

impl MirrorFlow for ScriptedFlow {
    fn status(&mut self, _groups: &[String]) -> Result<MigrationStatus> {
        let offset = GroupOffset {
            topic: "orders".into(),
            source_offset: Some(70),
            target_offset: Some(52),
            checkpoint: Some(CheckpointView { source_offset: 60, target_offset: 42, time_ms: 10_000 }),
            ..GroupOffset::default()
        };
        let topic = TopicMigration {
            topic: "orders".into(),
            remote_topic: "A.orders".into(),
            partitions: 1,
            state: "complete".into(),
            uncopied: Some(0),
            mirror_state: None,
        };

        Ok(MigrationStatus {
            time_ms: 55_000,
            topics: vec![topic],
            groups: vec![GroupMigration {
                group: "shop".into(),
                state: "ready".into(),
                may_repeat: 0,
                offsets: vec![offset],
            }],
            problems: self.0.borrow_mut().problems.pop_front().into_iter().collect(),
            ..MigrationStatus::default()
        })
    }

    fn cut_over(&mut self, request: &CutOverRequest, is_dry_run: bool) -> Result<CutOverResponse> {
        self.0.borrow_mut().calls.push(if is_dry_run { "check" } else { "cut over" });

        let mut status = self.status(&request.groups)?;
        if self.0.borrow().may_skip_records && !request.allow_skipped_records {
            status.problems.push(MigrationProblem { kind: MigrationProblem::UNCOMPARED.into(), ..Default::default() });
        }

        let safe = status.problems.is_empty();
        Ok(CutOverResponse {
            safe,
            changed_groups: Vec::from_iter((safe && !is_dry_run).then(|| "shop".into())),
            status,
        })
    }

    fn compare(&mut self, request: &ComparisonRequest) -> Result<ComparisonProgress> {
        let mut script = self.0.borrow_mut();
        let is_second_step = script.calls.last() == Some(&"compare");
        script.calls.push("compare");

        let topic = request.topic.clone();
        let result = PartitionComparison { topic, missing: script.missing_records, ..PartitionComparison::default() };
        Ok(ComparisonProgress { pass: 1, percent: 50, result: is_second_step.then_some(result) })
    }

    fn refresh_topics(&mut self) -> Result<()> {
        self.0.borrow_mut().calls.push("refresh");
        Ok(())
    }
}

fn with_problems(kinds: &[&str]) -> Script {
    let problem = |kind: &&str| MigrationProblem {
        kind: (*kind).to_owned(),
        temporary: *kind != "lost",
        topic: Some("orders".into()),
        group: None,
        message: format!("it is {kind}"),
    };

    Script { problems: kinds.iter().map(problem).collect(), ..Script::default() }
}

/// Returns whether the command succeeds, its calls, and its output with single spaces.
fn run(line: &str, script: Script) -> (bool, String, String) {
    let flow = ScriptedFlow(Rc::new(RefCell::new(script)));
    let open = |_: &Path, _: Option<&str>| -> Result<Box<dyn MirrorFlow>> { Ok(Box::new(flow.clone())) };
    let console = Console::captured();

    let result = match Program::parse_from(format!("connect-node {line} --file mm2.properties").split(' ')) {
        Program::Status(arguments) => run_status(&arguments, &open, &console),
        Program::Cutover(arguments) => run_cut_over(&arguments, &open, &console),
    };
    assert!(result.as_ref().err().is_none_or(|error| error.is::<ProblemsFound>()), "{result:?}");

    let calls = flow.0.borrow().calls.join(", ");
    (result.is_ok(), calls, console.take_output().split_whitespace().collect::<Vec<_>>().join(" "))
}

#[test]
fn status_shows_offsets_and_fails_only_for_faults() {
    let (is_ok, _, output) = run("status", with_problems(&["active"]));
    assert!(is_ok && output.contains("orders A.orders 1 0 complete"), "{output}");
    assert!(output.ends_with("shop orders-0 70 52 - 42 45s ready"), "{output}");

    for kind in ["lost", "unavailable"] {
        let (is_ok, _, output) = run("status", with_problems(&[kind]));
        assert!(!is_ok && output.ends_with(&format!("problem: it is {kind}")), "{output}");
    }
}

#[test]
fn attempts_are_repeated_only_while_that_may_help() {
    let new_topic = ["undiscovered"; 3];
    for (line, problems, succeeds, expected) in [
        ("cutover", &["active"][..], false, "cut over"),
        ("cutover --wait", &["active", "copying"], true, "cut over, cut over, cut over"),
        ("cutover --wait 1h", &["active", "lost"], false, "cut over, cut over"),
        ("cutover", &new_topic, false, "cut over, refresh, cut over"),
        ("cutover --wait", &new_topic, true, "cut over, refresh, cut over, cut over, cut over"),
        ("cutover --dry-run", &new_topic, false, "check"),
    ] {
        let (is_ok, calls, output) = run(line, with_problems(problems));

        assert_eq!((is_ok, &*calls), (succeeds, expected), "{line}");
        assert_eq!(output.contains("shop 1 70 52 0 moved"), succeeds, "{output}");
        assert_eq!(output.ends_with("No offsets were committed."), !succeeds, "{output}");
    }
}

#[test]
fn offsets_are_committed_only_after_a_clean_comparison() {
    let (is_ok, calls, _) = run("cutover --compare", Script::default());
    assert_eq!((is_ok, &*calls), (true, "check, compare, compare, cut over"));

    let (is_ok, calls, output) = run("cutover --compare --json", Script { missing_records: 2, ..Script::default() });
    assert_eq!((is_ok, &*calls), (false, "check, compare, compare"));

    let report: serde_json::Value = serde_json::from_str(&output).unwrap();
    assert_eq!(report["safe"], false);
    assert_eq!(report["comparison"][0]["missing"], 2);
    assert_eq!(report["status"]["problems"][0]["kind"], "different");
}

#[test]
fn records_are_compared_if_the_connector_may_have_skipped_some() {
    for (line, missing_records, problems, succeeds, expected) in [
        ("cutover", 1, &[][..], false, "cut over, check, compare, compare"),
        ("cutover", 0, &[], true, "cut over, check, compare, compare, cut over"),
        ("cutover --dry-run", 1, &[], false, "check, check, compare, compare"),
        ("cutover", 0, &["active", "active"], false, "cut over, check"),
        ("cutover --allow-skipped-records", 1, &[], true, "cut over"),
    ] {
        let (is_ok, calls, _) =
            run(line, Script { may_skip_records: true, missing_records, ..with_problems(problems) });

        assert_eq!((is_ok, &*calls), (succeeds, expected), "{line}");
    }
}
