//! Gives a copy the settings with which its topics have blocks of rows. It does no I/O.

use connect_api::Props;
use connect_backend::TopicDescription;
use connect_config::WorkerConfig;
use connect_copy::CopyConnector;
use connect_copy::preset::{
    Preset, compacts, has_default_headers, keyed_topic_setting, per_record_setting, writes_blocks,
};
use connect_copy::settings::set;
use connect_rest_model::ReplicationPlan;

use super::options::OptionMapper;
use super::plan::{EVENTS_LINGER, forbidden_override, suits_brokers};

pub(super) const PRIVATE_TOPICS: &str = "The copy's topics are private: their format and the settings that produce it may \
    change between releases. A program that reads change events needs a copy from `connect-node replicate`.";

const CONSUMERS_LOSE: &str = "Writes blocks of rows to its topics from now on, without reading the tables again. Other \
    consumers of these topics lose the change events: they cannot read blocks, which have no record keys and no old \
    rows of tables with a key. Transformations cannot be used either.";

/// Says why a copy cannot have private topics.
fn rejection(reason: &str) -> String {
    format!("`copy` sends rows in blocks, but {reason}; use `connect-node replicate` instead")
}

fn preset_of(plugin: &dyn CopyConnector) -> Result<Preset, String> {
    plugin.preset().ok_or_else(|| rejection(&format!("{} does not support them", plugin.title())))
}

/// Fails if a setting that the user has given for a new connector does not work with its preset.
pub(super) fn check_requested(plugin: &dyn CopyConnector, requested: &Props) -> Result<(), String> {
    let overridden = preset_of(plugin)?.overridden_setting(requested);

    reject_setting(overridden.or_else(|| per_record_setting(requested)))?;
    check_topic_creation(requested)
}

fn check_topic_creation(config: &Props) -> Result<(), String> {
    match keyed_topic_setting(config) {
        Some(setting) => Err(topic_rejection(&format!("the setting {setting} allows others"))),
        None => Ok(()),
    }
}

/// Fails if an existing topic would reorder or reject blocks, which have no key.
pub(super) fn check_topic(topic: &TopicDescription) -> Result<(), String> {
    let TopicDescription { name, partitions, .. } = topic;

    if *partitions > 1 {
        return Err(topic_rejection(&format!("{name} has {partitions} partitions")));
    }
    if topic.setting("cleanup.policy").is_some_and(compacts) {
        return Err(topic_rejection(&format!("{name} is compacted")));
    }
    Ok(())
}

fn topic_rejection(finding: &str) -> String {
    rejection(&format!("they need topics with one partition and no compaction, and {finding}"))
}

fn reject_setting(setting: Option<&str>) -> Result<(), String> {
    match setting {
        Some(setting) => Err(rejection(&format!("the setting {setting} needs a record for each row"))),
        None => Ok(()),
    }
}

/// Applies the preset to the settings of a new connector.
pub(super) fn apply_preset(plugin: &dyn CopyConnector, preset: Option<Preset>, config: &mut Props) {
    if let Some(preset) = preset {
        apply(preset, plugin, config);
    }
}

fn apply(preset: Preset, plugin: &dyn CopyConnector, config: &mut Props) {
    let recommended = plugin.recommended();
    let mut standard = recommended.general;
    standard.extend(recommended.copy_only);
    set(&mut standard, &[EVENTS_LINGER]);

    preset.apply(config, &standard);
}

impl OptionMapper {
    /// Adds the preset to the plan of an update.
    pub fn convert(&self, plan: &mut ReplicationPlan, worker: &WorkerConfig) -> Result<(), String> {
        let begins_blocks = !writes_blocks(&plan.source.config);
        let source: &dyn CopyConnector = self.source;
        let target: &dyn CopyConnector = self.target;

        let source_preset = self.source.preset_for(self.target).map_or_else(|| preset_of(source), Ok)?;
        let sides = [(source, source_preset, &mut plan.source), (target, preset_of(target)?, &mut plan.sink)];

        for (plugin, preset, connector) in sides {
            reject_setting(per_record_setting(&connector.config))?;
            check_topic_creation(&connector.config)?;

            // The preset's converter could not read the headers that are already in the topics.
            if !has_default_headers(&connector.config, &worker.header_converter.class) {
                return Err(rejection(
                    "they need the default header.converter, and this copy uses the worker's other one",
                ));
            }

            let earlier = connector.config.clone();
            apply(preset, plugin, &mut connector.config);
            connector.config.retain(|name, _| {
                earlier.contains_key(name)
                    || (forbidden_override(worker, name).is_none() && suits_brokers(&worker.bootstrap_servers, name))
            });
        }

        plan.source.changes.extend(begins_blocks.then(|| CONSUMERS_LOSE.to_owned()));
        Ok(())
    }
}
