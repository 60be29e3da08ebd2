//! `connect-node plugins`: lists a worker's plugins with their locations, and explains why any of them cannot run.

use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use serde::Serialize;

use crate::plugins::{InstalledPlugin, Programs, Registry};
use connect_client::{Client, Error, Request};
use connect_commands::{Connection, Console, Table, UsageError, escape};
use connect_config::environment;
use connect_config::worker::JavaConfig;
use connect_java_host::{DiscoveredPlugin, JavaRuntime};
use connect_rest_model::PluginInfo;

/// The location shown for plugins that are compiled into the binary.
const BUILT_IN_LOCATION: &str = "connect-node";

/// Options of `connect-node plugins`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Worker configuration file. Only the `plugin.*` and `java.*` settings are used.
    worker_properties: Option<PathBuf>,
    /// List the plugins on this machine, even if CONNECT_NODE_URL or a context names a worker. A configuration file
    /// has the same effect.
    #[arg(long)]
    local: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// The command's output.
#[derive(Serialize)]
struct Report {
    plugins: Vec<PluginRow>,
    /// Notes on the JVM that runs Java plugins, or on what is missing to run them.
    java: Vec<String>,
}

/// One plugin in the report.
#[derive(Serialize, PartialEq, Eq, PartialOrd, Ord)]
struct PluginRow {
    #[serde(rename = "type")]
    kind: String,
    class: String,
    version: String,
    #[serde(rename = "place")]
    location: String,
    /// Why the plugin cannot run.
    error: Option<String>,
}

/// Prints JSON if requested, a table if standard output is a terminal, and tab-separated lines otherwise.
pub fn run(registry: &Registry, arguments: &Arguments) -> Result<()> {
    let report = match try_remote_report(arguments)? {
        Some(report) => report,
        None => local_report(registry, arguments)?,
    };

    let text = match arguments.json {
        true => serde_json::to_string_pretty(&report)? + "\n",
        false if io::stdout().is_terminal() => report.table(),
        false => report.tab_separated(),
    };
    Ok(io::stdout().write_all(text.as_bytes())?)
}

/// Asks a worker for its plugins, if one is named.
fn try_remote_report(arguments: &Arguments) -> Result<Option<Report>> {
    let (connection, is_local) = (&arguments.connection, arguments.local || arguments.worker_properties.is_some());
    let conflict = || UsageError("--url and --context cannot be combined with --local or a configuration file".into());
    ensure!(!(is_local && connection.has_url_option()), conflict());
    if is_local || !connection.is_given() {
        return Ok(None);
    }

    match remote_report(&connection.client()?) {
        // A script may look at the plugins before it starts the worker that the environment names.
        Err(error @ Error::Unreachable(_)) if !connection.has_url_option() => {
            Console::stdio().warn(format!("{error}. Listing the plugins on this machine instead"));
            Ok(None)
        }
        report => Ok(Some(report?)),
    }
}

fn remote_report(client: &Client) -> Result<Report, Error> {
    let listed: Vec<PluginInfo> = client.fetch(&Request::get(&["connector-plugins"]).query("connectorsOnly", false))?;
    let row = |plugin: &PluginInfo| PluginRow {
        kind: escape(&plugin.plugin_type).into_owned(),
        class: escape(&plugin.class).into_owned(),
        version: escape(plugin.version.as_deref().unwrap_or("-")).into_owned(),
        location: client.url().to_owned(),
        error: None,
    };

    let mut plugins: Vec<PluginRow> = listed.iter().map(row).collect();
    plugins.sort();

    let note = "to see why a plugin is missing, run `connect-node plugins --local` on the worker's machine";
    Ok(Report { plugins, java: vec![note.to_owned()] })
}

fn local_report(registry: &Registry, arguments: &Arguments) -> Result<Report> {
    let (config, warnings) = JavaConfig::load(arguments.worker_properties.as_deref(), &environment::variables())?;
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    Ok(report(registry, &config))
}

fn report(registry: &Registry, config: &JavaConfig) -> Report {
    let mut plugins: Vec<PluginRow> = registry.installed().map(PluginRow::from).collect();
    for (directory, loaded) in Programs::load(&config.plugin_path).iter() {
        plugins.extend(PluginRow::from_program(directory, loaded));
    }
    let java_notes = match JavaRuntime::open_retrying_failed(config) {
        Ok(Some(java)) => {
            plugins.extend(java.plugins().iter().map(|plugin| PluginRow::from_java_plugin(plugin, None)));
            let java_env = java.environment();
            let cache = java_env
                .cache
                .as_ref()
                .map(|dir| format!("the results of scanning jars are cached in {}", dir.display()));
            let runs_with = format!("Java plugins run with {}", java_env.java.display());
            [runs_with, format!("Kafka's jars are in {}", java_env.libs.display())].into_iter().chain(cache).collect()
        }
        Ok(None) => vec![
            "no Java plugins found: set plugin.path to their location and java.libs to the directory of Kafka's jars"
                .into(),
        ],
        Err(error) => {
            let error = error.to_string();
            plugins.extend(
                JavaRuntime::cached_plugins(config)
                    .iter()
                    .map(|plugin| PluginRow::from_java_plugin(plugin, Some(&error))),
            );
            vec![format!("Java plugins cannot run: {error}")]
        }
    };
    plugins.sort();
    Report { plugins, java: java_notes }
}

impl From<&InstalledPlugin> for PluginRow {
    fn from(plugin: &InstalledPlugin) -> Self {
        PluginRow {
            kind: plugin.factory.as_str().to_owned(),
            class: plugin.class.to_string(),
            version: plugin.version.to_string(),
            location: BUILT_IN_LOCATION.to_owned(),
            error: None,
        }
    }
}

impl PluginRow {
    /// Builds the row of a Java plugin. `java_error` is the reason why no Java plugin can run, if any.
    fn from_java_plugin(plugin: &DiscoveredPlugin, java_error: Option<&str>) -> PluginRow {
        let error = plugin.kind.unsupported_reason().or(plugin.error.as_deref()).or(java_error);
        PluginRow {
            kind: plugin.kind.as_str().to_owned(),
            class: plugin.class.to_string(),
            version: plugin.version.to_string(),
            location: plugin.location.to_string(),
            error: error.map(str::to_owned),
        }
    }

    /// Builds the rows of a program's plugins, or one row with the reason why it cannot run.
    fn from_program(directory: &Path, loaded: &Result<Vec<InstalledPlugin>, String>) -> Vec<PluginRow> {
        let location = directory.display().to_string();

        match loaded {
            Ok(plugins) => plugins.iter().map(|it| PluginRow { location: location.clone(), ..it.into() }).collect(),
            Err(reason) => {
                let error = Some(reason.clone());
                vec![PluginRow { kind: "program".into(), class: "-".into(), version: "-".into(), location, error }]
            }
        }
    }

    fn columns(&self) -> [&str; 4] {
        [&self.kind, &self.class, &self.version, &self.location]
    }
}

impl Report {
    /// Formats an aligned table. If a plugin cannot run, the reason follows on its own line.
    fn table(&self) -> String {
        let mut table = Table::new(&["TYPE", "CLASS", "VERSION", "PLACE"]);
        for plugin in &self.plugins {
            table.row(plugin.columns());
        }

        let mut lines = table.lines().into_iter().map(|line| format!("{line}\n"));
        let mut text = lines.next().unwrap_or_default();
        for (plugin, line) in self.plugins.iter().zip(lines) {
            text.push_str(&line);
            if let Some(error) = &plugin.error {
                text.push_str(&format!("    cannot run: {}\n", collapse_whitespace(error)));
            }
        }
        text.push('\n');
        for note in &self.java {
            text.push_str(note);
            text.push('\n');
        }
        text
    }

    /// Formats one line per plugin with tab-separated type, class, version, location and error. Notes follow on lines
    /// that start with `#`.
    fn tab_separated(&self) -> String {
        let plugins = self.plugins.iter().map(|plugin| {
            let error = plugin.error.as_deref().map(collapse_whitespace).unwrap_or_default();
            format!("{}\t{error}\n", plugin.columns().join("\t"))
        });
        plugins.chain(self.java.iter().map(|note| format!("# {note}\n"))).collect()
    }
}

fn collapse_whitespace(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(kind: &str, class: &str, error: Option<&str>) -> PluginRow {
        let (version, location) = ("1.10".to_owned(), "/plugins/a".to_owned());
        PluginRow { kind: kind.to_owned(), class: class.to_owned(), version, location, error: error.map(str::to_owned) }
    }

    fn sample_report() -> Report {
        let plugins = vec![row("sink", "a.B", None), row("configprovider", "a.Provider", Some("there are\n none yet"))];
        Report { plugins, java: vec!["Kafka's jars are in /libs".to_owned()] }
    }

    #[test]
    fn terminal_output_is_an_aligned_table() {
        let expected = "TYPE            CLASS       VERSION  PLACE\nsink            a.B         1.10     \
             /plugins/a\nconfigprovider  a.Provider  1.10     /plugins/a\n    cannot run: there are none \
             yet\n\nKafka's jars are in /libs\n";
        assert_eq!(sample_report().table(), expected);
    }

    #[test]
    fn piped_output_has_one_line_per_plugin() {
        let expected = "sink\ta.B\t1.10\t/plugins/a\t\n\
                        configprovider\ta.Provider\t1.10\t/plugins/a\tthere are none yet\n\
                        # Kafka's jars are in /libs\n";
        assert_eq!(sample_report().tab_separated(), expected);
    }

    #[test]
    fn lists_built_in_plugins_with_hint_when_java_is_not_configured() {
        let report = report(&Registry::built_in(), &JavaConfig::default());
        assert_eq!(report.plugins.len(), Registry::built_in().installed().count());
        assert!(report.java[0].contains("plugin.path") && report.java[0].contains("java.libs"));
    }
}
