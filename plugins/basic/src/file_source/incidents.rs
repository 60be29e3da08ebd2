//! Shows in the health that lines were lost or sent twice.

use std::time::{Duration, Instant};

use connect_api::{Condition, Difference, HealthReporter, MarkCause};

/// How long an incident is shown. A loss is a mark instead, which stays until a user dismisses it.
const SHOWN_FOR: Duration = Duration::from_secs(10 * 60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IncidentKind {
    Loss,
    /// A file was replaced or truncated between two reads, and nothing shows that it had unread lines.
    PossibleLoss,
    /// A last line is not sent because it stops in the middle of a character.
    CutCharacter,
    /// A compressed file was taken for a rotated version, although it may be a backup of the file that replaced it.
    PossibleRepeat,
}

#[derive(Debug, Clone)]
pub struct Incident {
    pub kind: IncidentKind,
    pub message: String,
    pub at: Instant,
}

impl IncidentKind {
    fn condition_key(self) -> &'static str {
        match self {
            IncidentKind::Loss => "lost-lines",
            IncidentKind::PossibleLoss => "possibly-lost-lines",
            IncidentKind::CutCharacter => "cut-character",
            IncidentKind::PossibleRepeat => "possibly-repeated-lines",
        }
    }
}

/// The latest incident of each kind.
pub struct ShownIncidents {
    shown: Vec<Incident>,
    /// The setting that selects the connector's files.
    files_setting: &'static str,
}

impl ShownIncidents {
    pub fn new(files_setting: &'static str) -> Self {
        ShownIncidents { shown: Vec::new(), files_setting }
    }

    /// Shows the new incidents, and stops showing the expired ones.
    pub fn update(&mut self, new: Vec<Incident>, health: &HealthReporter, now: Instant) {
        for incident in new {
            let message = incident.message.as_str();
            let condition = match incident.kind {
                IncidentKind::Loss => {
                    let (name, cause) = (incident.kind.condition_key(), MarkCause::DeletedRecords);
                    health.tables().mark_with_cause(name, Difference::MissingRows, cause, message);
                    continue;
                }
                IncidentKind::PossibleLoss => Condition::info(message),
                IncidentKind::CutCharacter => Condition::info(message).with_setting(super::FILE_CHARSET),
                IncidentKind::PossibleRepeat => Condition::info(message).with_setting(self.files_setting),
            };
            health.set(incident.kind.condition_key(), condition);

            self.shown.retain(|shown| shown.kind != incident.kind);
            self.shown.push(incident);
        }

        for expired in self.shown.extract_if(.., |shown| now.saturating_duration_since(shown.at) >= SHOWN_FOR) {
            health.clear(expired.kind.condition_key());
        }
    }

    pub fn into_vec(self) -> Vec<Incident> {
        self.shown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incident_is_shown_until_it_expires() {
        let health = HealthReporter::default();
        let at = Instant::now();
        let mut shown = ShownIncidents::new("file");

        shown.update(vec![Incident { kind: IncidentKind::PossibleLoss, message: "lost".into(), at }], &health, at);
        shown.update(Vec::new(), &health, at + SHOWN_FOR / 2);
        assert_eq!(health.report().conditions.len(), 1);

        shown.update(Vec::new(), &health, at + SHOWN_FOR);
        assert!(health.report().conditions.is_empty());
    }

    #[test]
    fn loss_does_not_expire() {
        let (health, at) = (HealthReporter::default(), Instant::now());
        let mut shown = ShownIncidents::new("file");

        shown.update(vec![Incident { kind: IncidentKind::Loss, message: "lost".into(), at }], &health, at);
        shown.update(Vec::new(), &health, at + SHOWN_FOR);
        assert_eq!(health.tables().marks(), [("lost-lines".into(), Difference::MissingRows, "lost".into())]);
    }
}
