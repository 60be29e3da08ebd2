//! Defines the connection test, in which a plugin tries a configuration against the external system before it is saved.
//! Java has no equivalent.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::record::SinkRecord;
use crate::schema::SchemaRef;

/// How one check of a connection test ended, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TestOutcome {
    /// The connector has what it needs.
    Passed,
    /// The check could not be made.
    Skipped,
    /// The connector will run, but perhaps not as intended.
    Warning,
    /// The connector will fail or stall.
    Failed,
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TestFinding {
    /// What was checked, such as `login` or `publication`. A subject can have several findings.
    pub subject: String,
    /// How the check ended.
    pub outcome: TestOutcome,
    /// What was found. It may name fields and types, but must not quote the values of records.
    pub message: String,
    /// The setting to change or to check.
    pub setting: Option<String>,
    /// What to do about it.
    pub remedy: String,
}

/// The tables that a change data capture source would read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CapturedTables {
    /// The value of `source.connector` in the change events, such as `postgresql`.
    pub connector: String,
    /// The name of the database.
    pub database: String,
    /// Identifies the database under all of its addresses.
    pub fingerprint: Option<String>,
    /// The schema, if the database has schemas, and the name of each table.
    pub tables: Vec<(Option<String>, String)>,
    /// The `tables` that a sink need not prepare for, such as those that the source selects but cannot read yet.
    pub skipped_tables: Vec<(Option<String>, String)>,
    /// The columns that the settings omit, as `SCHEMA.TABLE.COLUMN`.
    pub excluded_columns: Vec<String>,
    /// The columns whose values the settings mask, as `SCHEMA.TABLE.COLUMN`.
    pub masked_columns: Vec<String>,
    /// The masked columns that have the same value in each row.
    pub constant_columns: Vec<String>,
    /// The columns and keys of the `tables`, as far as the source reports them.
    pub definitions: Vec<CapturedTable>,
}

/// The columns that the change events of a table would have.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CapturedTable {
    /// The schema, if the database has schemas, and the name.
    pub name: (Option<String>, String),
    /// The name of each column, and the schema of its field.
    pub columns: Vec<(String, SchemaRef)>,
    /// Whether the events have a key.
    pub has_key: bool,
}

impl CapturedTable {
    /// Creates the definition from the values of its fields.
    pub fn new(name: (Option<String>, String), columns: Vec<(String, SchemaRef)>, has_key: bool) -> Self {
        CapturedTable { name, columns, has_key }
    }
}

impl CapturedTables {
    /// Creates the list from the values of its fields.
    pub fn new(
        connector: &str,
        database: &str,
        fingerprint: Option<String>,
        tables: Vec<(Option<String>, String)>,
    ) -> Self {
        CapturedTables {
            connector: connector.to_owned(),
            database: database.to_owned(),
            fingerprint,
            tables,
            ..CapturedTables::default()
        }
    }
}

/// Gives a plugin the input of a connection test, and collects its findings. Clones share the findings, so those that
/// were reported before a timeout are kept. See [`Connector::test_connection`](crate::Connector::test_connection).
#[derive(Clone, Default)]
pub struct ConnectionTest {
    topics: Arc<[String]>,
    samples: Arc<[SinkRecord]>,
    is_sink: bool,
    has_offsets: Option<bool>,
    other_sinks: Arc<[String]>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    findings: Vec<TestFinding>,
    current_step: Option<(String, String)>,
    captured_tables: Option<CapturedTables>,
}

impl ConnectionTest {
    /// Creates a test with these [`topics`](ConnectionTest::topics) and [`samples`](ConnectionTest::samples).
    pub fn new(topics: Vec<String>, samples: Vec<SinkRecord>) -> Self {
        ConnectionTest { topics: topics.into(), samples: samples.into(), ..ConnectionTest::default() }
    }

    /// Sets [`ConnectionTest::is_sink`].
    #[must_use]
    pub fn for_sink(self, is_sink: bool) -> Self {
        ConnectionTest { is_sink, ..self }
    }

    /// Sets [`ConnectionTest::has_offsets`].
    #[must_use]
    pub fn with_offsets(self, has_offsets: Option<bool>) -> Self {
        ConnectionTest { has_offsets, ..self }
    }

    /// Sets [`ConnectionTest::other_sinks`].
    #[must_use]
    pub fn with_other_sinks(self, names: Vec<String>) -> Self {
        ConnectionTest { other_sinks: names.into(), ..self }
    }

    /// For the sink of a planned database copy, returns the other sinks of the cluster that write to its database.
    pub fn other_sinks(&self) -> &[String] {
        &self.other_sinks
    }

    /// Returns whether the connector is a sink. A converter then only has to read.
    pub fn is_sink(&self) -> bool {
        self.is_sink
    }

    /// Returns whether a source has committed offsets, and so would resume instead of starting anew. `None` for a sink,
    /// and if the offsets could not be read.
    pub fn has_offsets(&self) -> Option<bool> {
        self.has_offsets
    }

    /// Returns the topic names that a sink task would see, as far as they are known. Empty for a source.
    pub fn topics(&self) -> &[String] {
        &self.topics
    }

    /// Returns a few records of a sink's topics as `put` would receive them, after conversion and transformation. Empty
    /// for a source, and if the topics are empty or the caller may not read them.
    pub fn samples(&self) -> &[SinkRecord] {
        &self.samples
    }

    /// Reports the tables that a source would read.
    pub fn set_captured_tables(&self, tables: CapturedTables) {
        self.lock().captured_tables = Some(tables);
    }

    /// Returns the tables that a source has reported. A sink gets them if it is tested together with its source.
    pub fn captured_tables(&self) -> Option<CapturedTables> {
        self.lock().captured_tables.clone()
    }

    /// Says what the plugin does next, such as "connecting to db:5432", and which setting that depends on. If the test
    /// times out, its result names the last step.
    pub fn begin(&self, step: impl Into<String>, setting: &str) {
        self.lock().current_step = Some((step.into(), setting.to_owned()));
    }

    /// Reports that a check has passed.
    pub fn passed(&self, subject: &str, message: impl Into<String>) {
        self.add(subject, TestOutcome::Passed, None, message.into(), String::new());
    }

    /// Reports that a check could not be made, and why.
    pub fn skipped(&self, subject: &str, message: impl Into<String>) {
        self.add(subject, TestOutcome::Skipped, None, message.into(), String::new());
    }

    /// Reports something that lets the connector run, but perhaps not as intended.
    pub fn warning(&self, subject: &str, setting: &str, message: impl Into<String>, remedy: impl Into<String>) {
        self.add(subject, TestOutcome::Warning, Some(setting), message.into(), remedy.into());
    }

    /// Reports something that would make the connector fail or stall.
    pub fn failed(&self, subject: &str, setting: &str, message: impl Into<String>, remedy: impl Into<String>) {
        self.add(subject, TestOutcome::Failed, Some(setting), message.into(), remedy.into());
    }

    /// Returns the findings in the order in which they were reported. Used by the runtime and by tests.
    pub fn findings(&self) -> Vec<TestFinding> {
        self.lock().findings.clone()
    }

    /// Runtime use only. Returns the arguments of the last call to [`ConnectionTest::begin`].
    pub fn current_step(&self) -> Option<(String, String)> {
        self.lock().current_step.clone()
    }

    fn add(&self, subject: &str, outcome: TestOutcome, setting: Option<&str>, message: String, remedy: String) {
        let (subject, setting) = (subject.to_owned(), setting.map(str::to_owned));
        self.lock().findings.push(TestFinding { subject, outcome, message, setting, remedy });
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
