//! Parses the tables in docs/reference/worker-config.md.

use std::sync::LazyLock;

use crate::support::docs::read_page;

/// The manual page, which is generated from the worker's settings table.
static PAGE: LazyLock<String> = LazyLock::new(|| read_page("docs/reference/worker-config.md"));

/// The status of a setting that has an effect.
pub const SUPPORTED: &str = "supported";

/// The table row for one worker setting.
pub struct SettingRow {
    /// A name that ends in `*` matches every setting with that prefix.
    pub name: &'static str,
    /// The status in distributed mode and in standalone mode.
    statuses: [&'static str; 2],
}

impl SettingRow {
    /// Returns the status of the setting in the given mode.
    pub fn status(&self, is_standalone: bool) -> &'static str {
        self.statuses[usize::from(is_standalone)]
    }

    /// Returns whether the setting has an effect in either mode.
    pub fn is_supported(&self) -> bool {
        self.statuses.contains(&SUPPORTED)
    }

    /// Returns a name that is valid in a properties file, with any wildcard filled in.
    pub fn concrete_name(&self) -> String {
        self.name.replace('*', "x")
    }
}

/// Returns the first three cells of each table row.
fn rows(text: &'static str) -> impl Iterator<Item = [&'static str; 3]> {
    text.lines().filter(|line| line.starts_with("| `")).map(|line| {
        let mut cells = line.split('|').skip(1).map(|cell| cell.trim().trim_matches('`'));
        [(); 3].map(|()| cells.next().unwrap_or_default())
    })
}

/// Splits the page at the section on Kafka clients.
fn split_at_clients() -> (&'static str, &'static str) {
    PAGE.split_once("\n## Kafka clients\n").expect("the page has a section on clients")
}

/// Returns the rows of the worker settings table.
pub fn worker_settings() -> Vec<SettingRow> {
    let (_, text) = split_at_clients().0.split_once("\n## Worker settings\n").expect("the page lists worker settings");
    let (table, _) = text.split_once("\n### Different defaults and valid values\n").expect("another table follows");
    let settings: Vec<SettingRow> = rows(table)
        .map(|[name, distributed, standalone]| SettingRow { name, statuses: [distributed, standalone] })
        .collect();
    assert!(settings.len() > 50, "{} settings", settings.len());
    settings
}

/// Returns the names of all settings except the Kafka client settings.
pub fn names() -> impl Iterator<Item = &'static str> {
    rows(split_at_clients().0).map(|[name, ..]| name)
}
