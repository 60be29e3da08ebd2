//! Drives the seeded tests of copies, for any source.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use connect_test_size::rounds;
use fastrand::Rng;

use super::copy_worker::CopyWorker;
use super::process::sleep_for;

const SEEDS_PER_RUN: u64 = 50;
pub const STEPS_PER_ROUND: usize = 3;
pub const RATE_LIMIT: &str = "rate.limit.records.per.second";

/// An error describes wrong data. Other failures panic, so that they do not count as the effect of a removed rule.
pub type Verdict = Result<(), String>;

/// A copy that several seeds share.
pub trait RandomRun {
    fn copy(&mut self) -> &mut CopyWorker;

    /// Applies a random change for each seed.
    fn step(&mut self);
}

/// Returns the seeds of each run. `CONNECT_NODE_FIRST_SEED` skips the earlier seeds.
pub fn seed_batches(end: u64) -> impl Iterator<Item = Range<u64>> {
    let start = std::env::var("CONNECT_NODE_FIRST_SEED").map_or(0, |seed| seed.parse().unwrap());
    let batches = (start..end).step_by(SEEDS_PER_RUN as usize).map(move |first| first..end.min(first + SEEDS_PER_RUN));

    batches.inspect(|seeds| println!("seeds {seeds:?}"))
}

/// Applies rounds of changes. The worker is down during some, so that it reads them when the catalog is far ahead.
pub async fn change_in_rounds(run: &mut impl RandomRun, mut rng: Rng, seed_count: usize) {
    for round in 0..rounds((3, 6)) {
        let is_down = round % 3 == 1;
        if is_down {
            run.copy().worker.kill().await;
        }

        for _ in 0..STEPS_PER_ROUND {
            run.step();
        }

        if is_down {
            run.copy().start_worker().await;
        }

        // Varies how far the connectors get before the next round.
        sleep_for(Duration::from_millis(rng.u64(..40) * seed_count as u64)).await;
    }
}

/// Compares all lines. `seeds` has the beginning of each seed's lines, and the statements to show if they differ.
pub fn compare_seeds<'a>(
    seeds: impl Iterator<Item = (&'a String, &'a Vec<String>)>,
    source: &BTreeSet<String>,
    target: &BTreeSet<String>,
) -> Verdict {
    let faults = seeds.filter_map(|(table, history)| {
        Some(format!("{} after {}", compare_table(table, source, target).err()?, history.join("; ")))
    });

    match faults.collect::<Vec<_>>().join("\n") {
        faults if faults.is_empty() => compare_table("", source, target),
        faults => Err(faults),
    }
}

pub fn compare_table(table: &str, source: &BTreeSet<String>, target: &BTreeSet<String>) -> Verdict {
    let missing: Vec<_> = source.difference(target).filter(|row| row.starts_with(table)).take(3).collect();
    let extra: Vec<_> = target.difference(source).filter(|row| row.starts_with(table)).take(3).collect();

    if missing.is_empty() && extra.is_empty() {
        return Ok(());
    }
    Err(format!("the copy of {table} lacks {missing:?} and has the extra rows {extra:?}"))
}

pub fn lines(output: &str) -> BTreeSet<String> {
    output.lines().map(str::to_owned).collect()
}

/// Returns queries for a line with each distinct row and its count. `types` has the source's type of each
/// `TABLE|COLUMN`, and `text` returns the expression that prints the column `@` of a type.
pub fn row_query(types: &BTreeMap<&str, &str>, text: fn(&str) -> &'static str) -> String {
    let mut tables = BTreeMap::<&str, Vec<String>>::new();

    for (name, data_type) in types {
        let (table, column) = name.split_once('|').unwrap();
        let value = text(data_type).replace('@', column);

        tables.entry(table).or_default().push(format!("coalesce({value}, 'NULL')"));
    }

    let select = |(table, values): (&str, Vec<String>)| {
        let escaped = table.replace('"', "\"\"");
        let rows = format!("SELECT concat_ws('|', {}) AS r FROM \"{escaped}\"", values.join(", "));

        // The hash separates the rows that only the collation considers equal.
        format!("SELECT concat('{table}|', min(r), ' x', count(*)) FROM ({rows}) t GROUP BY md5(r);")
    };
    tables.into_iter().map(select).collect()
}
