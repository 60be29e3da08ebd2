//! Summarizes many connectors, and finds the rows that a polling client does not have yet.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use connect_rest_model::{ConnectorSummary, ConnectorType, Overview};

use crate::assess::Assessment;
use crate::problems::group_problems;
use crate::round_rate;

/// Returns an overview with the connectors' rows, counts, total rates and problems. The caller adds what it knows about
/// the workers.
pub fn summarize(assessments: Vec<Assessment>, now_ms: i64) -> Overview {
    let mut overview = Overview { time_ms: now_ms, problems: group_problems(&assessments), ..Overview::default() };
    overview.connectors = assessments.into_iter().map(|assessment| assessment.summary).collect();
    overview.connectors.iter().for_each(|row| overview.counts.add(row.health));
    let total = |connector_type| {
        let rows = overview.connectors.iter().filter(|row| row.connector_type == connector_type);
        Some(round_rate(rows.filter_map(|row| row.rate).sum()))
    };
    (overview.source_rate, overview.sink_rate) = (total(ConnectorType::Source), total(ConnectorType::Sink));
    overview
}

/// Remembers in which of a worker's responses each row last changed.
///
/// A cursor holds a hash of this tracker's id and the names of the rows, and the number of the response. So a client
/// gets all rows if it asks another worker, if a connector was created or deleted, or if its rights have changed.
pub struct RowTracker {
    id: u64,
    responses: u64,
    rows: HashMap<String, (u64, ConnectorSummary)>,
}

impl RowTracker {
    /// `id` must be random.
    pub fn new(id: u64) -> Self {
        RowTracker { id, responses: 0, rows: HashMap::new() }
    }

    /// Sets the overview's cursor, and removes the rows that have not changed since the cursor `since`.
    pub fn keep_changed_rows(&mut self, overview: &mut Overview, since: Option<&str>) {
        let mut hasher = DefaultHasher::new();
        self.id.hash(&mut hasher);
        overview.connectors.iter().for_each(|row| row.name.hash(&mut hasher));
        let prefix = format!("{:x}-", hasher.finish());
        let seen = since.and_then(|since| since.strip_prefix(&prefix)?.parse::<u64>().ok());
        let seen = seen.filter(|seen| *seen <= self.responses);
        self.responses += 1;
        overview.connectors.retain(|row| match self.rows.get(&row.name) {
            Some((changed_in, known)) if known == row => Some(*changed_in) > seen,
            _ => {
                self.rows.insert(row.name.clone(), (self.responses, row.clone()));
                true
            }
        });
        (overview.cursor, overview.incremental) = (format!("{prefix}{}", self.responses), seen.is_some());
    }

    /// Forgets the rows of deleted connectors.
    pub fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.rows.retain(|name, _| exists(name));
    }
}
