//! Remembers the problems of connectors. A change restarts the tasks, so an older problem would seem to begin after it.

use std::collections::HashMap;

use connect_rest_model::Problem;

use crate::cause::grouping_key;
use crate::problems::CHANGE_WINDOW_MS;

#[derive(Default)]
pub struct SeenProblems {
    /// By connector and cause.
    problems: HashMap<(String, String), Seen>,
}

#[derive(Clone, Copy)]
struct Seen {
    since_ms: i64,
    last_ms: i64,
}

impl SeenProblems {
    /// Takes the present problems. One that was seen before its change keeps its start, and loses that change.
    pub fn update(&mut self, problems: &mut [Problem], now_ms: i64) {
        self.problems.retain(|_, seen| now_ms - seen.last_ms <= CHANGE_WINDOW_MS);

        for problem in problems {
            let key = |connector: &String| (connector.clone(), grouping_key(&problem.cause, &problem.connectors[0]));

            if let Some(preceding) = &problem.change
                && let Some(seen) = self.problems.get(&key(&preceding.connector))
                && seen.since_ms < preceding.change.time_ms
                && problem.since_ms != Some(seen.since_ms)
            {
                (problem.since_ms, problem.change) = (Some(seen.since_ms), None);
            }

            if let Some(since_ms) = problem.since_ms {
                self.problems.extend(problem.connectors.iter().map(|it| (key(it), Seen { since_ms, last_ms: now_ms })));
            }
        }
    }
}
