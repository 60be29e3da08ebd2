//! Lists the expected outcome of each fault in each plugin callback. The list drives both the tests and the table in
//! docs/internals/callbacks.md.

use std::collections::BTreeMap;

use super::subject::Component;
use crate::support::faulty::FaultKind;

/// How the worker handles a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpectedOutcome {
    /// The task is FAILED with a trace that names this phase. Its connector keeps running.
    TaskFails(&'static str),
    /// The connector is FAILED with a trace that names this phase. Its tasks keep running.
    ConnectorFails(&'static str),
    /// The REST request fails with 500 and nothing is written.
    RequestFails,
    /// The call is retried, with the same records if it takes any.
    CallRetried,
    /// The error is logged and the task continues normally.
    TaskContinues,
    /// The error is logged, nothing is committed, and the records since the last commit are redelivered.
    RecordsRedelivered,
    /// The error is logged and the commit is retried at the next commit interval.
    CommitRetried,
    /// The error is logged and the unit stops as planned.
    StopCompletes,
    /// The callback is abandoned when the shutdown timeout expires, and the unit stops as planned.
    Abandoned,
    /// The worker waits for the callback and nothing fails.
    WorkerWaits,
}

use ExpectedOutcome::*;

impl ExpectedOutcome {
    fn text(self) -> String {
        match self {
            TaskFails(phase) => format!("task FAILED in `{phase}`"),
            ConnectorFails(phase) => format!("connector FAILED in `{phase}`"),
            RequestFails => "request fails with 500".to_owned(),
            CallRetried => "logged, call retried".to_owned(),
            TaskContinues => "logged, task continues".to_owned(),
            RecordsRedelivered => "logged, records redelivered".to_owned(),
            CommitRetried => "logged, commit retried".to_owned(),
            StopCompletes => "logged, stop completes".to_owned(),
            Abandoned => "abandoned, stop completes".to_owned(),
            WorkerWaits => "worker waits".to_owned(),
        }
    }

    /// Returns whether the worker logs the connector name and the error.
    pub fn is_logged(self) -> bool {
        self.text().starts_with("logged")
    }
}

/// One combination of callback and fault: either the expected outcome, or the reason why the combination cannot occur.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cell {
    Expected(ExpectedOutcome),
    NotApplicable(&'static str),
}

use Cell::{Expected, NotApplicable};

/// One cell for each entry of [`FaultKind::ALL`], in the same order: panic, retriable error, fatal error, data error,
/// block, slow and spin.
pub type Cells = [Cell; FaultKind::ALL.len()];

/// The situation in which the callback is called, for callbacks whose outcome depends on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallContext {
    Any,
    /// The connector is restarted while its tasks are running.
    Restart,
    /// Some partitions were deleted and the task continues with the rest.
    PartitionsDeleted,
}

impl CallContext {
    fn text(self) -> &'static str {
        match self {
            CallContext::Any => "",
            CallContext::Restart => " during a restart",
            CallContext::PartitionsDeleted => " for deleted partitions",
        }
    }
}

pub struct Row {
    pub component: Component,
    pub callback: &'static str,
    pub context: CallContext,
    pub cells: Cells,
}

impl Row {
    pub fn cell(&self, kind: FaultKind) -> Cell {
        self.cells[kind as usize]
    }
}

/// Returns cells with the same outcome for every fault, except that the worker waits for a slow call.
const fn always(outcome: ExpectedOutcome) -> Cells {
    let cell = Expected(outcome);
    [cell, cell, cell, cell, cell, Expected(WorkerWaits), cell]
}

const fn task_fails(phase: &'static str) -> Cells {
    always(TaskFails(phase))
}

/// Like [`task_fails`], but with a different outcome for errors that the callback returns.
const fn task_fails_except_on_error(phase: &'static str, errors: ExpectedOutcome) -> Cells {
    let [panic, _, _, _, block, slow, spin] = task_fails(phase);
    let error = Expected(errors);
    [panic, error, error, error, block, slow, spin]
}

/// Like [`task_fails`], but a retriable error causes a retry.
const fn task_fails_unless_retriable(phase: &'static str) -> Cells {
    let [panic, _, fatal, data, block, slow, spin] = task_fails(phase);
    [panic, Expected(CallRetried), fatal, data, block, slow, spin]
}

/// Cells for callbacks that run while a unit is stopping.
const ON_STOP: Cells = {
    let (stops, abandoned) = (Expected(StopCompletes), Expected(Abandoned));
    [stops, stops, stops, stops, abandoned, Expected(WorkerWaits), abandoned]
};

/// Returns cells for a callback that runs during a REST request and cannot return an error.
const fn request_fails(no_error_reason: &'static str) -> Cells {
    let (fails, not_applicable) = (Expected(RequestFails), NotApplicable(no_error_reason));
    [fails, not_applicable, not_applicable, not_applicable, fails, Expected(WorkerWaits), fails]
}

const NO_PLUGIN: &str = "No plugin code runs in this step. For crashes in the worker itself, see [Actor \
     crashes](test-matrices.md#actor-crashes).";

const SOURCE_OFFSETS: Cells = {
    let retried = Expected(CommitRetried);
    [NotApplicable(NO_PLUGIN), retried, retried, retried, retried, Expected(WorkerWaits), NotApplicable(NO_PLUGIN)]
};

const SINK_OFFSETS: Cells = {
    let [panic, retriable, fatal, _, block, slow, spin] = SOURCE_OFFSETS;
    let not_applicable = NotApplicable("Sink offsets are plain numbers, so they can always be serialized.");
    [panic, retriable, fatal, not_applicable, block, slow, spin]
};

const fn row(component: Component, callback: &'static str, cells: Cells) -> Row {
    Row { component, callback, context: CallContext::Any, cells }
}

const fn in_context(context: CallContext, row: Row) -> Row {
    Row { context, ..row }
}

pub const TABLE: &[Row] = &[
    row(
        Component::Connector,
        "config",
        request_fails("`config` returns setting definitions and cannot return an error."),
    ),
    row(
        Component::Connector,
        "validate",
        request_fails("`validate` reports problems in its result and cannot return an error."),
    ),
    row(Component::Connector, "start", always(ConnectorFails("start"))),
    row(Component::Connector, "task_configs", always(ConnectorFails("task configs"))),
    in_context(CallContext::Restart, row(Component::Connector, "start", always(ConnectorFails("start")))),
    in_context(CallContext::Restart, row(Component::Connector, "task_configs", always(ConnectorFails("task configs")))),
    row(Component::Connector, "stop", ON_STOP),
    row(Component::SourceTask, "initialize", task_fails("initialize")),
    row(Component::SourceTask, "start", task_fails("start")),
    row(Component::SourceTask, "poll", task_fails_unless_retriable("poll")),
    row(Component::SourceTask, "commit_record", task_fails_except_on_error("commit", TaskContinues)),
    row(Component::SourceTask, "commit", task_fails_except_on_error("commit", TaskContinues)),
    row(Component::SourceTask, "stop", ON_STOP),
    row(Component::SinkTask, "initialize", task_fails("initialize")),
    row(Component::SinkTask, "start", task_fails("start")),
    row(Component::SinkTask, "open", task_fails("open")),
    row(Component::SinkTask, "put", task_fails_unless_retriable("put")),
    row(Component::SinkTask, "pre_commit", task_fails_except_on_error("flush", RecordsRedelivered)),
    row(Component::SinkTask, "flush", task_fails_except_on_error("flush", RecordsRedelivered)),
    in_context(CallContext::PartitionsDeleted, row(Component::SinkTask, "close", task_fails("close"))),
    row(Component::SinkTask, "close", ON_STOP),
    row(Component::SinkTask, "stop", ON_STOP),
    row(Component::SourceTransformation, "configure", task_fails("configure")),
    row(Component::SourceTransformation, "apply", task_fails("transform")),
    row(Component::SinkTransformation, "configure", task_fails("configure")),
    row(Component::SinkTransformation, "apply", task_fails("transform")),
    row(Component::SourcePredicate, "configure", task_fails("configure")),
    row(Component::SourcePredicate, "test", task_fails("transform")),
    row(Component::SinkPredicate, "configure", task_fails("configure")),
    row(Component::SinkPredicate, "test", task_fails("transform")),
    row(Component::SourceKeyConverter, "configure", task_fails("configure")),
    row(Component::SourceKeyConverter, "from_connect_data", task_fails("convert")),
    row(Component::SinkKeyConverter, "configure", task_fails("configure")),
    row(Component::SinkKeyConverter, "to_connect_data", task_fails("convert")),
    row(Component::SourceValueConverter, "configure", task_fails("configure")),
    row(Component::SourceValueConverter, "from_connect_data", task_fails("convert")),
    row(Component::SinkValueConverter, "configure", task_fails("configure")),
    row(Component::SinkValueConverter, "to_connect_data", task_fails("convert")),
    row(Component::SourceHeaderConverter, "configure", task_fails("configure")),
    row(Component::SourceHeaderConverter, "from_connect_header", task_fails("convert")),
    row(Component::SinkHeaderConverter, "configure", task_fails("configure")),
    row(Component::SinkHeaderConverter, "to_connect_header", task_fails("convert")),
    row(Component::SourceOffsets, "write", SOURCE_OFFSETS),
    row(Component::SinkOffsets, "commit", SINK_OFFSETS),
];

/// Returns the column heading for a fault kind.
fn heading(kind: FaultKind) -> &'static str {
    match kind {
        FaultKind::Panic => "panics",
        FaultKind::Retriable => "retriable error",
        FaultKind::Error => "fatal error",
        FaultKind::Data => "schema error",
        FaultKind::Block => "blocks forever",
        FaultKind::Slow => "is slow",
        FaultKind::Spin => "spins forever",
    }
}

/// Lists the callbacks that have these outcomes, each with its components.
fn callbacks_with(cells: &Cells) -> String {
    let mut components: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for row in TABLE.iter().filter(|row| row.cells == *cells) {
        let callback = format!("`{}`{}", row.callback, row.context.text());
        components.entry(callback).or_default().push(row.component.title());
    }

    let entries = components.iter().map(|(callback, titles)| format!("{callback} ({})", titles.join(", ")));
    entries.collect::<Vec<_>>().join("; ")
}

/// Renders one Markdown row for each set of outcomes, followed by footnotes for the cells that do not apply.
pub fn render_markdown() -> String {
    let mut reasons: Vec<&str> = Vec::new();
    let headings: Vec<&str> = FaultKind::ALL.iter().map(|(kind, _)| heading(*kind)).collect();
    let mut lines = vec![
        format!("| Callback (component) | {} |", headings.join(" | ")),
        format!("| --- |{}", " --- |".repeat(headings.len())),
    ];
    for (position, Row { cells, .. }) in TABLE.iter().enumerate() {
        if TABLE[..position].iter().any(|earlier| earlier.cells == *cells) {
            continue;
        }

        let callbacks = callbacks_with(cells);
        let cells = cells.iter().map(|cell| match cell {
            Expected(outcome) => outcome.text(),
            NotApplicable(reason) => {
                let index = reasons.iter().position(|known| known == reason).unwrap_or_else(|| {
                    reasons.push(reason);
                    reasons.len() - 1
                });
                format!("– ({})", index + 1)
            }
        });
        let cells: Vec<String> = cells.collect();
        lines.push(format!("| {callbacks} | {} |", cells.join(" | ")));
    }
    lines.push(String::new());
    lines.extend(reasons.iter().zip(1..).map(|(reason, number)| format!("{number}. {reason}")));
    lines.join("\n")
}
