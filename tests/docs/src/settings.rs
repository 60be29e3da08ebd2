//! Generates the tables in `docs/reference/settings/` from the `ConfigDef` of each plugin.
//!
//! The marker `<!-- generated: settings of NAME... -->` starts a section with the settings that those plugins have in
//! common. It omits the settings of any section that covers those plugins and more.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use connect_api::config_def::DefaultValue;
use connect_api::{ConfigDef, ConfigKey, Importance};

use crate::markdown::{code, escape, table};
use crate::{assert_generated, read_page, repository_path};

const DIRECTORY: &str = "docs/reference/settings";
const PART_PREFIX: &str = "settings of ";

/// A section with more rows is divided by the groups of its settings.
const UNDIVIDED_ROWS_MAX: usize = 15;

/// The definitions by the name that markers use for a plugin.
pub type Definitions<'a> = BTreeMap<&'a str, ConfigDef>;

struct Section {
    page: String,
    part: String,
    plugins: BTreeSet<String>,
}

/// Asserts that the pages are up to date, and that they have every setting except those in `omitted`.
pub fn assert_documented(definitions: &Definitions<'_>, omitted: &[&str]) {
    let sections = find_sections();

    for section in &sections {
        let mut keys = section.shared_keys(definitions);
        keys.retain(|key| !omitted.contains(&&*key.name));

        for wider in sections.iter().filter(|other| other.covers_more_than(section)) {
            let listed = wider.shared_keys(definitions);
            keys.retain(|key| !contains(listed.iter().copied(), key));
        }

        assert_generated(&section.page, &section.part, &render(&keys));
    }

    for (plugin, definition) in definitions {
        let own = sections.iter().filter(|section| section.plugins.contains(*plugin));
        let listed: Vec<&ConfigKey> = own.flat_map(|section| section.shared_keys(definitions)).collect();

        for key in definition.keys().iter().filter(|key| !omitted.contains(&&*key.name)) {
            assert!(contains(listed.iter().copied(), key), "{} needs a section for {plugin} in {DIRECTORY}", key.name);
        }
    }
}

fn find_sections() -> Vec<Section> {
    let mut sections = Vec::new();

    for entry in fs::read_dir(repository_path(DIRECTORY)).expect("the directory should exist") {
        let page = format!("{DIRECTORY}/{}", entry.expect("the directory should be readable").file_name().display());

        sections.extend(read_page(&page).lines().filter_map(|line| Section::parse(&page, line)));
    }
    sections
}

impl Section {
    fn parse(page: &str, line: &str) -> Option<Section> {
        let part = line.strip_prefix("<!-- generated: ")?.strip_suffix(" -->")?;
        let plugins = part.strip_prefix(PART_PREFIX)?.split(' ').map(str::to_owned).collect();

        Some(Section { page: page.to_owned(), part: part.to_owned(), plugins })
    }

    fn covers_more_than(&self, other: &Section) -> bool {
        self.plugins != other.plugins && self.plugins.is_superset(&other.plugins)
    }

    fn shared_keys<'a>(&self, definitions: &'a Definitions<'_>) -> Vec<&'a ConfigKey> {
        let keys_of = |plugin: &String| match definitions.get(plugin.as_str()) {
            Some(definition) => definition.keys(),
            None => panic!("{} names the unknown plugin {plugin}", self.page),
        };
        let all: Vec<&[ConfigKey]> = self.plugins.iter().map(keys_of).collect();

        all[0].iter().filter(|key| all.iter().all(|keys| contains(*keys, key))).collect()
    }
}

/// Plugins can give one name different meanings or defaults.
fn contains<'a>(keys: impl IntoIterator<Item = &'a ConfigKey>, wanted: &ConfigKey) -> bool {
    keys.into_iter().any(|key| key.name == wanted.name && Row(vec![key]).cells() == Row(vec![wanted]).cells())
}

/// Settings with the same description, such as aliases.
struct Row<'a>(Vec<&'a ConfigKey>);

impl<'a> Row<'a> {
    fn is_common(&self) -> bool {
        self.0.iter().all(|key| key.importance == Importance::High || is_required(key))
    }

    fn heading(&self) -> &'a str {
        let first: &'a ConfigKey = self.0[0];

        if self.is_common() { "Common settings" } else { first.group.as_deref().unwrap_or("Other settings") }
    }

    fn cells(&self) -> [String; 4] {
        let names: Vec<String> = self.0.iter().map(|key| code(&key.name)).collect();

        [names.join(", "), self.cell(default), self.cell(valid_values), escape(&self.0[0].documentation)]
    }

    fn cell(&self, format: fn(&ConfigKey) -> String) -> String {
        let text = format(self.0[0]);

        if self.0.iter().all(|key| format(key) == text) { text } else { "Varies".to_owned() }
    }
}

fn is_required(key: &ConfigKey) -> bool {
    matches!(key.default_value, DefaultValue::Required)
}

fn default(key: &ConfigKey) -> String {
    match &key.default_value {
        DefaultValue::Required => "Required".to_owned(),
        DefaultValue::Text(text) if !text.is_empty() => code(text),
        _ => String::new(),
    }
}

fn valid_values(key: &ConfigKey) -> String {
    match &key.validator {
        Some(validator) => escape(&validator.to_string()),
        None => key.setting_type.as_str().to_lowercase(),
    }
}

fn render(keys: &[&ConfigKey]) -> String {
    let mut rows: Vec<Row<'_>> = group_by(keys.iter().copied(), |key| key.documentation.clone()).map(Row).collect();
    rows.sort_by_key(|row| !row.is_common());

    if rows.len() <= UNDIVIDED_ROWS_MAX {
        return render_table(&rows);
    }

    let render_group = |rows: Vec<Row<'_>>| format!("### {}\n\n{}", rows[0].heading(), render_table(&rows));
    let groups: Vec<String> = group_by(rows, Row::heading).map(render_group).collect();

    groups.join("\n")
}

fn render_table(rows: &[Row<'_>]) -> String {
    table(["Setting", "Default", "Values", "Description"], rows.iter().map(Row::cells))
}

/// The groups are in the order of their first items.
fn group_by<T, K: PartialEq>(
    items: impl IntoIterator<Item = T>,
    key: impl Fn(&T) -> K,
) -> impl Iterator<Item = Vec<T>> {
    let mut groups: Vec<Vec<T>> = Vec::new();

    for item in items {
        match groups.iter_mut().find(|group| key(&group[0]) == key(&item)) {
            Some(group) => group.push(item),
            None => groups.push(vec![item]),
        }
    }
    groups.into_iter()
}
