//! Fits a new copy to a group that is being upgraded, in which its sink may run on an earlier release than its source.

use connect_api::Props;
use connect_copy::settings::MARK_INVALID_DATES;
use connect_rest_model::ReplicationPlan;

/// The first release whose sinks store or report the invalid dates of MySQL, as its major and minor version.
const INVALID_DATES_RELEASE: (u32, u32) = (0, 6);

/// The first release that writes and reads blocks of rows.
const BLOCKS_RELEASE: (u32, u32) = (0, 6);

pub(super) fn supports_blocks(version: &str) -> bool {
    release(version) >= Some(BLOCKS_RELEASE)
}

/// `requested` has the user's own settings of the source, and `versions` the version of each worker.
pub(super) fn fit_plan<'a>(plan: &mut ReplicationPlan, requested: &Props, mut versions: impl Iterator<Item = &'a str>) {
    if plan.source.exists || requested.contains_key(MARK_INVALID_DATES) {
        return;
    }

    let has_older_worker = versions.any(|version| release(version) < Some(INVALID_DATES_RELEASE));
    if has_older_worker && plan.source.config.remove(MARK_INVALID_DATES).is_some() {
        plan.notes.push(format!(
            "A worker runs a release before 0.6.0, so the source marks a table that has a date such as February 30. If \
             the target can store such dates, set {MARK_INVALID_DATES}=false on the source after the upgrade."
        ));
    }
}

fn release(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.').map(|number| number.parse().ok());

    Some((numbers.next()??, numbers.next()??))
}
