//! Points out results that the user has allowed with `.?`, but that may lose data. A notice lasts as long as the plugin
//! instance, because later records do not bring that data back.

use connect_api::{Condition, HealthReporter};

/// The notices of one transformation. Each is reported once.
#[derive(Default)]
pub struct Notices {
    pub health: HealthReporter,
    /// The parts that a tombstone has kept.
    kept_parts: Vec<&'static str>,
    has_implicit_tombstone: bool,
}

impl Notices {
    /// Reports that a tombstone has kept its `part`, which is its topic, key or partition.
    pub fn report_skipped_tombstone(&mut self, setting: &str, part: &'static str) {
        if self.kept_parts.contains(&part) {
            return;
        }
        self.kept_parts.push(part);

        let message = format!(
            "a tombstone kept its {part}, because the setting {setting} takes the {part} from the value, so the delete \
             may miss its record; use the key or a header instead, or handle value == null in the expression"
        );
        self.notify(setting, &message);
    }

    /// Reports that a missing field has turned a record into a tombstone.
    pub fn report_implicit_tombstone(&mut self, setting: &str) {
        if std::mem::replace(&mut self.has_implicit_tombstone, true) {
            return;
        }

        let message = format!(
            "the setting {setting} turned a record into a tombstone, which deletes its key, after .? found no value; \
             write . instead to get an error, or test with has() if the delete is intended"
        );
        self.notify(setting, &message);
    }

    fn notify(&self, setting: &str, message: &str) {
        tracing::warn!("{message}");
        self.health.set(message, Condition::info(message).with_setting(setting));
    }
}
