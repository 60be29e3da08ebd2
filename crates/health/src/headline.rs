//! Rewords the reasons in a status for operators. The status names callbacks and the steps of the assignment protocol,
//! which help the author of a plugin but make a poor headline.

use crate::facts::{StallFacts, WaitStage};

pub(crate) fn of_stall(stall: &StallFacts) -> String {
    let kind = stall.view.kind.as_deref().unwrap_or_default();
    let phase = stall.view.phase.as_deref().unwrap_or_default();

    let meaning = match (kind, phase) {
        ("callback", "configure") => "still starting its converters and transformations",
        ("callback", "initialize" | "start" | "open") => "still starting",
        ("callback", "task configs") => "still dividing its work into tasks",
        ("callback", "put") => "waiting for the target to accept records",
        ("callback", "flush") => "waiting for the target to store records",
        ("callback", "commit") => "waiting for the source system to confirm a position",
        ("callback", "close") => "waiting for the target to finish a partition",
        ("callback", "convert") => "waiting for a converter",
        ("callback", "transform") => "waiting for a transformation",
        ("retries", "put") => "cannot write to the target",
        ("retries", "poll") => "cannot read from the source system",
        ("retries", "convert") => "a converter keeps failing",
        ("retries", "transform") => "a transformation keeps failing",
        _ => &stall.description,
    };

    match &stall.detail {
        // The details of these kinds need no introduction.
        Some(detail) if matches!(kind, "input" | "blocked" | "waiting") => detail.clone(),
        Some(detail) => format!("{meaning}: {detail}"),
        None => meaning.to_owned(),
    }
}

pub(crate) fn of_waiting(stage: Option<WaitStage>, reason: &str) -> &str {
    match stage {
        Some(WaitStage::Restarting) => "restarting, and waiting for the previous run to stop",
        Some(WaitStage::Starting) => "about to start",
        None => reason,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headlines_name_no_callbacks() {
        for (reason, expected) in [
            ("put() has failed and been called again for 12 s: db: refused", "cannot write to the target: db: refused"),
            ("start() has not returned for 41 s", "still starting"),
            ("the connector has been blocked for 10 s: cannot reach db:5432", "cannot reach db:5432"),
            ("offsets have not been stored for 70 s: denied", "offsets have not been stored: denied"),
        ] {
            assert_eq!(of_stall(&crate::legacy::stall(reason)), expected);
        }
    }
}
