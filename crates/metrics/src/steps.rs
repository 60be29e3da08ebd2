//! Counts the records that enter and leave each step of a task: its converters and each of its transformations.
//!
//! A record that passes a step costs nothing. Only the records that end at a step are counted there, and each finished
//! batch is counted as a whole. All other numbers follow from these at scrape time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use prometheus::proto::{LabelPair, MetricFamily, MetricType};

use super::samples::{family, integer_sample, label};
use super::{TaskKind, TaskMetrics, Tasks, task_labels};

/// A step that records go through between Kafka and the task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// The key, value and header converters together.
    Converter,
    /// A transformation, with its alias.
    Transformation(String),
}

/// The records that have reached a step since the task started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepCounts {
    pub step: Step,
    /// The sum of the other three numbers.
    pub records_in: u64,
    /// Records that the step passed on.
    pub records_out: u64,
    /// Records that a transformation dropped on purpose.
    pub filtered: u64,
    /// Records that failed in the step and were skipped.
    pub rejected: u64,
}

/// The records that ended at one step.
#[derive(Debug, Default)]
struct Exits {
    filtered: AtomicU64,
    rejected: AtomicU64,
}

/// The counters of a task's steps.
#[derive(Debug, Default)]
pub struct StepCounters {
    transformations: Box<[(String, Exits)]>,
    converter: Exits,
    /// The records of all finished batches, wherever they ended.
    finished: AtomicU64,
    /// The highest number of records that were reported to have passed all steps. Exits are counted before their batch,
    /// so the difference alone could decrease, which Prometheus would take for a reset.
    passed: AtomicU64,
}

impl StepCounters {
    /// Counts records that the transformation at this index dropped.
    pub fn count_filtered(&self, transformation: usize, records: u64) {
        if let Some((_, exits)) = self.transformations.get(transformation) {
            exits.filtered.fetch_add(records, Relaxed);
        }
    }

    /// Like [`StepCounters::count_filtered`], for records that are not part of any batch that is counted as finished.
    pub fn count_filtered_before_batch(&self, transformation: usize, records: u64) {
        self.count_filtered(transformation, records);
        self.finished.fetch_add(records, Relaxed);
    }

    fn counts(&self, kind: TaskKind) -> Vec<StepCounts> {
        let finished = self.finished.load(Relaxed);
        let load = |step, Exits { filtered, rejected }: &Exits| {
            let (filtered, rejected) = (filtered.load(Relaxed), rejected.load(Relaxed));
            StepCounts { step, records_in: 0, records_out: 0, filtered, rejected }
        };
        let transformations = self.transformations.iter();
        let mut steps: Vec<_> =
            transformations.map(|(alias, exits)| load(Step::Transformation(alias.clone()), exits)).collect();
        steps.insert(if kind == TaskKind::Sink { 0 } else { steps.len() }, load(Step::Converter, &self.converter));
        let passed = finished.saturating_sub(steps.iter().map(|step| step.filtered + step.rejected).sum());
        let mut records = self.passed.fetch_max(passed, Relaxed).max(passed);
        for step in steps.iter_mut().rev() {
            step.records_out = records;
            records += step.filtered + step.rejected;
            step.records_in = records;
        }
        steps
    }
}

impl TaskMetrics {
    /// Starts counting steps, given the aliases of the task's transformations in order. Later calls are ignored.
    pub fn set_transformations(&self, aliases: Vec<String>) {
        let transformations = aliases.into_iter().map(|alias| (alias, Exits::default())).collect();
        _ = self.steps.set(Arc::new(StepCounters { transformations, ..StepCounters::default() }));
    }

    /// Returns the counters for the code that applies the transformations.
    pub fn step_counters(&self) -> Option<Arc<StepCounters>> {
        self.steps.get().cloned()
    }

    /// Counts a record that is skipped after it failed in the transformation at this index, or else in a converter.
    pub fn count_rejected(&self, transformation: Option<usize>) {
        let Some(steps) = self.steps.get() else { return };
        let exits = transformation.and_then(|index| steps.transformations.get(index));
        exits.map_or(&steps.converter, |(_, exits)| exits).rejected.fetch_add(1, Relaxed);
    }

    /// Counts a batch that has gone through the steps, including its filtered and rejected records.
    pub fn count_finished(&self, records: u64) {
        if let Some(steps) = self.steps.get() {
            steps.finished.fetch_add(records, Relaxed);
        }
    }

    /// Returns the counts of each step, in the order in which records pass them.
    pub fn steps(&self) -> Vec<StepCounts> {
        self.steps.get().map(|steps| steps.counts(self.kind)).unwrap_or_default()
    }
}

/// Builds the series of the tasks that have transformations. For the others, they would repeat the task's own counters.
pub(super) fn families(tasks: &Tasks) -> Vec<MetricFamily> {
    let mut steps: Vec<(Vec<LabelPair>, StepCounts)> = Vec::new();
    for (key, task) in tasks {
        if task.steps.get().is_none_or(|steps| steps.transformations.is_empty()) {
            continue;
        }
        for (position, counts) in task.steps().into_iter().enumerate() {
            let name = match &counts.step {
                Step::Converter => "converter".to_owned(),
                Step::Transformation(alias) => format!("transforms.{alias}"),
            };
            let labels = vec![label("position", &(position + 1).to_string()), label("step", &name)];
            steps.push(([task_labels(key), labels].concat(), counts));
        }
    }
    let counter = |name, help, value: fn(&StepCounts) -> u64| {
        let samples =
            steps.iter().map(|(labels, counts)| integer_sample(MetricType::COUNTER, labels.clone(), value(counts)));
        family(name, help, MetricType::COUNTER, samples.collect())
    };
    vec![
        counter("kafka_connect_task_step_records_in_total", "Records that reached the step.", |step| step.records_in),
        counter(
            "kafka_connect_task_step_records_out_total",
            "Records that the step passed on. The others were filtered out, or skipped after an error.",
            |step| step.records_out,
        ),
    ]
}

#[cfg(test)]
mod tests {
    use crate::Metrics;

    use super::*;

    fn ins_and_outs(task: &TaskMetrics) -> Vec<(u64, u64)> {
        task.steps().iter().map(|step| (step.records_in, step.records_out)).collect()
    }

    #[test]
    fn converter_comes_first_in_a_sink_and_last_in_a_source() {
        let metrics = Metrics::new();
        for (kind, expected) in
            [(TaskKind::Sink, [(100, 99), (99, 69), (69, 68)]), (TaskKind::Source, [(100, 70), (70, 69), (69, 68)])]
        {
            let task = metrics.register_task("c", 0, kind);
            task.set_transformations(vec!["drop".into(), "cast".into()]);
            task.step_counters().unwrap().count_filtered(0, 30);
            task.count_rejected(Some(1));
            task.count_rejected(None);
            task.count_finished(100);
            assert_eq!(ins_and_outs(&task), expected);
        }
    }

    #[test]
    fn counts_do_not_decrease_while_a_batch_is_in_progress() {
        let metrics = Metrics::new();
        let task = metrics.register_task("c", 0, TaskKind::Source);
        task.set_transformations(vec!["drop".into()]);
        task.count_finished(10);
        assert_eq!(ins_and_outs(&task), [(10, 10), (10, 10)]);
        task.step_counters().unwrap().count_filtered(0, 4);
        assert_eq!(ins_and_outs(&task), [(14, 10), (10, 10)]);
        task.count_finished(5);
        assert_eq!(ins_and_outs(&task), [(15, 11), (11, 11)]);
        let line = r#"kafka_connect_task_step_records_in_total{connector="c",task="0",position="1",step="transforms.drop"} 15"#;
        assert!(metrics.render().unwrap().contains(line));
    }
}
