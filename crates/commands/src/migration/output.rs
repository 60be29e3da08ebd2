//! Formats the status of a migration and the result of a cut-over.

use connect_rest_model::{GroupMigration, GroupOffset, MigrationProblem, MigrationStatus, PartitionComparison};

use super::cut_over::Report;
use crate::format::{age, count, plural};
use crate::{Line, Style, Table};

const NONE: &str = "-";

pub fn status(status: &MigrationStatus, problems: &[&MigrationProblem]) -> Vec<Line> {
    sections([topics(status), offsets(status), findings(status, problems)])
}

pub fn report(report: &Report, allows_writes: bool) -> Vec<Line> {
    let status = &report.outcome.status;
    let problems: Vec<&MigrationProblem> = status.problems.iter().collect();

    sections([
        topics(status),
        comparison(report.comparison.as_deref().unwrap_or_default()),
        groups(report),
        findings(status, &problems),
        vec![verdict(report, allows_writes)],
    ])
}

/// Puts a blank line between the sections that are not empty.
fn sections<const N: usize>(sections: [Vec<Line>; N]) -> Vec<Line> {
    let sections: Vec<Vec<Line>> = sections.into_iter().filter(|lines| !lines.is_empty()).collect();

    sections.join(&Line::new())
}

/// Returns nothing if there are no rows.
fn table<const N: usize>(headings: [&str; N], numbers: &[usize], rows: impl Iterator<Item = [Line; N]>) -> Vec<Line> {
    let mut table = Table::new(&headings).align_right(numbers);
    rows.for_each(|row| table.row(row));

    Some(table.lines()).filter(|lines| lines.len() > 1).unwrap_or_default()
}

fn state(state: &str) -> Line {
    let style = match state {
        "complete" | "ready" | "committed" | "moved" => Style::Green,
        "incomplete" | "suspended" | "failed" | "blocked" => Style::Red,
        _ => Style::Yellow,
    };

    Line::new().styled(style, state)
}

fn number(value: Option<i64>) -> Line {
    value.map_or(NONE.to_owned(), |value| value.to_string()).into()
}

fn topics(status: &MigrationStatus) -> Vec<Line> {
    let rows = status.topics.iter().map(|topic| {
        let uncopied = topic.uncopied.map_or(NONE.to_owned(), count);
        let partitions = topic.partitions.to_string();
        let state = state(topic.mirror_state.as_ref().unwrap_or(&topic.state));

        [(&topic.topic).into(), (&topic.remote_topic).into(), partitions.into(), uncopied.into(), state]
    });

    table(["TOPIC", "REMOTE TOPIC", "PARTITIONS", "UNCOPIED", "STATE"], &[2, 3], rows)
}

fn offsets(status: &MigrationStatus) -> Vec<Line> {
    let row = |group: &GroupMigration, offset: &GroupOffset| {
        let checkpoint_age = offset.checkpoint.map_or(NONE.to_owned(), |it| age(status.time_ms - it.time_ms));

        [
            (&group.group).into(),
            format!("{}-{}", offset.topic, offset.partition).into(),
            number(offset.source_offset),
            number(offset.target_offset),
            number(offset.committed_offset),
            number(offset.checkpoint.map(|checkpoint| checkpoint.target_offset)),
            checkpoint_age.into(),
            state(&group.state),
        ]
    };
    let rows = status.groups.iter().flat_map(|group| group.offsets.iter().map(move |offset| row(group, offset)));

    let headings = ["GROUP", "PARTITION", "SOURCE", "TARGET", "COMMITTED", "CHECKPOINT", "AGE", "STATE"];
    table(headings, &[2, 3, 4, 5, 6], rows)
}

fn groups(report: &Report) -> Vec<Line> {
    let rows = report.outcome.status.groups.iter().map(|group| {
        let sum = |offset: fn(&GroupOffset) -> Option<i64>| {
            number(group.offsets.iter().filter_map(offset).reduce(i64::saturating_add))
        };
        let has_moved = report.outcome.changed_groups.contains(&group.group);

        [
            (&group.group).into(),
            group.offsets.len().to_string().into(),
            sum(|offset| offset.source_offset),
            sum(|offset| offset.target_offset),
            count(group.may_repeat).into(),
            state(if has_moved { "moved" } else { &group.state }),
        ]
    });

    table(["GROUP", "PARTITIONS", "SOURCE", "TARGET", "MAY REPEAT", "STATE"], &[1, 2, 3, 4], rows)
}

fn comparison(partitions: &[PartitionComparison]) -> Vec<Line> {
    let rows = partitions.iter().map(|it| {
        let counts = [it.records, it.missing, it.extra, it.changed, it.repeated, it.compacted, it.expired];
        let [records, missing, extra, changed, repeated, compacted, expired] = counts.map(count);

        let name = format!("{}-{}", it.topic, it.partition);
        [name, records, missing, extra, changed, repeated, compacted, expired].map(Line::from)
    });

    let headings = ["PARTITION", "RECORDS", "MISSING", "EXTRA", "CHANGED", "REPEATED", "COMPACTED", "EXPIRED"];
    table(headings, &[1, 2, 3, 4, 5, 6, 7], rows)
}

fn findings(status: &MigrationStatus, problems: &[&MigrationProblem]) -> Vec<Line> {
    let warnings = status.warnings.iter().map(|warning| Line::new().styled(Style::Yellow, "warning: ").plain(warning));
    let problems = problems.iter().map(|problem| Line::new().styled(Style::Red, "problem: ").plain(&problem.message));

    warnings.chain(problems).collect()
}

fn verdict(report: &Report, allows_writes: bool) -> Line {
    let MigrationStatus { source, target, groups, .. } = &report.outcome.status;
    let changed = report.outcome.changed_groups.len();
    let selected = plural(groups.len(), "group");

    let text = match (report.outcome.safe, report.dry_run) {
        (false, _) if changed == 0 => "The move is not safe. No offsets were committed.".to_owned(),
        (false, _) => format!("The move is not complete after {}. Run the command again.", plural(changed, "group")),
        (true, true) => format!("The move of {selected} to cluster {target} is safe. This was a dry run."),
        (true, false) if allows_writes => format!(
            "{selected} can start in cluster {target}. Keep the mirror running, and the producers in cluster {source}."
        ),
        (true, false) => {
            format!("{selected} can start in cluster {target}. Move a topic's producers after all of its groups.")
        }
    };
    Line::new().styled(if report.outcome.safe { Style::Green } else { Style::Red }, text)
}
