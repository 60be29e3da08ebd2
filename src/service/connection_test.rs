//! Serves connection tests, which try a configuration against the systems that the connector would use.
//!
//! A test has the permission checks and the validation of a write. The plugin and the converters then make their own
//! checks concurrently. A sink first gets its topic names and a few records from the worker. A test stores nothing,
//! except for a history entry if its result may quote a record.

mod calls;
mod conflicts;
mod hiding_rules;
mod records;
mod report;
pub(super) mod routing;
mod sink_input;
#[cfg(test)]
mod tests;
mod topics;

use std::sync::Arc;
use std::time::Duration;

use connect_api::{ConnectionTest, Converter, Props, SinkRecord, TestFinding};
use connect_config::connector::ConfigWarning;
use connect_config::providers::{ResolveErrors, ResolvedConfig};
use connect_java_host::KillHandle;
use connect_pipeline::Converters;
use connect_rest_model::ConnectionTestResponse;
use connect_storage::records::{RawConfig, non_null_settings};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout, timeout_at};

use super::errors::reference_error;
use super::validation::{SettingError, errors_and_unused_settings};
use super::{HerderError, HerderResult, RequestContext, TrialConfig};
use crate::plugins::{InstalledPlugin, PluginFactory, known_jars};
use crate::runtime::deps::Deps;
use crate::runtime::executor::CALLS_MAX;
use crate::runtime::plugin_runtime::{default_converters, select};
use crate::runtime::{connector_offsets, connector_plugin, connector_runner, limits, mirror, references, task_runner};
use calls::Interruption;
use report::{Redactor, of_converter, setting_named_by};

/// The number of tests that a worker runs at once. Each makes up to three plugin calls at a time, so tests of systems
/// that hang still leave calls for writes.
pub(super) const TESTS_MAX: usize = CALLS_MAX / 4;

/// The time limit of a test, and also of the wait for its turn.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// How long to try to find out whether a source has offsets.
const OFFSETS_TIMEOUT: Duration = Duration::from_secs(2);

/// The subjects of the worker's own findings.
const CONFIGURATION: &str = "configuration";
const CONNECTION: &str = "connection";
const CONVERTERS: &str = "converters";

/// One connection test.
struct TestRun<'a> {
    context: &'a RequestContext,
    name: &'a str,
    deadline: Instant,
    /// The worker's own findings.
    findings: ConnectionTest,
}

/// A configuration that has passed its validation.
struct ValidConfig {
    /// The settings as a started connector gets them.
    settings: Props,
    plugin: InstalledPlugin,
    /// Whether the converters and transformations run in a JVM although the connector does not.
    has_java_chain: bool,
    /// Whether a source has committed offsets, if that is known.
    has_offsets: Option<bool>,
    /// See [`ConnectionTest::other_sinks`].
    other_sinks: Vec<String>,
    /// The settings that nothing reads, such as misspelled ones.
    unused: Vec<ConfigWarning>,
}

impl ValidConfig {
    fn is_sink(&self) -> bool {
        matches!(self.plugin.factory, PluginFactory::Sink(..))
    }

    /// Creates the input for the test of the plugin or of a converter.
    fn new_test(&self, topics: Vec<String>, samples: Vec<SinkRecord>) -> ConnectionTest {
        ConnectionTest::new(topics, samples)
            .for_sink(self.is_sink())
            .with_offsets(self.has_offsets)
            .with_other_sinks(self.other_sinks.clone())
    }
}

impl RequestContext {
    /// Tests a configuration once one of the `slots` is free. `findings` also takes the captured tables to the plugin
    /// and back. If it says that there are no offsets, the stored offsets and records are about to be deleted.
    pub(super) async fn test_connection(
        &self,
        name: &str,
        config: TrialConfig,
        findings: ConnectionTest,
        slots: &Semaphore,
    ) -> HerderResult<ConnectionTestResponse> {
        let config = config.into_raw(&self.state, name)?;
        self.check_permissions(&config).await?;

        let Ok(Ok(_slot)) = timeout(TEST_TIMEOUT, slots.acquire()).await else {
            let message = format!("{TESTS_MAX} other connection tests are running on this worker; try again later");
            return Err(HerderError::Unavailable(message));
        };

        self.test_until(name, config, findings, Instant::now() + TEST_TIMEOUT).await
    }

    async fn test_until(
        &self,
        name: &str,
        config: RawConfig,
        findings: ConnectionTest,
        deadline: Instant,
    ) -> HerderResult<ConnectionTestResponse> {
        let run = TestRun { context: self, name, deadline, findings };

        let (values, is_resolved) = run.resolve(&config).await?;
        let values = Arc::new(values);
        let valid = if is_resolved { run.validate(config, values.clone()).await? } else { None };

        let (of_plugin, of_converters) = match valid {
            Some(mut valid) => {
                valid.settings.extend(self.stored_rules(name));
                valid.has_offsets = run.findings.has_offsets().or(run.has_offsets(&valid).await);
                valid.other_sinks = run.findings.other_sinks().to_vec();
                let (of_plugin, of_converters) =
                    tokio::try_join!(run.test_plugin(&valid), run.test_converters(&valid))?;

                run.report_unused(&valid.unused, &of_plugin);
                (of_plugin, of_converters)
            }
            None => Default::default(),
        };

        let findings = [run.findings.findings(), of_plugin, of_converters].concat();
        let (outcome, checks) = report::checks(findings, &Redactor::new(&self.deps, &values));
        Ok(ConnectionTestResponse { name: name.to_owned(), worker_id: self.stores.worker_id.clone(), outcome, checks })
    }
}

impl TestRun<'_> {
    /// Resolves the config provider references. Also returns whether all of them have a value.
    async fn resolve(&self, config: &RawConfig) -> HerderResult<(ResolvedConfig, bool)> {
        let deps = &self.context.deps;
        let unresolved = non_null_settings(config);

        let resolving = references::resolve_partially(unresolved.clone(), &deps.config.providers);
        let Ok(resolved) = timeout_at(self.deadline, resolving).await else {
            Interruption::TimedOut.report(&self.findings, CONFIGURATION, "waiting for a config provider");
            return Ok((ResolvedConfig::default(), false));
        };
        let (values, problems): (_, ResolveErrors) = resolved.map_err(|error| reference_error(&error))?;

        // A value may have changed since the permissions were checked.
        if problems.is_empty() {
            limits::check_resolved(deps, self.name, &unresolved, values.settings()).await?;
        }

        for (setting, reasons) in &problems {
            let remedy = "Correct the reference, or give the config provider a value for it.";
            self.findings.failed(CONFIGURATION, setting, reasons.join("; "), remedy);
        }
        Ok((values, problems.is_empty()))
    }

    /// Reports each error for which a write would be rejected. Returns `None` if there is any.
    async fn validate(&self, config: RawConfig, values: Arc<ResolvedConfig>) -> HerderResult<Option<ValidConfig>> {
        const ACTIVITY: &str = "validating the configuration";

        let settings = non_null_settings(&config);
        let validated = self.call(ACTIVITY, self.deadline, move |deps| validate_blocking(deps, &config, &values));
        let errors = match validated.await? {
            Ok(Ok(valid)) => match self.context.require_transactions(&valid.settings) {
                Ok(()) => return Ok(Some(valid)),
                Err(error) => vec![SettingError { setting: None, message: error.to_string() }],
            },
            Ok(Err(errors)) => errors,
            Err(Interruption::Failed(message)) => vec![SettingError { setting: None, message }],
            Err(timed_out) => {
                timed_out.report(&self.findings, CONFIGURATION, ACTIVITY);
                Vec::new()
            }
        };

        for SettingError { setting, message } in errors {
            let setting = setting.as_deref().unwrap_or_else(|| setting_named_by(&message, &settings));
            let remedy = "Correct the configuration. The connections are tested once it is valid.";
            self.findings.failed(CONFIGURATION, setting, &message, remedy);
        }
        Ok(None)
    }

    /// Warns about the unused settings that the plugin has not named itself.
    fn report_unused(&self, unused: &[ConfigWarning], of_plugin: &[TestFinding]) {
        for ConfigWarning { setting, message, .. } in unused {
            if of_plugin.iter().all(|finding| finding.setting.as_ref() != Some(setting)) {
                self.findings.warning(CONFIGURATION, setting, message, "Correct or remove it.");
            }
        }
    }

    async fn has_offsets(&self, config: &ValidConfig) -> Option<bool> {
        // A connector from a JAR is not tested, so it does not need to know.
        if config.is_sink() || config.plugin.java.is_some() {
            return None;
        }

        let RequestContext { deps, stores, .. } = self.context;
        let reading = connector_offsets::has_offsets(deps, self.name, &config.settings, &*stores.offsets);
        timeout_at(self.deadline.min(Instant::now() + OFFSETS_TIMEOUT), reading).await.ok().flatten()
    }

    async fn test_plugin(&self, config: &ValidConfig) -> HerderResult<Vec<TestFinding>> {
        let test = match config.is_sink() && config.has_offsets != Some(false) {
            true => self.sink_input(config).await?,
            false => config.new_test(Vec::new(), Vec::new()),
        };
        if let Some(tables) = self.findings.captured_tables() {
            test.set_captured_tables(tables);
        }

        let findings = self.call_plugin_test(config, test.clone()).await?;

        if let Some(tables) = test.captured_tables() {
            self.findings.set_captured_tables(tables);
        }
        Ok(findings)
    }

    async fn call_plugin_test(&self, config: &ValidConfig, test: ConnectionTest) -> HerderResult<Vec<TestFinding>> {
        const ACTIVITY: &str = "testing the connection";

        let class = &config.plugin.class;
        if config.plugin.java.is_some() {
            test.skipped(CONNECTION, format!("{class} runs from a JAR, so only its own validation ran"));

            if timeout_at(self.deadline, Box::pin(known_jars::check(class, &config.settings, &test))).await.is_err() {
                test.skipped(CONNECTION, "no time was left to check for lost data");
            }

            return Ok(test.findings());
        }

        // The thread of a plugin call may block, so it suits both blocking and non-blocking connectors.
        let (plugin, settings, shared, deadline) =
            (config.plugin.clone(), config.settings.clone(), test.clone(), self.deadline);
        let tested = self.call(ACTIVITY, deadline, move |_| {
            let connector = connector_runner::make(&plugin, &KillHandle::default());
            let mut connector = connector.map_err(|failure| HerderError::Internal(failure.message))?;

            // `call` reports a timeout.
            _ = Handle::current().block_on(timeout_at(deadline, connector.test_connection(&settings, &shared)));
            Ok(())
        });

        match tested.await? {
            Ok(()) if test.findings().is_empty() => test.skipped(CONNECTION, format!("{class} has no connection test")),
            Ok(()) => {}
            Err(interruption) => interruption.report(&test, CONNECTION, ACTIVITY),
        }
        Ok(test.findings())
    }

    async fn test_converters(&self, config: &ValidConfig) -> HerderResult<Vec<TestFinding>> {
        const ACTIVITY: &str = "creating the converters and transformations";

        if config.has_java_chain {
            self.findings.skipped(CONVERTERS, "the converters run from JARs, so their connections were not tested");
        }
        if config.has_java_chain || config.plugin.java.is_some() {
            return Ok(Vec::new());
        }

        let settings = config.settings.clone();
        let created = self.call(ACTIVITY, self.deadline, move |deps| {
            let chain = task_runner::transformations_and_converters(&deps.registry(), &deps.config, &settings);
            let (_, Converters { key, value, .. }) = chain.map_err(|failure| HerderError::Internal(failure.message))?;
            Ok((key, value))
        });

        match created.await? {
            Ok((key, value)) => {
                let [key, value] = [("key", key), ("value", value)]
                    .map(|(part, converter)| self.test_converter(part, converter, config));
                let (key, value) = tokio::try_join!(key, value)?;
                return Ok([key, value].concat());
            }
            Err(Interruption::Failed(message)) => {
                let setting = setting_named_by(&message, &config.settings);
                self.findings.failed(CONVERTERS, setting, &message, "Correct the settings of that plugin.");
            }
            Err(timed_out) => timed_out.report(&self.findings, CONVERTERS, ACTIVITY),
        }
        Ok(Vec::new())
    }

    /// Tests the converter for the `key` or the `value`.
    async fn test_converter(
        &self,
        part: &str,
        mut converter: Box<dyn Converter>,
        config: &ValidConfig,
    ) -> HerderResult<Vec<TestFinding>> {
        const ACTIVITY: &str = "testing the converter's connection";

        let test = config.new_test(Vec::new(), Vec::new());
        let shared = test.clone();
        let tested = self.call(ACTIVITY, self.deadline, move |_| {
            converter.test_connection(&shared);
            Ok(())
        });

        if let Err(interruption) = tested.await? {
            interruption.report(&test, CONNECTION, ACTIVITY);
        }
        Ok(test.findings().into_iter().map(|finding| of_converter(finding, part, &config.settings)).collect())
    }
}

/// Validates a configuration like a write, and selects its plugin. Runs plugin code on the current thread.
fn validate_blocking(
    deps: &Deps,
    config: &RawConfig,
    values: &ResolvedConfig,
) -> HerderResult<Result<ValidConfig, Vec<SettingError>>> {
    deps.registry().redact_secrets_of(&non_null_settings(config));

    let (errors, unused) = errors_and_unused_settings(deps, config, values)?;
    if !errors.is_empty() {
        return Ok(Err(errors));
    }

    let mut settings = values.settings().clone();
    let registry = deps.registry();
    let found = connector_plugin::find(&registry, &settings);
    let found = found.map_err(|error| HerderError::BadRequest(format!("connector.class: {error}")))?;
    let selected = select(&registry, found, &settings, default_converters(&deps.config));
    mirror::apply_default_converters(selected.plugin, &mut settings);

    let name = settings.get("name").cloned().unwrap_or_default();
    limits::pass_allowed_paths(&deps.config, &name, selected.plugin, &mut settings);
    settings.extend(crate::runtime::null_defaults::hint(&registry, &deps.config, selected.plugin, &settings));

    let (plugin, has_java_chain) = (selected.plugin.clone(), selected.java_chain.is_some());
    Ok(Ok(ValidConfig { settings, plugin, has_java_chain, has_offsets: None, other_sinks: Vec::new(), unused }))
}
