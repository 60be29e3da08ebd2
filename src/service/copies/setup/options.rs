//! Turns the options of a copy into the settings of its connectors, and reads them back. It does no I/O.

use connect_api::Props;
use connect_copy::spec::{CopyConfigs, CopySpec};
use connect_copy::table_list::ListKind;
use connect_copy::{CopySource, CopyTarget, TopicStorage};
use connect_rest_model::{CheckOutcome, ConnectionCheck, CopyOptions, PlannedConnector};

use super::retention;

/// An option that becomes a list of regular expressions in a setting of the source.
#[derive(Clone, Copy)]
pub(super) struct ListOption {
    pub title: &'static str,
    pub setting: &'static str,
    kind: ListKind,
    pub value: fn(&CopyOptions) -> Option<&str>,
}

pub(super) const TABLE_LIST: &str = "table.include.list";

pub(super) const LISTS: [ListOption; 4] = [
    ListOption { title: "tables", setting: TABLE_LIST, kind: ListKind::Tables, value: |it| it.tables.as_deref() },
    ListOption {
        title: "excluded tables",
        setting: "table.exclude.list",
        kind: ListKind::Tables,
        value: |it| it.exclude_tables.as_deref(),
    },
    ListOption {
        title: "excluded columns",
        setting: "column.exclude.list",
        kind: ListKind::Columns,
        value: |it| it.exclude_columns.as_deref(),
    },
    ListOption {
        title: "masked columns",
        setting: "column.mask.with.8.chars",
        kind: ListKind::Columns,
        value: |it| it.mask_columns.as_deref(),
    },
];

/// What decides the settings for the options of one copy.
pub(super) struct OptionMapper {
    pub source: &'static dyn CopySource,
    pub target: &'static dyn CopyTarget,
    /// The schema or database of a table whose name is not qualified.
    pub default_schema: String,
    pub is_same_product: bool,
    pub topics: TopicStorage,
}

impl OptionMapper {
    /// Adds the settings of every copy, and the permissions that the options or the settings do not withhold.
    pub fn complete(&self, options: &CopyOptions, configs: &mut CopyConfigs, is_new: bool) {
        let proposed = CopySpec::proposed_for(configs);
        let spec = CopySpec {
            may_alter_source: options.alter_source.unwrap_or(proposed.may_alter_source),
            may_drop_in_target: options.drop_in_target.unwrap_or(proposed.may_drop_in_target),
            ..proposed
        };

        let source = self.source.copy_settings(self.is_same_product);
        let settings = [retention::add_limits(source, self.topics), self.target.copy_settings(self.is_same_product)];

        spec.apply(settings.map(|it| if is_new { it.for_new_connector() } else { it }), configs);
    }

    /// Returns whether a copy has all that [`OptionMapper::complete`] would add.
    pub fn is_complete(&self, configs: &CopyConfigs) -> bool {
        let mut completed = configs.clone();
        self.complete(&CopyOptions::default(), &mut completed, false);

        completed == *configs
    }

    /// Changes the settings of the lists and names that are given, and no others.
    pub fn apply(&self, options: &CopyOptions, configs: &mut CopyConfigs) -> Result<(), String> {
        if let Some(tables) = &options.take_over {
            let setting = self.target.take_over_setting().ok_or("this target cannot take tables over")?;

            match tables.trim() {
                "" => configs.sink.remove(setting),
                tables => configs.sink.insert(setting.to_owned(), tables.to_owned()),
            };
        }

        for list in LISTS {
            if let Some(names) = (list.value)(options) {
                self.set_list(list, names, &mut configs.source)?;
            }
        }

        match &options.target_schema {
            Some(schema) => self.target.set_schema(&mut configs.sink, schema),
            None => Ok(()),
        }
    }

    pub fn read(&self, configs: &CopyConfigs) -> CopyOptions {
        let [tables, exclude_tables, exclude_columns, mask_columns] = LISTS.map(|it| self.names(it, &configs.source));
        let spec = CopySpec::of(configs);
        let taken_over = |setting| configs.sink.get(setting).cloned().unwrap_or_default();

        CopyOptions {
            alter_source: self.source.copy_settings(false).needs_permission().then_some(spec.may_alter_source),
            drop_in_target: Some(spec.may_drop_in_target),
            take_over: self.target.take_over_setting().map(taken_over),
            private_topics: None,
            tables,
            exclude_tables,
            exclude_columns,
            mask_columns,
            target_schema: self.target.schema(&configs.sink),
        }
    }

    /// Names the first of the `given` options in which two copies differ.
    pub fn difference(&self, given: &CopyOptions, copies: [&CopyConfigs; 2]) -> Option<&'static str> {
        let [one, other] = copies.map(|configs| self.read(configs));

        let differs_in_source = given.alter_source.is_some() && one.alter_source != other.alter_source;
        if differs_in_source || (given.drop_in_target.is_some() && one.drop_in_target != other.drop_in_target) {
            return Some("permissions");
        }
        if given.take_over.is_some() && one.take_over != other.take_over {
            return Some("tables to take over");
        }
        if given.target_schema.is_some() && one.target_schema != other.target_schema {
            return Some("table names in the target");
        }

        let differs = |list: &ListOption| (list.value)(given).is_some() && (list.value)(&one) != (list.value)(&other);
        LISTS.into_iter().find(differs).map(|list| list.title)
    }

    /// Turns the warnings about new entries into failures, since a mistyped name would omit a table or expose a column.
    /// `earlier` is the source before the change. Its entries may name tables that have been dropped since.
    pub fn reject_ineffective_entries(&self, source: &mut PlannedConnector, earlier: &PlannedConnector) {
        for list in LISTS {
            let normalized = self.expressions(list, &earlier.config).unwrap_or_default();
            let old: Vec<&str> = normalized.split(',').chain(value(&earlier.config, list).split(',')).collect();

            let is_about_entry = |check: &ConnectionCheck| {
                let subject = if list.setting == TABLE_LIST { "tables" } else { "settings" };
                check.name == subject && check.setting.as_deref() == Some(list.setting)
            };

            for check in source.checks.iter_mut().filter(|check| is_about_entry(check)) {
                if !earlier.checks.contains(check) && !check.message.split_whitespace().any(|it| old.contains(&it)) {
                    check.outcome = CheckOutcome::Failure;
                }
            }
        }
    }

    fn set_list(&self, list: ListOption, names: &str, config: &mut Props) -> Result<(), String> {
        let ListOption { title, setting, .. } = list;
        let expressions = self.to_expressions(list, names)?;

        let Some(present) = self.expressions(list, config) else {
            return Err(format!("the {title} were set by hand; change or remove {setting} in the source connector"));
        };

        if present == expressions {
            return Ok(());
        }

        if expressions.is_empty() {
            config.remove(setting);
        } else if setting == TABLE_LIST || self.source.checks_rules() {
            config.insert(setting.to_owned(), expressions);
        } else {
            let plugin = self.source.title();
            return Err(format!("{plugin} cannot check the {title}; use the source setting {setting} instead"));
        }
        Ok(())
    }

    fn names(&self, list: ListOption, config: &Props) -> Option<String> {
        list.kind.to_names(value(config, list), &self.default_schema)
    }

    /// Returns a setting as its option would write it.
    fn expressions(&self, list: ListOption, config: &Props) -> Option<String> {
        self.to_expressions(list, &self.names(list, config)?).ok()
    }

    fn to_expressions(&self, list: ListOption, names: &str) -> Result<String, String> {
        if names.is_empty() { Ok(String::new()) } else { list.kind.to_expressions(names, &self.default_schema) }
    }
}

/// Returns whether the options exclude or mask anything.
pub(super) fn has_rules(options: &CopyOptions) -> bool {
    LISTS.iter().any(|list| list.setting != TABLE_LIST && (list.value)(options).is_some_and(|it| !it.is_empty()))
}

fn value(config: &Props, list: ListOption) -> &str {
    config.get(list.setting).map_or("", String::as_str)
}
