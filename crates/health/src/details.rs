//! Describes one connector in detail: its tasks, its pipeline and its errors by cause.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use connect_rest_model::{ConnectorHealth, ConnectorType, PipelineStep, RejectionCause};
use serde::{Deserialize, Serialize};

use crate::assess::{Criteria, assess, unit_health};
use crate::cause::grouping_key;
use crate::facts::ConnectorFacts;
use crate::problems::group_problems;
use crate::round_rate;
use crate::site::FailedStep;

/// The maximum number of causes that are listed for a connector.
const CAUSES_MAX: usize = 50;

/// The detailed measurements of one task. Workers exchange this type, so fields may only be added.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskDetails {
    pub read_rate: f64,
    pub written_rate: f64,
    pub rejected_rate: f64,
    /// The converter and the transformations, in the order in which a record passes through them.
    pub steps: Vec<StepRates>,
    pub errors: Vec<RejectionCause>,
}

/// The rates at which a step passes records on, drops them on purpose, and rejects them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct StepRates {
    pub passed: f64,
    pub filtered: f64,
    pub rejected: f64,
}

/// Describes a connector. `config` should include the worker's `value.converter` unless the connector has its own.
/// `details` holds the measurements of the tasks that have any.
pub fn describe_connector(
    facts: &ConnectorFacts,
    config: &BTreeMap<String, String>,
    details: &[TaskDetails],
    criteria: Criteria,
) -> ConnectorHealth {
    let assessment = assess(facts, criteria);
    let measured = assessment.summary.rate.map(|_| details);
    ConnectorHealth {
        time_ms: criteria.now_ms,
        problem: group_problems(std::slice::from_ref(&assessment)).into_iter().next(),
        summary: assessment.summary,
        connector: unit_health(&facts.instance, facts, criteria),
        tasks: facts.tasks.iter().map(|task| unit_health(task, facts, criteria)).collect(),
        pipeline: pipeline(facts, config, measured),
        errors: merge_causes(&facts.name, details),
        rejected_rate: total(measured, |task| task.rejected_rate),
        missing: Vec::new(),
    }
}

fn total(tasks: Option<&[TaskDetails]>, rate: impl Fn(&TaskDetails) -> f64) -> Option<f64> {
    Some(round_rate(tasks?.iter().map(rate).sum()))
}

fn pipeline(
    facts: &ConnectorFacts,
    config: &BTreeMap<String, String>,
    tasks: Option<&[TaskDetails]>,
) -> Vec<PipelineStep> {
    let step = |kind: &str, name: &str, class: Option<&String>| PipelineStep {
        kind: kind.to_owned(),
        name: name.to_owned(),
        class: class.cloned(),
        rate: None,
        filtered_rate: None,
        rejected_rate: None,
        failed: false,
    };
    let aliases = config.get("transforms").into_iter().flat_map(|list| list.split(',')).map(str::trim);
    let mut chain: Vec<PipelineStep> = Vec::new();
    for alias in aliases {
        if !alias.is_empty() && chain.iter().all(|earlier| earlier.name != alias) {
            chain.push(step("transformation", alias, config.get(&format!("transforms.{alias}.type"))));
        }
    }
    let is_sink = facts.connector_type == ConnectorType::Sink;
    let class = config.get("value.converter");
    let converter = step("converter", class.map_or("converter", |class| simple_name(class)), class);
    chain.insert(if is_sink { 0 } else { chain.len() }, converter);
    let length = chain.len();
    for (index, step) in chain.iter_mut().enumerate() {
        // Right after a change, a task may still run the former chain.
        let rates =
            |task: &TaskDetails| if task.steps.len() == length { task.steps[index] } else { Default::default() };
        step.rate = total(tasks, |task| rates(task).passed);
        step.filtered_rate = total(tasks, |task| rates(task).filtered);
        step.rejected_rate = total(tasks, |task| rates(task).rejected);
    }
    let topics = step("topics", &facts.topics.join(", "), None);
    let connector = step("connector", simple_name(&facts.class), Some(&facts.class));
    let (mut first, mut last) = if is_sink { (topics, connector) } else { (connector, topics) };
    first.rate = total(tasks, |task| task.read_rate);
    last.rate = total(tasks, |task| task.written_rate);
    let rejected_in_chain = |task: &TaskDetails| task.steps.iter().map(|step| step.rejected).sum::<f64>();
    last.rejected_rate = total(tasks, |task| (task.rejected_rate - rejected_in_chain(task)).max(0.0));

    let mut steps: Vec<PipelineStep> = std::iter::once(first).chain(chain).chain([last]).collect();
    let failed_units = || facts.units().filter(|unit| unit.state() == "FAILED");

    for step in &mut steps {
        let mut failures = failed_units().filter_map(|unit| unit.failure.as_deref());
        step.failed = failures.any(|failure| is_step(&FailedStep::of(&failure.view), step));
    }

    steps
}

fn is_step(failed: &FailedStep, step: &PipelineStep) -> bool {
    match failed {
        FailedStep::Converter(_) => step.kind == "converter",
        FailedStep::Transformation(alias) => step.kind == "transformation" && step.name == *alias,
        FailedStep::Put | FailedStep::Connector => step.kind == "connector",
        FailedStep::Kafka => step.kind == "topics",
        FailedStep::Configuration | FailedStep::Unknown => false,
    }
}

fn simple_name(class: &str) -> &str {
    class.rsplit('.').next().unwrap_or(class)
}

fn merge_causes(connector: &str, tasks: &[TaskDetails]) -> Vec<RejectionCause> {
    let mut merged: BTreeMap<(&str, String), RejectionCause> = BTreeMap::new();
    for error in tasks.iter().flat_map(|task| &task.errors) {
        let add = |known: &mut RejectionCause| {
            known.records = known.records.saturating_add(error.records);
            (known.first_ms, known.last_ms) = (known.first_ms.min(error.first_ms), known.last_ms.max(error.last_ms));
        };
        let key = (&*error.step, grouping_key(&error.cause, connector));
        merged.entry(key).and_modify(add).or_insert_with(|| error.clone());
    }
    let mut causes: Vec<RejectionCause> = merged.into_values().collect();
    causes.sort_by_key(|cause| Reverse(cause.last_ms));
    causes.truncate(CAUSES_MAX);
    causes
}
