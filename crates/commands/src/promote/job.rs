//! Follows a step of a promotion that the worker runs in the background.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use connect_client::{Client, Request};
use connect_rest_model::{Promotion, PromotionProgress};

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(500);

/// How long the status may be unavailable. Waiting for a restart is pointless, because it ends the job.
const OUTAGE_MAX: Duration = Duration::from_secs(30);

/// Returns the result of the job that `promotion` names, or else `promotion` itself.
pub(super) fn follow(client: &Client, name: &str, mut promotion: Promotion, show: impl Fn(&str)) -> Result<Promotion> {
    let request = Request::get(&["replications", name, "promotion"]);
    let started = Instant::now();
    let mut last_seen = started;

    while let Some(PromotionProgress { id, activity: Some(activity) }) = &promotion.job {
        show(activity);
        thread::sleep((started.elapsed() / 10).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX));

        // While its worker is unreachable, another may return an earlier job.
        let problem = match client.fetch::<Promotion>(&request) {
            Ok(latest) if latest.job.as_ref().is_some_and(|job| job.id == *id) => {
                promotion = latest;
                last_seen = Instant::now();
                continue;
            }
            Ok(_) => "it was lost with its worker, or replaced by another".to_owned(),
            Err(error) if error.is_temporary() => error.to_string(),
            Err(error) => return Err(error.into()),
        };

        if last_seen.elapsed() >= OUTAGE_MAX {
            bail!("cannot follow the promotion: {problem}; run the command again");
        }
    }

    Ok(promotion)
}
