//! Chooses how many rounds, seeds or cases a repeated test runs.
//!
//! The environment variable `CONNECT_NODE_TESTS` selects the size:
//!
//! - unset or `quick`: a small, fixed subset, which is what `.ci/run` uses;
//! - `full`: every case, with more rounds and seeds, which is what `.ci/full` uses;
//! - `full:N`: like `full`, with N times as many rounds and seeds.
//!
//! The size never decides whether a test runs. Mark a slow test with `#[ignore = "slow: ..."]` instead.

use std::ops::Range;

const SIZE_VARIABLE: &str = "CONNECT_NODE_TESTS";

/// A full run uses this many times the seeds of a quick run.
const FULL_SEED_FACTOR: u64 = 10;

/// Whether this is a full run.
pub fn is_full() -> bool {
    Size::current() != Size::Quick
}

/// Picks the number of rounds from a `(quick, full)` pair.
pub fn rounds((quick, full): (usize, usize)) -> usize {
    Size::current().rounds(quick, full)
}

/// Returns all `cases` in a full run. A quick run gets `quick_count` evenly spaced ones, starting with the first.
pub fn subset<T>(cases: impl IntoIterator<Item = T>, quick_count: usize) -> Vec<T> {
    Size::current().subset(cases.into_iter().collect(), quick_count)
}

/// Returns the first `quick_count` seeds of `all`, or up to ten times as many in a full run.
pub fn seeds(all: Range<u64>, quick_count: u64) -> Range<u64> {
    Size::current().seeds(all, quick_count)
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Size {
    Quick,
    Full { factor: usize },
}

impl Size {
    fn current() -> Size {
        let value = std::env::var(SIZE_VARIABLE).unwrap_or_default();
        Size::parse(&value).unwrap_or_else(|| panic!("{SIZE_VARIABLE} must be quick, full or full:N, but is {value:?}"))
    }

    fn parse(value: &str) -> Option<Size> {
        match value {
            "" | "quick" => Some(Size::Quick),
            "full" => Some(Size::Full { factor: 1 }),
            _ => {
                let factor = value.strip_prefix("full:")?.parse().ok()?;
                (factor > 0).then_some(Size::Full { factor })
            }
        }
    }

    fn rounds(self, quick: usize, full: usize) -> usize {
        match self {
            Size::Quick => quick.min(full),
            Size::Full { factor } => full * factor,
        }
    }

    fn subset<T>(self, cases: Vec<T>, quick: usize) -> Vec<T> {
        if self != Size::Quick {
            return cases;
        }
        let indices: Vec<usize> = (0..quick).map(|step| step * cases.len() / quick).collect();
        cases.into_iter().enumerate().filter(|(index, _)| indices.contains(index)).map(|(_, case)| case).collect()
    }

    fn seeds(self, all: Range<u64>, quick: u64) -> Range<u64> {
        let count = match self {
            Size::Quick => quick,
            Size::Full { factor } => quick * FULL_SEED_FACTOR * factor as u64,
        };
        all.start..(all.start + count).min(all.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_run_has_every_case_and_scales_rounds_and_seeds() {
        let (full, tenfold) = (Size::parse("full").unwrap(), Size::parse("full:10").unwrap());
        assert_eq!(full.subset(vec![1, 2, 3], 1), [1, 2, 3]);
        assert_eq!((full.rounds(2, 9), tenfold.rounds(2, 9)), (9, 90));
        assert_eq!((full.seeds(3..150, 1), tenfold.seeds(3..150, 1), full.seeds(3..7, 1)), (3..13, 3..103, 3..7));
    }

    #[test]
    fn quick_run_has_a_fixed_subset() {
        let quick = Size::parse("").unwrap();
        assert_eq!(quick.subset((0..7).collect(), 3), [0, 2, 4]);
        assert_eq!(quick.subset(vec![1, 2], 3), [1, 2]);
        assert_eq!(quick.subset(Vec::<u8>::new(), 3), []);
        assert_eq!((quick.rounds(2, 9), quick.rounds(2, 1)), (2, 1));
        assert_eq!((quick.seeds(100..110, 4), quick.seeds(5..7, 3)), (100..104, 5..7));
    }

    #[test]
    fn unknown_sizes_are_rejected() {
        assert_eq!(["ful", "full:", "full:0", "e147c715"].map(Size::parse), [None; 4]);
    }
}
