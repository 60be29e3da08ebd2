//! Reports the ways around the limits of the teams.

use connect_access::{AccessControl, TeamGap};
use connect_rest_model::Check;

const TEAMS: &str = "teams";

/// These findings quote the access file, so only administrators may see them.
pub(super) const EDITORS: &str = "editors";

pub(crate) fn check(access: &AccessControl) -> Vec<Check> {
    let gaps = access.team_gaps();
    let warning = |name, gap: TeamGap| Check::warning(name, gap.message, gap.remedy);

    let patterns = gaps.mistyped_patterns.into_iter().map(|gap| warning(TEAMS, gap));
    let editors = gaps.unlimited_editors.into_iter().map(|gap| warning(EDITORS, gap));

    patterns.chain(editors).collect()
}
