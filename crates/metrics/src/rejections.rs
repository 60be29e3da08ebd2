//! Remembers for which causes a run of a task has rejected records.

use std::error::Error;
use std::fmt::{self, Write};
use std::hash::{DefaultHasher, Hasher};
use std::iter::successors;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;

use super::TaskMetrics;

/// The maximum number of causes per task. Beyond it, each step's further causes are counted together.
const CAUSES_MAX: usize = 16;

/// The maximum length of a stored error, in bytes. Much less is shown, so that a secret is never cut before it has been
/// masked.
const ERROR_BYTES_MAX: usize = 4096;

/// The pause after which a rejection starts a new series.
const SERIES_GAP_MS: i64 = 10 * 60 * 1000;

/// The records that one step has rejected with the same error, apart from any numbers in it.
#[derive(Clone)]
pub struct RejectedRecords {
    pub step: String,
    /// The error of the first record, which may quote the record or a secret.
    pub error: String,
    /// A hash of the error without its numbers.
    pub fingerprint: u64,
    pub count: u64,
    /// The times are in milliseconds since the Unix epoch.
    pub first_ms: i64,
    /// The first rejection after the latest long pause.
    pub series_started_ms: i64,
    pub last_ms: i64,
}

#[derive(Default)]
pub(super) struct Rejections(Mutex<Vec<RejectedRecords>>);

impl fmt::Debug for Rejections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rejections").finish_non_exhaustive()
    }
}

/// Passes on the first line of what is written to it. A Java exception displays as its whole stack trace.
struct FirstLine<F>(F);

impl<F: FnMut(&str)> Write for FirstLine<F> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let end = text.find('\n');
        self.0(&text[..end.unwrap_or(text.len())]);
        end.map_or(Ok(()), |_| Err(fmt::Error))
    }
}

fn fingerprint(error: &(dyn Error + 'static)) -> u64 {
    let mut hasher = DefaultHasher::new();
    let mut hash = |text: &str| text.as_bytes().split(u8::is_ascii_digit).for_each(|part| hasher.write(part));
    successors(Some(error), |error| (*error).source()).for_each(|error| _ = write!(FirstLine(&mut hash), "{error}"));
    hasher.finish()
}

fn describe(error: &(dyn Error + 'static)) -> String {
    let mut description = String::new();
    for error in successors(Some(error), |error| (*error).source()) {
        let mut line = String::new();
        _ = write!(FirstLine(|text: &str| line.push_str(text)), "{error}");
        if !description.contains(&line) {
            description.extend([if description.is_empty() { "" } else { ": " }, &line]);
        }
    }
    description[..description.floor_char_boundary(ERROR_BYTES_MAX)].to_owned()
}

impl TaskMetrics {
    /// Counts a skipped record under the step that rejected it and the error.
    pub fn count_rejection_cause(&self, step: &str, error: &(dyn Error + 'static)) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let (fingerprint, now) = (fingerprint(error), i64::try_from(now.as_millis()).unwrap_or(i64::MAX));
        let mut causes = self.rejections.0.lock();
        let find = |fingerprint| causes.iter().position(|cause| cause.fingerprint == fingerprint && cause.step == step);
        let is_full = causes.len() >= CAUSES_MAX;
        if let Some(index) = find(fingerprint).or_else(|| find(0).filter(|_| is_full)) {
            let cause = &mut causes[index];
            if now - cause.last_ms >= SERIES_GAP_MS {
                cause.series_started_ms = now;
            }
            (cause.count, cause.last_ms) = (cause.count + 1, now);
            return;
        }
        let (error, fingerprint) = if is_full { ("other errors".into(), 0) } else { (describe(error), fingerprint) };
        let (step, [first_ms, series_started_ms, last_ms]) = (step.to_owned(), [now; 3]);
        causes.push(RejectedRecords { step, error, fingerprint, count: 1, first_ms, series_started_ms, last_ms });
    }

    /// Returns the causes for which this run of the task has rejected records.
    pub fn rejection_causes(&self) -> Vec<RejectedRecords> {
        self.rejections.0.lock().clone()
    }

    /// Returns the cause of the latest rejection, without its error.
    pub fn latest_rejection_cause(&self) -> Option<RejectedRecords> {
        let causes = self.rejections.0.lock();
        let latest = causes.iter().max_by_key(|cause| cause.last_ms)?;
        Some(RejectedRecords { step: latest.step.clone(), error: String::new(), ..*latest })
    }

    /// Returns the records that this run of the task has rejected.
    pub fn records_rejected(&self) -> u64 {
        self.rejections.0.lock().iter().map(|cause| cause.count).sum()
    }

    /// Returns the start of this run of the task.
    pub fn started_at(&self) -> Instant {
        self.started_at
    }
}

#[cfg(test)]
mod tests {
    use connect_api::ConnectError;

    use crate::{Metrics, TaskKind};

    use super::*;

    #[test]
    fn rejections_are_counted_by_step_and_error_without_its_numbers() {
        let task = Metrics::new().register_task("c", 0, TaskKind::Sink);
        for (step, cause) in [("cast", "at 7\ntrace"), ("cast", "at 1234\nother trace"), ("cast", "no"), ("mask", "no")]
        {
            task.count_rejection_cause(step, &ConnectError::data("bad").caused_by(cause.to_owned()));
        }
        let causes = task.rejection_causes();
        assert_eq!(
            Vec::from_iter(causes.iter().map(|cause| (&*cause.step, &*cause.error, cause.count))),
            [("cast", "bad: at 7", 2), ("cast", "bad: no", 1), ("mask", "bad: no", 1)]
        );
        assert_eq!(task.latest_rejection_cause().unwrap().step, "mask");
    }

    #[test]
    fn number_of_causes_is_bounded() {
        let task = Metrics::new().register_task("c", 0, TaskKind::Sink);
        (1..=100).for_each(|length| task.count_rejection_cause("cast", &ConnectError::data("x".repeat(length))));
        let causes = task.rejection_causes();
        assert_eq!((causes.len(), task.records_rejected()), (CAUSES_MAX + 1, 100));
        assert_eq!((&*causes[CAUSES_MAX].error, causes[CAUSES_MAX].count), ("other errors", 84));
    }
}
