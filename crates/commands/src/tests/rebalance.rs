//! Tests `rebalance`, `drain` and `workers` against a mock worker.

use serde_json::{Value, json};

use super::worker::MockWorker;

const MOVES: &str = "POST /cluster/moves";

/// Returns a worker that plans to move task 0 of `orders` to `b:1`, and reports it on `holder`.
fn worker_with_plan(holder: &str) -> MockWorker {
    let load = |id: &str, now: f64| json!({"worker_id": id, "cpu_cores": now, "planned_cpu_cores": 0.6});
    let planned = json!({"connector": "orders", "task": 0, "from": "a:1", "to": "b:1", "cpu_cores": 0.6});
    let plan = json!({"moves": [planned], "workers": [load("a:1", 1.2), load("b:1", 0.0)], "warnings": []});

    let orders = json!({"name": "orders", "pool": 0, "worker_id": "a:1", "tasks": [{"task": 0, "worker_id": holder}]});
    let placement = json!({"workers": [], "drains": ["old"], "pools": [["b:1"]], "connectors": [orders]});

    let worker = MockWorker::start().with_sink("orders");
    worker.state.lock().responses = [
        ("GET /cluster/rebalance", plan),
        ("GET /cluster/placement", placement),
        (MOVES, json!({"changed": 1, "pins": 1})),
    ]
    .into();
    worker
}

#[test]
fn nothing_moves_without_confirmation() {
    let worker = worker_with_plan("a:1");
    let plan = "WORKER  CPU OF TASKS  AFTER\n\
                a:1             120%    60%\n\
                b:1               0%    60%\n\n\
                CONNECTOR  TASK  CPU  FROM  TO\n\
                orders        0  60%  a:1   b:1\n";

    assert_eq!(worker.run("rebalance --dry-run --yes").expect(0, &[]).stdout, plan);
    worker.run("rebalance").expect(2, &[plan, "Move 1 task?", "--yes"]);
    worker.run("rebalance --json").expect(2, &[plan]);
    assert_eq!(worker.run("rebalance --dry-run --json").expect(0, &[]).json()["applied"], false);

    assert!(worker.requests(MOVES).is_empty());
}

#[test]
fn the_plan_that_was_shown_is_submitted_and_unfinished_moves_are_reported() {
    let worker = worker_with_plan("a:1");
    worker.run("rebalance --yes --wait 1ms").expect(3, &["Moved 0 of 1 task so far", "orders task 0 to b:1"]);

    let bodies: Vec<Value> = worker.requests(MOVES).into_iter().map(|request| request.body).collect();
    assert_eq!(bodies, [json!({"moves": [{"connector": "orders", "task": 0, "to": "b:1"}]})]);
    assert_eq!(worker.requests("GET /cluster/rebalance").len(), 1);

    let report = worker_with_plan("b:1").run("rebalance --yes --json --wait 0").expect(0, &[]).json();
    assert_eq!((&report["applied"], &report["pending"]), (&json!(true), &json!([])));
}

#[test]
fn connector_that_fails_on_its_new_worker_is_a_problem_unless_it_had_failed_before() {
    let run_with_failure_after = |request| {
        let worker = worker_with_plan("b:1");
        worker.state.lock().fails_after = Some(request);
        worker.run("rebalance --yes --wait 1ms")
    };

    run_with_failure_after(MOVES).expect(3, &["Moved 1 task.", "FAILED  orders"]);
    run_with_failure_after("GET").expect(0, &["Moved 1 task."]);
}

#[test]
fn an_earlier_release_lists_its_workers_but_cannot_move_tasks() {
    let worker = MockWorker::start().with_sink("orders");
    worker.state.lock().responses.insert("GET /", json!({"version": "0.2.0", "commit": "", "kafka_cluster_id": ""}));

    worker.run("workers").expect(0, &["a:1"]);
    for command in ["rebalance", "drain a:1", "undrain a:1"] {
        worker.run(command).expect(1, &["needs a later release"]);
    }
}

#[test]
fn drained_worker_that_is_not_running_is_listed_and_can_be_drained_again() {
    let worker = worker_with_plan("a:1");

    worker.run("workers").expect(0, &["old is drained and not running"]);
    worker.run("drain old").expect(0, &["Drained old."]);
    worker.run("drain typo").expect(1, &["no running worker has the name or address typo"]);
}
