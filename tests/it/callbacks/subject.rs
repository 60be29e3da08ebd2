//! Builds connector configs in which one component is faulty.

use connect_api::Props;

use crate::support::faulty::{
    BLOCKING_SINK, BLOCKING_SOURCE, CONVERTER, HEADER_CONVERTER, PREDICATE, SINK, SOURCE, TRANSFORMATION,
};

/// The component whose callback is faulty.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Component {
    Connector,
    SourceTask,
    SinkTask,
    SourceTransformation,
    SinkTransformation,
    SourcePredicate,
    SinkPredicate,
    SourceKeyConverter,
    SinkKeyConverter,
    SourceValueConverter,
    SinkValueConverter,
    SourceHeaderConverter,
    SinkHeaderConverter,
    /// No plugin: the worker's own write of source offsets.
    SourceOffsets,
    /// No plugin: the worker's own commit of sink offsets.
    SinkOffsets,
}

use Component::*;

impl Component {
    /// Returns the name used in the documentation.
    pub fn title(self) -> &'static str {
        match self {
            Connector => "connector",
            SourceTask => "source task",
            SinkTask => "sink task",
            SourceTransformation => "source transformation",
            SinkTransformation => "sink transformation",
            SourcePredicate => "source predicate",
            SinkPredicate => "sink predicate",
            SourceKeyConverter => "source key converter",
            SinkKeyConverter => "sink key converter",
            SourceValueConverter => "source value converter",
            SinkValueConverter => "sink value converter",
            SourceHeaderConverter => "source header converter",
            SinkHeaderConverter => "sink header converter",
            SourceOffsets => "source offsets",
            SinkOffsets => "sink offsets",
        }
    }

    pub fn is_sink(self) -> bool {
        matches!(
            self,
            SinkTask
                | SinkTransformation
                | SinkPredicate
                | SinkKeyConverter
                | SinkValueConverter
                | SinkHeaderConverter
                | SinkOffsets
        )
    }

    /// Returns whether the component's callbacks are async and can therefore wait without holding a thread.
    pub fn is_async(self) -> bool {
        matches!(self, Connector | SourceTask | SinkTask)
    }
}

/// Returns the config of connector `name` with a faulty `component`. `faults` holds the `fault.*` settings without
/// their prefix. A sink reads `topic`; a source writes to its own topic.
pub fn faulty_config(component: Component, blocking: bool, topic: &str, name: &str, faults: &[(&str, &str)]) -> Props {
    let mut config = Props::new();
    let mut set = |name: &str, value: &str| drop(config.insert(name.to_owned(), value.to_owned()));
    set(
        "connector.class",
        match (component.is_sink(), blocking) {
            (false, false) => SOURCE,
            (false, true) => BLOCKING_SOURCE,
            (true, false) => SINK,
            (true, true) => BLOCKING_SINK,
        },
    );
    if component.is_sink() {
        set("topics", topic);
    } else {
        set("topic", &own_topic(name));
        set("source.rate", "50");
        set("source.header", "yes");
    }
    let (prefix, parts): (&str, &[(&str, &str)]) = match component {
        Connector | SourceTask | SinkTask | SourceOffsets | SinkOffsets => ("", &[]),
        SourceTransformation | SinkTransformation => {
            ("transforms.t.", &[("transforms", "t"), ("transforms.t.type", TRANSFORMATION)])
        }
        SourcePredicate | SinkPredicate => (
            "predicates.p.",
            &[
                ("transforms", "t"),
                ("transforms.t.type", TRANSFORMATION),
                ("transforms.t.predicate", "p"),
                ("predicates", "p"),
                ("predicates.p.type", PREDICATE),
            ],
        ),
        SourceKeyConverter | SinkKeyConverter => ("key.converter.", &[("key.converter", CONVERTER)]),
        SourceValueConverter | SinkValueConverter => ("value.converter.", &[("value.converter", CONVERTER)]),
        SourceHeaderConverter | SinkHeaderConverter => ("header.converter.", &[("header.converter", HEADER_CONVERTER)]),
    };
    parts.iter().for_each(|(name, value)| set(name, value));
    faults.iter().for_each(|(fault, value)| set(&format!("{prefix}fault.{fault}"), value));
    if !prefix.is_empty() {
        set(&format!("{prefix}fault.key"), name);
    }
    config
}

/// Returns the topic that the faulty source connector `name` writes to.
pub fn own_topic(name: &str) -> String {
    format!("{name}-topic")
}
