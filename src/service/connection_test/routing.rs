//! Derives the topic names that a sink task would see, for topics whose records are not available.

use connect_api::{Props, Record, Result, SchemaAndValue};
use connect_pipeline::{NamedPlugin, StepSettings};

use crate::plugins::Registry;
use crate::runtime::task_runner;
use crate::runtime::wall_clock::wall_clock_ms;

/// What a transformation does to the topic of a record.
enum Routing {
    None,
    /// It renames or drops whole topics, whatever the content of their records.
    ByName,
    /// It may choose the topic from the key, the value or the headers.
    ByContent,
}

/// Returns the names after the transformations, or `None` if they depend on the records. Runs plugin code.
pub(in crate::service) fn routed_names(
    registry: &Registry,
    connector: &Props,
    topics: &[String],
) -> Result<Option<Vec<String>>> {
    let mut routers = Vec::new();
    for step in StepSettings::parse_all(connector)? {
        match routing_of(&step) {
            Routing::None => {}
            Routing::ByName => routers.push(step.alias),
            Routing::ByContent => return Ok(None),
        }
    }

    let mut settings = connector.clone();
    settings.insert("transforms".to_owned(), routers.join(","));
    let mut chain = task_runner::transformations(registry, &settings)?;

    let mut names = Vec::new();
    for topic in topics {
        let record = Record { timestamp: Some(wall_clock_ms()), ..Record::new(topic.as_str(), SchemaAndValue::NULL) };
        let Ok(routed) = chain.apply(record) else { return Ok(None) };
        names.extend(routed.map(|record| record.topic.to_string()));
    }
    Ok(Some(names))
}

/// Plugins do not declare whether they route records, so this goes by their names and settings.
fn routing_of(step: &StepSettings) -> Routing {
    let class = simple_name(&step.transformation);
    let selects_by_name = step.predicate.as_ref().is_none_or(|predicate| simple_name(predicate) == "TopicNameMatches");
    let has_route = step.transformation.settings.keys().any(|setting| setting.starts_with("route."));
    let has_topic = step.transformation.settings.contains_key("topic");

    match class {
        "RegexRouter" | "TimestampRouter" | "Filter" if selects_by_name && !is_scripted(step) => Routing::ByName,
        "Expression" | "ExpressionTransformation" if has_topic => Routing::ByContent,
        _ if has_route || class.contains("Router") || class.contains("Topic") => Routing::ByContent,
        _ => Routing::None,
    }
}

/// Debezium and Confluent also have a `Filter`, which evaluates a condition on each record.
fn is_scripted(step: &StepSettings) -> bool {
    step.transformation.settings.keys().any(|setting| setting.ends_with("condition"))
}

fn simple_name(plugin: &NamedPlugin) -> &str {
    plugin.class.trim().rsplit('.').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn names_are_derived_unless_they_depend_on_the_records() {
        let steps = props([
            ("transforms.unwrap.type", "io.debezium.transforms.ExtractNewRecordState"),
            ("transforms.route.type", "org.apache.kafka.connect.transforms.RegexRouter"),
            ("transforms.route.regex", r".*\.(.*)"),
            ("transforms.route.replacement", "$1"),
            ("transforms.outbox.type", "io.debezium.transforms.outbox.EventRouter"),
            ("transforms.cel.type", "Expression"),
            ("transforms.cel.topic", "value.country"),
            ("transforms.skip.type", "org.apache.kafka.connect.transforms.Filter"),
            ("transforms.skip.predicate", "audit"),
            ("transforms.clean.type", "org.apache.kafka.connect.transforms.Filter"),
            ("transforms.clean.predicate", "tombstone"),
            ("predicates", "audit,tombstone"),
            ("predicates.audit.type", "org.apache.kafka.connect.transforms.predicates.TopicNameMatches"),
            ("predicates.audit.pattern", ".*audit"),
            ("predicates.tombstone.type", "org.apache.kafka.connect.transforms.predicates.RecordIsTombstone"),
        ]);
        let (registry, topics) = (Registry::built_in(), ["shop.staff".to_owned(), "shop.audit".to_owned()]);

        for (aliases, expected) in [
            ("", Some("shop.staff,shop.audit")),
            ("unwrap,clean,route", Some("staff,audit")),
            ("skip,route", Some("staff")),
            ("outbox,route", None),
            ("cel", None),
        ] {
            let mut config = steps.clone();
            config.insert("transforms".to_owned(), aliases.to_owned());

            let names = routed_names(&registry, &config, &topics).unwrap();
            assert_eq!(names.map(|names| names.join(",")).as_deref(), expected, "{aliases}");
        }
    }
}
