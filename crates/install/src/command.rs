//! The command line of `connect-node plugins install`.

use std::io::{self, Write};
use std::path::{self, Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use connect_config::environment;
use connect_config::worker::JavaConfig;

use crate::artifact::has_jar_extension;
use crate::files::file_name;
use crate::installer::{Installer, KafkaLibs};
use crate::lock_file::LOCK_FILE;
use crate::maven::Maven;
use crate::request::{Request, short_names};

/// Options of `connect-node plugins install`.
#[derive(Debug, clap::Args)]
#[command(after_help = format!("Short names: {}.", short_names().join(", ")))]
pub struct Arguments {
    /// A short name such as debezium-mysql, with an optional :VERSION; Maven coordinates as
    /// GROUP:ARTIFACT:VERSION, optionally followed by :TYPE and :CLASSIFIER; or the path of a ZIP file, tar file, JAR
    /// or directory.
    #[arg(value_name = "PLUGIN", required_unless_present = "locked")]
    plugins: Vec<String>,
    /// Worker configuration file, for `plugin.path` and `java.libs`. Variables such as CONNECT_PLUGIN_PATH override it.
    #[arg(long, value_name = "FILE")]
    worker_config: Option<PathBuf>,
    /// The directory to install into, instead of the one in `plugin.path`.
    #[arg(long, value_name = "DIR")]
    plugin_dir: Option<PathBuf>,
    /// Add a library to the plugin, such as a database driver, as a JAR or its Maven coordinates. Can be repeated.
    #[arg(long = "with", value_name = "LIBRARY")]
    libraries: Vec<String>,
    /// Install exactly the plugins in this plugins.lock file, and fail if any of their files differs.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["plugins", "libraries"])]
    locked: Option<PathBuf>,
    /// Maven's settings file, instead of ~/.m2/settings.xml.
    #[arg(long, value_name = "FILE")]
    maven_settings: Option<PathBuf>,
    /// Fail if Maven prints nothing for this long.
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = clap::value_parser!(u64).range(1..))]
    timeout: u64,
}

/// Runs the command. `find_kafka_libs` returns the directory in which a worker with these settings finds Kafka's JARs.
/// `load_error` runs the program in a directory, and returns why a worker could not load it.
pub fn run(
    arguments: &Arguments,
    find_kafka_libs: &dyn Fn(&JavaConfig) -> Option<PathBuf>,
    load_error: &dyn Fn(&Path) -> Option<String>,
) -> Result<()> {
    // A closed pipe must not abort the installation.
    let progress = |line: &str| drop(writeln!(io::stderr(), "{line}"));
    let requests = parse_requests(arguments)?;

    let (mut config, warnings) = JavaConfig::load(arguments.worker_config.as_deref(), &environment::variables())?;
    for warning in warnings {
        progress(&format!("warning: {warning}"));
    }

    let dir = arguments.plugin_dir.as_deref().or_else(|| default_plugin_dir(&config.plugin_path));
    let dir = path::absolute(dir.context(
        "plugin.path names no directory to install into; pass the worker's configuration with --worker-config, set \
         CONNECT_PLUGIN_PATH, or use --plugin-dir",
    )?)?;

    let is_listed = config.plugin_path.iter().any(|element| path::absolute(element).is_ok_and(|path| path == dir));
    if !is_listed && (arguments.worker_config.is_some() || !config.plugin_path.is_empty()) {
        progress(&format!("warning: {} is not in plugin.path; add it, and restart the worker", dir.display()));
    }
    config.plugin_path.push(dir.clone());

    let kafka_libs = match (find_kafka_libs(&config), config.libs) {
        (Some(libs), _) => KafkaLibs::Found(libs),
        (None, Some(configured)) => KafkaLibs::Misconfigured(configured),
        (None, None) => KafkaLibs::Missing,
    };
    let installer = Installer { dir, kafka_libs, maven: maven(arguments)?, progress: &progress, load_error };

    let report = match &arguments.locked {
        Some(lock_file) => installer.install_locked(lock_file)?,
        None => installer.install(&requests)?,
    };
    for line in report {
        writeln!(io::stdout(), "{line}")?;
    }
    Ok(())
}

fn parse_requests(arguments: &Arguments) -> Result<Vec<Request>> {
    let mut requests = Vec::new();
    for plugin in &arguments.plugins {
        ensure!(!plugin.ends_with(".properties"), "pass the worker's configuration as --worker-config {plugin}");
        requests.push(Request::parse(plugin)?);
    }

    for library in &arguments.libraries {
        ensure!(requests.len() == 1, "--with applies to one plugin; install the others separately");
        requests[0].add_library(library)?;
    }
    Ok(requests)
}

/// Chooses the directory that already has a lock file, or else the last one. The first is often a system directory, as
/// in Confluent's `/usr/share/java,/usr/share/confluent-hub-components`.
fn default_plugin_dir(plugin_path: &[PathBuf]) -> Option<&Path> {
    let is_dir = |element: &&PathBuf| !element.is_file() && !has_jar_extension(&file_name(element));
    let mut dirs = plugin_path.iter().filter(is_dir);

    let with_lock_file = dirs.clone().rfind(|dir| dir.join(LOCK_FILE).exists());
    with_lock_file.or_else(|| dirs.next_back()).map(PathBuf::as_path)
}

fn maven(arguments: &Arguments) -> Result<Maven> {
    let resolve = |file: &PathBuf| file.canonicalize().with_context(|| format!("cannot read {}", file.display()));
    let settings = arguments.maven_settings.as_ref().map(resolve).transpose()?;

    Ok(Maven { program: "mvn".into(), settings, timeout: Duration::from_secs(arguments.timeout) })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn default_dir_has_the_lock_file_or_is_the_last() {
        let root = tempfile::tempdir().unwrap();
        let plugin_path = ["first", "second", "single.jar"].map(|name| root.path().join(name));
        assert_eq!(default_plugin_dir(&plugin_path), Some(&*plugin_path[1]));
        assert_eq!(default_plugin_dir(&plugin_path[2..]), None);

        fs::create_dir(&plugin_path[0]).unwrap();
        fs::write(plugin_path[0].join(LOCK_FILE), "").unwrap();
        assert_eq!(default_plugin_dir(&plugin_path), Some(&*plugin_path[0]));
    }
}
