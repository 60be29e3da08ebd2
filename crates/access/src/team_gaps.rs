//! Compares the teams with the access file, to find the editors that the teams do not limit.

use connect_config::teams::Teams;

use crate::Rules;

const PATTERN_REMEDY: &str = "Use plain text with * as the only wildcard, separate patterns with commas, omit quotes \
                              and comments, and restart the worker";

const EDITOR_REMEDY: &str = "Unless that is intended, give the editor exactly a team's pattern in access.file";

/// One way around the limits of the teams.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TeamGap {
    pub message: String,
    pub remedy: &'static str,
}

#[derive(Debug, Clone, Default)]
pub struct TeamGaps {
    /// While there is one, editors cannot change connectors that belong to no team.
    pub mistyped_patterns: Vec<TeamGap>,
    pub unlimited_editors: Vec<TeamGap>,
}

impl TeamGaps {
    pub(crate) fn find(teams: &Teams, rules: &Rules) -> TeamGaps {
        if teams.is_empty() {
            return TeamGaps::default();
        }

        let editors = rules.editors();
        let patterns: Vec<&str> = editors.iter().map(|(_, pattern)| *pattern).collect();

        let mistyped = teams.mistyped_patterns(&patterns).into_iter().map(|mistake| TeamGap {
            message: format!("{mistake}, so only administrators can change connectors that belong to no team"),
            remedy: PATTERN_REMEDY,
        });

        let unlimited = editors.iter().filter(|(_, pattern)| !teams.covers(pattern)).map(|(name, pattern)| TeamGap {
            message: format!(
                "no team limits the editor {name}, whose pattern `{pattern}` matches names outside all teams"
            ),
            remedy: EDITOR_REMEDY,
        });

        TeamGaps { mistyped_patterns: mistyped.collect(), unlimited_editors: unlimited.collect() }
    }
}
