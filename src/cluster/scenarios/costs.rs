//! Tests that the control plane's cost of handling an event does not grow with the number of units.

use super::*;

/// Returns the number of reconciliations for `count` units in four phases: starting them, idling, removing one, and
/// stopping the rest.
fn reconciliations_per_phase(count: usize) -> [usize; 4] {
    let mut worker = Scenario::joined();
    let names: Vec<String> = (0..count).map(|number| format!("connector-{number}")).collect();
    let mut previous_total = 0;
    let mut end_phase = |worker: &Scenario| {
        worker.plane.reconciliations - std::mem::replace(&mut previous_total, worker.plane.reconciliations)
    };
    // Each unit is added by a separate config record.
    for (number, name) in names.iter().enumerate() {
        worker.wanted.push(unit(name, NO_SET));
        worker.fold();
        worker.wait(10);
        worker.ack(&format!("claim {name} #{}", number + 1));
        assert_eq!(worker.read(name, held(INCARNATION, number as u64 + 1)), [format!("start {name} #{}", number + 1)]);
    }
    let start = end_phase(&worker);
    for _ in 0..20 {
        assert_eq!(worker.wait(1000), NO_ACTIONS);
    }
    let idle = end_phase(&worker);
    worker.wanted.remove(0);
    assert_eq!(worker.fold(), [format!("stop {} #1", names[0])]);
    worker.report_stopped(&names[0], 1);
    let remove_one = end_phase(&worker);
    worker.step(Event::Shutdown { deadline: Millis(worker.now + 60_000) });
    for (number, name) in names.iter().enumerate().skip(1) {
        let claim = number as u64 + 1;
        worker.report_stopped(name, claim);
        worker.ack(&format!("release {name} #{claim} at {}", worker.config - 1));
        worker.read(name, released(INCARNATION, claim));
    }
    [start, idle, remove_one, end_phase(&worker)]
}

/// Counts reconciliations instead of measuring time.
#[test]
fn event_cost_is_independent_of_unit_count() {
    let [start, idle, remove_one, stop] = reconciliations_per_phase(500);
    assert!(start <= 10 * 500, "{start} reconciliations to start");
    assert!(idle <= 1, "{idle} reconciliations while idle; expected at most one, for the unit that started last");
    assert!(remove_one <= 10, "{remove_one} reconciliations for one unit");
    assert!(stop <= 10 * 500, "{stop} reconciliations to stop");
}

#[test]
fn starting_and_stopping_the_tasks_of_one_connector_takes_linear_time() {
    const COUNT: usize = 300;
    let mut worker = Scenario::joined();
    worker.wait(1200);
    let names: Vec<String> = (0..COUNT).map(|number| format!("task-c-{number:03}")).collect();
    worker.wanted = names.iter().map(|name| unit(name, 3)).collect();
    worker.config = 3;
    let before = worker.plane.reconciliations;
    worker.fold();
    for (name, claim) in names.iter().zip(1..) {
        worker.ack(&format!("claim {name} #{claim}"));
        assert_eq!(worker.read(name, record(INCARNATION, claim, HELD, 3, 3)), [format!("start {name} #{claim}")]);
    }
    worker.wanted.clear();
    assert_eq!(worker.fold().len(), COUNT);
    for (name, claim) in names.iter().zip(1..) {
        let actions = worker.report_stopped(name, claim);
        assert!(actions.iter().all(|action| action.starts_with(&format!("release {name} "))), "{actions:?}");
    }
    let reconciliations = worker.plane.reconciliations - before;
    assert!(reconciliations <= 20 * COUNT, "{reconciliations} reconciliations");
}
