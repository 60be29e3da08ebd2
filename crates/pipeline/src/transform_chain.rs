//! Applies a connector's transformations in order, each to all records or to those that match a predicate (KIP-66,
//! KIP-585).

mod queue;

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use connect_api::{ConnectError, HealthReporter, Predicate, Props, Record, Result, Transformation};

use super::chain_settings::{NamedPlugin, StepSettings};
use super::failure::join_causes;
use connect_metrics::StepCounters;
use connect_tap::{Outcome, Snapshot, Step, Trace};
pub use queue::Finished;
use queue::Queued;

/// One configured transformation.
struct TransformStep {
    /// The name listed in `transforms`.
    alias: String,
    transformation: Box<dyn Transformation>,
    /// Selects the records to transform. `None` selects all records.
    predicate: Option<Box<dyn Predicate>>,
    /// What the names of the predicate's settings start with.
    predicate_prefix: String,
    /// Whether the predicate's result is inverted.
    negate: bool,
    /// Where to count the records that the step drops, and the step's index there.
    counters: Option<(Arc<StepCounters>, usize)>,
}

/// The failure of a step.
#[derive(Debug)]
pub struct ChainError {
    /// The step's zero-based index in the chain.
    pub index: usize,
    /// The step's name in the configuration.
    pub alias: String,
    /// The error from the transformation or its predicate. The error's kind determines whether the record is retried,
    /// skipped or fails the task.
    pub source: ConnectError,
}

impl fmt::Display for ChainError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "transformation '{}' (number {} of the chain) failed", self.alias, self.index + 1)
    }
}

impl std::error::Error for ChainError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.source)
    }
}

/// An ordered list of transformations. An empty chain passes records through unchanged.
#[derive(Default)]
pub struct TransformChain {
    steps: Vec<TransformStep>,
    /// The index and input record of a failed step, saved for a retry. Boxed because few tasks ever need it.
    saved: Option<Box<(usize, Record)>>,
    takes_batches: bool,
    /// The records that pass the steps together.
    queue: VecDeque<Queued>,
}

impl TransformChain {
    /// Builds the chain from a connector's configuration. The closures create a plugin from a class name and the
    /// settings under the plugin's alias. Errors name the setting and have the plugin's error as their cause.
    pub fn from_props(
        props: &Props,
        transformation: impl Fn(&str, &Props) -> Result<Box<dyn Transformation>>,
        predicate: impl Fn(&str, &Props) -> Result<Box<dyn Predicate>>,
    ) -> Result<Self> {
        let make_step = |step: StepSettings| {
            let transformation = step.transformation.transformation(&transformation)?;
            let predicate = step.predicate.as_ref().map(|plugin| plugin.predicate(&predicate)).transpose()?;
            let predicate_prefix = step.predicate.map(|plugin| plugin.prefix).unwrap_or_default();

            Ok(TransformStep {
                alias: step.alias,
                transformation,
                predicate,
                predicate_prefix,
                negate: step.negate,
                counters: None,
            })
        };
        let mut steps = StepSettings::parse_all(props)?.into_iter().map(make_step).collect::<Result<Vec<_>>>()?;
        let takes_batches = steps.iter_mut().any(|step| step.transformation.as_batch().is_some());

        Ok(TransformChain { steps, takes_batches, ..TransformChain::default() })
    }

    /// Counts the records that each transformation drops.
    pub fn with_counters(mut self, counters: Option<Arc<StepCounters>>) -> Self {
        for (index, step) in self.steps.iter_mut().enumerate() {
            step.counters = counters.clone().map(|counters| (counters, index));
        }
        self
    }

    /// Lets the transformations and predicates report conditions.
    pub fn with_health(mut self, health: &HealthReporter) -> Self {
        for step in &mut self.steps {
            step.transformation.set_health(health.with_prefix(&format!("transforms.{}.", step.alias)));

            if let Some(predicate) = &mut step.predicate {
                predicate.set_health(health.with_prefix(&step.predicate_prefix));
            }
        }
        self
    }

    pub(super) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Applies all transformations. Returns `None` if one of them dropped the record. The record is consumed, even on
    /// error.
    pub fn apply(&mut self, mut record: Record) -> std::result::Result<Option<Record>, ChainError> {
        for (index, step) in self.steps.iter_mut().enumerate() {
            match step.apply_to(&mut record) {
                Ok(true) => {}
                Ok(false) => return Ok(None),
                Err(source) => return Err(ChainError { index, alias: step.alias.clone(), source }),
            }
        }
        Ok(Some(record))
    }

    /// Like `apply`, but saves the failing step's input for a retry. Earlier transformations must not see the record
    /// twice, because a transformation that deduplicates would drop it.
    pub(super) fn apply_retriable(&mut self, record: Record) -> std::result::Result<Option<Record>, ChainError> {
        self.apply_from(0, record)
    }

    /// Like `apply_retriable`, but adds what each step does with the record to `trace`.
    pub(super) fn apply_traced(
        &mut self,
        mut record: Record,
        trace: &mut Trace,
    ) -> std::result::Result<Option<Record>, ChainError> {
        for (index, step) in self.steps.iter_mut().enumerate() {
            let (input, traced) = (record.clone(), Step::Transformation(step.alias.clone()));
            let is_kept =
                step.selects(&record).and_then(|selected| selected.then(|| step.transform(&mut record)).transpose());
            match is_kept {
                Ok(None) => trace.steps.push((traced, Outcome::Bypassed)),
                Ok(Some(true)) => trace.pass(traced, Snapshot::of_data(&record)),
                Ok(Some(false)) => {
                    trace.steps.push((traced, Outcome::Filtered));
                    return Ok(None);
                }
                Err(source) => {
                    trace.reject(traced, &join_causes(&source, "\n"));
                    self.saved = Some(Box::new((index, input)));
                    return Err(ChainError { index, alias: step.alias.clone(), source });
                }
            }
        }
        Ok(Some(record))
    }

    /// Resumes the saved record at the step that failed. The outer `None` means that no record is saved, and the rest
    /// is as for `apply`.
    pub(super) fn resume_saved(&mut self) -> Option<std::result::Result<Option<Record>, ChainError>> {
        let (first, record) = *self.saved.take()?;
        Some(self.apply_from(first, record))
    }

    /// Saves a record that has passed all steps, so that a retry skips them.
    pub(super) fn save_transformed(&mut self, record: Record) {
        self.saved = Some(Box::new((self.steps.len(), record)));
    }

    /// Discards the saved record.
    pub(super) fn clear_saved(&mut self) {
        self.saved = None;
    }

    fn apply_from(&mut self, first: usize, mut record: Record) -> std::result::Result<Option<Record>, ChainError> {
        for (index, step) in self.steps.iter_mut().enumerate().skip(first) {
            let input = record.clone();
            match step.apply_to(&mut record) {
                Ok(true) => {}
                Ok(false) => return Ok(None),
                Err(source) => {
                    self.saved = Some(Box::new((index, input)));
                    return Err(ChainError { index, alias: step.alias.clone(), source });
                }
            }
        }
        Ok(Some(record))
    }
}

impl TransformStep {
    /// Transforms the record in place if the step applies to it. Returns `false` if the record is dropped.
    fn apply_to(&mut self, record: &mut Record) -> Result<bool> {
        if self.selects(record)? { self.transform(record) } else { Ok(true) }
    }

    /// Transforms the record in place, regardless of the predicate. Returns `false` if the record is dropped.
    #[inline]
    fn transform(&mut self, record: &mut Record) -> Result<bool> {
        let is_kept = self.transformation.apply_to(record)?;
        if !is_kept {
            self.count_filtered();
        }
        Ok(is_kept)
    }

    #[inline]
    fn count_filtered(&self) {
        if let Some((counters, index)) = &self.counters {
            counters.count_filtered(*index, 1);
        }
    }

    /// Returns whether the transformation applies to this record.
    fn selects(&mut self, record: &Record) -> Result<bool> {
        match &mut self.predicate {
            Some(predicate) => Ok(predicate.test(record)? != self.negate),
            None => Ok(true),
        }
    }
}

impl NamedPlugin {
    /// Creates and configures this transformation. `create` takes the class name and the settings.
    pub fn transformation(
        &self,
        create: impl Fn(&str, &Props) -> Result<Box<dyn Transformation>>,
    ) -> Result<Box<dyn Transformation>> {
        let mut transformation = create_plugin(self, create)?;
        transformation.configure(&self.settings).map_err(|error| settings_error(self, error))?;

        Ok(transformation)
    }

    /// Like [`NamedPlugin::transformation`], for a predicate.
    pub fn predicate(&self, create: impl Fn(&str, &Props) -> Result<Box<dyn Predicate>>) -> Result<Box<dyn Predicate>> {
        let mut predicate = create_plugin(self, create)?;
        predicate.configure(&self.settings).map_err(|error| settings_error(self, error))?;

        Ok(predicate)
    }
}

fn create_plugin<T>(plugin_settings: &NamedPlugin, lookup: impl Fn(&str, &Props) -> Result<T>) -> Result<T> {
    let NamedPlugin { prefix, class, settings } = plugin_settings;
    lookup(class, settings).map_err(|error| {
        let message = format!("{prefix}type is '{class}', which cannot be used");
        ConnectError::new(error.kind(), message).with_setting(format!("{prefix}type")).caused_by(error)
    })
}

/// Prefixes a plugin's configuration error with the names of the affected settings. The error kind is preserved.
fn settings_error(plugin_settings: &NamedPlugin, error: ConnectError) -> ConnectError {
    let message = format!("invalid {}* settings: {error}", plugin_settings.prefix);
    let mut settings_error = ConnectError::new(error.kind(), message).with_remedy_of(&error);

    if let Some(setting) = error.setting() {
        settings_error = settings_error.with_setting(format!("{}{setting}", plugin_settings.prefix));
    }

    // The message already includes the error, so attach it only if it has causes of its own.
    if std::error::Error::source(&error).is_some() { settings_error.caused_by(error) } else { settings_error }
}

#[cfg(test)]
mod tests {
    use connect_api::{ConfigDef, ErrorKind, SchemaAndValue};

    use super::*;
    use crate::chain_settings::{NEGATE_CONFIG, PREDICATE_CONFIG};

    /// Appends a suffix to the topic; drops the topic `drop` and fails on `fail`.
    #[derive(Default)]
    struct Suffix(String);

    impl Transformation for Suffix {
        fn config(&self) -> ConfigDef {
            ConfigDef::new()
        }

        fn configure(&mut self, props: &Props) -> Result<()> {
            assert!(!props.contains_key(PREDICATE_CONFIG) && !props.contains_key(NEGATE_CONFIG));
            self.0 = props.get("suffix").cloned().ok_or_else(|| ConnectError::config("suffix is missing"))?;
            Ok(())
        }

        fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
            match &*record.topic {
                "drop" => Ok(None),
                "fail" => Err(ConnectError::retriable("failed")),
                topic => {
                    record.topic = format!("{topic}{}", self.0).into();
                    Ok(Some(record))
                }
            }
        }
    }

    /// Matches topics that start with a prefix.
    #[derive(Default)]
    struct TopicHasPrefix(String);

    impl Predicate for TopicHasPrefix {
        fn config(&self) -> ConfigDef {
            ConfigDef::new()
        }

        fn configure(&mut self, props: &Props) -> Result<()> {
            self.0 = props["prefix"].clone();
            Ok(())
        }

        fn test(&mut self, record: &Record) -> Result<bool> {
            match &*record.topic {
                "unclear" => Err(ConnectError::data("predicate failed")),
                topic => Ok(topic.starts_with(&self.0)),
            }
        }
    }

    fn chain(settings: &[(&str, &str)]) -> Result<TransformChain> {
        let props = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        TransformChain::from_props(
            &props,
            |class, _| match class {
                "Suffix" => Ok(Box::<Suffix>::default()),
                _ => Err(ConnectError::config("unknown class")),
            },
            |_, _| Ok(Box::<TopicHasPrefix>::default()),
        )
    }

    fn transformed_topic(chain: &mut TransformChain, topic: &str) -> Option<String> {
        chain.apply(record(topic)).unwrap().map(|record| record.topic.to_string())
    }

    fn record(topic: &str) -> Record {
        Record::new(topic, SchemaAndValue::NULL)
    }

    const TWO_SUFFIX_STEPS: &[(&str, &str)] = &[
        ("transforms", "b, a"),
        ("transforms.a.type", "Suffix"),
        ("transforms.a.suffix", "A"),
        ("transforms.b.type", " Suffix "),
        ("transforms.b.suffix", "B"),
    ];

    #[test]
    fn transformations_follow_the_order_of_the_list() {
        let mut chain = chain(TWO_SUFFIX_STEPS).unwrap();
        assert_eq!(transformed_topic(&mut chain, "t"), Some("tBA".to_owned()));
        assert_eq!(transformed_topic(&mut chain, "drop"), None);
    }

    #[test]
    fn empty_chain_passes_records_through() {
        for settings in [&[][..], &[("transforms", " ")]] {
            let mut chain = chain(settings).unwrap();
            assert!(chain.is_empty());
            assert_eq!(transformed_topic(&mut chain, "t"), Some("t".to_owned()));
        }
    }

    #[test]
    fn predicates_select_records_and_negate_inverts_them() {
        let chain_with_negate = |negate| {
            let mut settings = TWO_SUFFIX_STEPS.to_vec();
            settings.extend([
                ("predicates", "p"),
                ("predicates.p.type", "Begins"),
                ("predicates.p.prefix", "x"),
                ("transforms.a.predicate", "p"),
                ("transforms.a.negate", negate),
            ]);
            chain(&settings).unwrap()
        };
        assert_eq!(transformed_topic(&mut chain_with_negate("false"), "x"), Some("xBA".to_owned()));
        assert_eq!(transformed_topic(&mut chain_with_negate("false"), "t"), Some("tB".to_owned()));
        assert_eq!(transformed_topic(&mut chain_with_negate(" TRUE"), "x"), Some("xB".to_owned()));
        assert_eq!(transformed_topic(&mut chain_with_negate("true"), "t"), Some("tBA".to_owned()));
    }

    #[test]
    fn errors_name_the_step() {
        let mut settings = TWO_SUFFIX_STEPS.to_vec();
        settings.extend([
            ("predicates", "p"),
            ("predicates.p.type", "Begins"),
            ("predicates.p.prefix", ""),
            ("transforms.a.predicate", "p"),
        ]);
        let mut chain = chain(&settings).unwrap();
        let error = chain.apply(record("fail")).unwrap_err();
        assert_eq!((error.index, error.alias.as_str(), error.source.kind()), (0, "b", ErrorKind::Retriable));
        chain.steps.remove(0);
        let error = chain.apply(record("unclear")).unwrap_err();
        assert_eq!((error.index, error.alias.as_str(), error.source.kind()), (0, "a", ErrorKind::Data));
        assert_eq!(error.to_string(), "transformation 'a' (number 1 of the chain) failed");
    }

    #[test]
    fn retried_record_resumes_at_the_failed_step() {
        let mut chain = chain(TWO_SUFFIX_STEPS).unwrap();
        // The first step produces a topic name on which the second step fails.
        let input = Record::new("fa", SchemaAndValue::NULL);
        chain.steps[0].transformation = Box::new(Suffix("il".to_owned()));
        for _ in 0..2 {
            let error = chain.resume_saved().unwrap_or_else(|| chain.apply_retriable(input.clone())).unwrap_err();
            assert_eq!((error.index, error.alias.as_str()), (1, "a"));
        }
        let (first, record) = *chain.saved.take().unwrap();
        assert_eq!((first, &*record.topic), (1, "fail"), "the first step was applied only once");
        chain.save_transformed(record);
        let passed = chain.resume_saved().unwrap().unwrap().unwrap();
        assert_eq!(&*passed.topic, "fail", "all steps are done");
        assert!(chain.resume_saved().is_none());
    }

    #[test]
    fn errors_name_the_invalid_setting() {
        let cases: &[(&[(&str, &str)], &str)] = &[
            (&[("transforms", "a")], "transforms.a.type is missing"),
            (&[("transforms", "a"), ("transforms.a.type", "Nope")], "transforms.a.type is 'Nope'"),
            (&[("transforms", "a,,b")], "empty name"),
            (&[("transforms", "a,b,a")], "'a' twice"),
            (
                &[("transforms", "a"), ("transforms.a.type", "Suffix")],
                "invalid transforms.a.* settings: suffix is missing",
            ),
            (&[("transforms", "a"), ("transforms.a.negate", "maybe")], "transforms.a.negate is 'maybe'"),
            (
                &[
                    ("transforms", "a"),
                    ("transforms.a.type", "Suffix"),
                    ("transforms.a.suffix", "A"),
                    ("transforms.a.predicate", "p"),
                ],
                "transforms.a.predicate is 'p', which is not listed in predicates",
            ),
        ];
        for (settings, message) in cases {
            let error = chain(settings).err().unwrap();
            assert_eq!(error.kind(), ErrorKind::Config);
            assert!(error.message().contains(message), "{error}");
        }
    }

    #[test]
    fn aliases_with_common_prefix_keep_their_own_settings() {
        let mut chain = chain(&[
            ("transforms", "a,ab"),
            ("transforms.a.type", "Suffix"),
            ("transforms.a.suffix", "1"),
            ("transforms.ab.type", "Suffix"),
            ("transforms.ab.suffix", "2"),
        ])
        .unwrap();
        assert_eq!(transformed_topic(&mut chain, "t"), Some("t12".to_owned()));
    }
}
