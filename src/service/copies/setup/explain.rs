//! Words what a plan permits and changes. It does no I/O.

use std::collections::BTreeSet;

use connect_api::{CapturedTables, Props};
use connect_copy::spec::{CopyConfigs, CopySpec, Format};
use connect_copy::{ChainStep, check, may_leave_stale_rows};
use connect_pipeline::StepSettings;
use connect_rest_model::{CheckOutcome, PlannedConnector, ReplicationPlan};

use super::options::{LISTS, OptionMapper, TABLE_LIST};
use super::private_topics::PRIVATE_TOPICS;
use super::retention;

/// The number of tables or columns that a sentence names.
const NAMES_MAX: usize = 200;

const GROWING_STORE: &str = "The embedded store keeps every change of this copy, so its directory grows without limit.";

const RETAINED_VALUES: &str =
    "Values that were copied earlier remain in the copy's topics until retention removes them, or the copy ends.";

type Names = BTreeSet<String>;

pub(super) fn configs_of(plan: &ReplicationPlan) -> CopyConfigs {
    CopyConfigs { source: plan.source.config.clone(), sink: plan.sink.config.clone() }
}

impl OptionMapper {
    /// Adds what follows from the plan's configurations.
    pub fn explain(&self, plan: &mut ReplicationPlan, creates_topics: bool) {
        let format = CopySpec::of(&configs_of(plan)).format;
        let ReplicationPlan { source, sink, .. } = plan;

        source.permits = self.source.permits(&source.config);
        source.permits.extend(retention::permit(self.topics, &source.config).filter(|_| creates_topics));

        if let Some(setting) = self.target.merging_setting(&sink.config) {
            let message = format!("with {setting}, the copy neither checks itself nor follows the schema");
            let remedy = "Remove the setting, unless the tables also get rows from elsewhere.";
            sink.checks.push(check(CheckOutcome::Warning, "merging", &message, remedy));
        } else {
            sink.permits = self.target.permits(&sink.config);
        }

        warn_about_filters(source);
        warn_about_filters(sink);

        if format == Format::Blocks {
            plan.notes.push(PRIVATE_TOPICS.to_owned());
        }
        if retention::fills_store(self.topics, &plan.source.config) {
            plan.notes.push(GROWING_STORE.to_owned());
        }
    }

    /// Lists the options that an update changes.
    pub fn explain_options(&self, plan: &mut ReplicationPlan, stored: &CopyConfigs) {
        let planned = configs_of(plan);
        let [old, new] = [stored, &planned].map(|configs| self.read(configs));

        for list in LISTS.iter().filter(|list| (list.value)(&old) != (list.value)(&new)) {
            let default = if list.setting == TABLE_LIST { "all" } else { "none" };
            let [from, to] = [&old, &new].map(|options| shown((list.value)(options), default));

            plan.source.changes.push(format!("Changes the {} from {from} to {to}.", list.title));
        }

        if old.take_over != new.take_over {
            let [from, to] = [&old, &new].map(|options| shown(options.take_over.as_deref(), "none"));

            plan.sink.changes.push(format!("Changes the tables to take over from {from} to {to}."));
        }

        if old.target_schema != new.target_schema {
            let [from, to] = [&old, &new].map(|options| shown(options.target_schema.as_deref(), "the default"));
            let effect = match CopySpec::of(&planned).may_drop_in_target {
                true => "The tables move there.",
                false => "The tables are copied again, and the old ones stay.",
            };

            plan.sink.changes.push(format!("Changes the schema from {from} to {to}. {effect}"));
        }
    }

    /// Lists the tables and columns that an update affects, given what the source captures before and after it.
    pub fn explain_tables(&self, plan: &mut ReplicationPlan, stored: &CopyConfigs, captured: [&CapturedTables; 2]) {
        let [old_tables, new_tables] = captured.map(table_names);
        let kept = &old_tables & &new_tables;

        let of_kept_tables = |columns: &[String]| -> Names {
            let is_kept = |column: &&String| column.match_indices('.').any(|(end, _)| kept.contains(&column[..end]));
            columns.iter().filter(is_kept).cloned().collect()
        };
        let [old_excluded, new_excluded] = captured.map(|it| of_kept_tables(&it.excluded_columns));
        let [old_masked, new_masked] = captured.map(|it| of_kept_tables(&it.masked_columns));

        let added = &new_tables - &old_tables;
        let removed = &old_tables - &new_tables;
        let excluded = &new_excluded - &old_excluded;
        let masked = &new_masked - &old_masked;
        let revealed = &(&old_excluded | &old_masked) - &(&new_excluded | &new_masked);

        // The connectors can only follow a change from a shape that both have seen.
        let moves_tables = self.target.schema(&stored.sink) != self.target.schema(&plan.sink.config);
        let may_drop = CopySpec::of(&configs_of(plan)).may_drop_in_target;
        let begins_to_drop = may_drop && !CopySpec::of(stored).may_drop_in_target;
        if begins_to_drop && (moves_tables || !removed.is_empty() || !excluded.is_empty()) {
            let message = "the update that lets a copy drop things cannot also remove or move tables or columns";
            let remedy = "Run the update without other options first, and change the rest once the copy has caught up. \
                          To keep them in the target instead, add --drop-in-target=false.";
            return plan.sink.checks.push(check(CheckOutcome::Failure, "options", message, remedy));
        }

        let rows = if self.source.copies_automatically(&plan.source.config) { "with" } else { "without" };
        let addition = format!("Adds these tables, {rows} their existing rows");
        plan.source.changes.extend(sentence(&addition, &added));

        let revelation = sentence("Stops hiding the values of these columns", &revealed);
        plan.source.changes.extend(revelation.clone());
        plan.source.destructive_changes.extend(revelation);

        let effects = match may_drop {
            true => [
                "Drops these tables, if the copy owns them",
                "Drops these columns",
                "Copies the tables of these columns again, to replace their values",
            ],
            false => [
                "Keeps these tables and their rows until you drop them, but stops updating them",
                "Keeps these columns and their earlier values until you drop them",
                "May keep the earlier values of these columns until you copy their tables again",
            ],
        };
        let [for_tables, for_columns, for_values] = effects;
        let removals = [sentence(for_tables, &removed), sentence(for_columns, &excluded)].into_iter().flatten();

        plan.sink.destructive_changes.extend(removals.clone().filter(|_| may_drop));
        plan.sink.changes.extend(removals.chain(sentence(for_values, &(&masked | &revealed))));

        if [removed, excluded, masked].iter().any(|names| !names.is_empty()) {
            plan.notes.push(RETAINED_VALUES.to_owned());
        }
    }
}

/// Lists the settings that a connector gains or changes, if any.
pub(super) fn new_settings(stored: &Props, planned: &Props) -> Option<String> {
    let added = planned.iter().filter(|(name, value)| stored.get(*name) != Some(*value));

    sentence("Gets these settings", &added.map(|(name, value)| format!("{name}={value}")).collect())
}

fn warn_about_filters(connector: &mut PlannedConnector) {
    // The connection test reports an invalid chain.
    let Ok(settings) = StepSettings::parse_all(&connector.config) else { return };

    let plugins = settings.iter().flat_map(|step| step.predicate.iter().chain([&step.transformation]));
    let steps: Vec<ChainStep<'_>> =
        plugins.map(|it| ChainStep { alias: it.alias(), class: &it.class, settings: &it.settings }).collect();

    if may_leave_stale_rows(&steps) {
        let message =
            "a transformation drops changes, so a row that stops matching or is deleted can stay in the target";
        let remedy = "Filter the rows in the source database instead, as with the WHERE clause of a publication.";
        connector.checks.push(check(CheckOutcome::Warning, "transformations", message, remedy));
    }
}

fn table_names(captured: &CapturedTables) -> Names {
    let qualified =
        |(schema, name): &(Option<String>, String)| format!("{}.{name}", schema.as_ref().unwrap_or(&captured.database));
    let [all, skipped] =
        [&captured.tables, &captured.skipped_tables].map(|it| Names::from_iter(it.iter().map(qualified)));

    &all - &skipped
}

fn shown(value: Option<&str>, default: &str) -> String {
    value.filter(|value| !value.is_empty()).map_or_else(|| default.to_owned(), |value| format!("'{value}'"))
}

/// Returns `None` if there are no names.
fn sentence(start: &str, names: &Names) -> Option<String> {
    let first = Vec::from_iter(names.iter().take(NAMES_MAX).map(String::as_str)).join(", ");

    match names.len() {
        0 => None,
        1..=NAMES_MAX => Some(format!("{start}: {first}.")),
        count => Some(format!("{start}: {first} and {} others.", count - NAMES_MAX)),
    }
}
