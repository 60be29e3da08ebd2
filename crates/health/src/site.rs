//! Maps a failure to the step of the pipeline in which it occurred.

use connect_rest_model::FailureView;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FailedStep {
    /// Before any plugin was started.
    Configuration,
    /// The converter of the `key`, the `value` or a `header`.
    Converter(&'static str),
    /// The transformation with this alias.
    Transformation(String),
    /// A sink task could not write a batch.
    Put,
    /// Any other callback of the connector or task.
    Connector,
    Kafka,
    /// The status is from a Java worker, or does not tell.
    Unknown,
}

impl FailedStep {
    pub(crate) fn of(failure: &FailureView) -> FailedStep {
        let step = failure.step.as_deref().unwrap_or_default();

        match failure.phase.as_deref() {
            Some("configure") => FailedStep::Configuration,
            Some("convert") => {
                FailedStep::Converter(["key", "header"].into_iter().find(|part| *part == step).unwrap_or("value"))
            }
            Some("transform") => FailedStep::Transformation(step.to_owned()),
            Some("put") => FailedStep::Put,
            Some("send" | "ack" | "consume" | "offset write" | "offset commit") => FailedStep::Kafka,
            None | Some("idle") => FailedStep::Unknown,
            Some(_) => FailedStep::Connector,
        }
    }

    /// Returns the name that a setting of this step's plugin has in the connector's configuration.
    pub(crate) fn qualify(&self, setting: &str) -> String {
        match self {
            FailedStep::Converter(part) => format!("{part}.converter.{setting}"),
            FailedStep::Transformation(alias) => format!("transforms.{alias}.{setting}"),
            _ => setting.to_owned(),
        }
    }
}
