//! Parses what the user asks to install.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use connect_config::known_plugins::KNOWN_PLUGINS;
use serde::{Deserialize, Serialize};

use crate::artifact::{Artifact, has_jar_extension, split_extension};
use crate::files::file_name;
use crate::plugin_id::PluginId;

/// The short name of Kafka's own JARs.
const KAFKA_LIBS: &str = "kafka-libs";

/// The same version as in `config/java-libs.xml`.
pub(crate) const KAFKA_VERSION: &str = "4.3.0";

/// Depends on everything that plugins need. `connect-mirror` is omitted, because it would replace the built-in
/// MirrorMaker as a side effect of installing an unrelated plugin.
const KAFKA_ARTIFACT: &str = "org.apache.kafka:connect-runtime";

/// Where some of a plugin's files come from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Source {
    Maven(Artifact),
    /// A JAR, an archive or a directory. A lock file has only the last component of its path.
    Local(PathBuf),
}

/// A plugin to install.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    /// The manifest of a local plugin takes precedence over this.
    pub id: PluginId,
    /// The plugin itself, followed by any further JARs.
    pub sources: Vec<Source>,
}

impl Request {
    /// Parses `NAME[:VERSION]`, Maven coordinates or a path. A short name takes precedence over a file of that name.
    pub fn parse(text: &str) -> Result<Request> {
        let (name, version) = match text.split_once(':') {
            Some((name, version)) => (name, Some(version)),
            None => (text, None),
        };
        if name == KAFKA_LIBS {
            return Request::kafka_libs(version.unwrap_or(KAFKA_VERSION));
        }

        let sources = match KNOWN_PLUGINS.iter().find(|plugin| plugin.name == name) {
            Some(plugin) => maven_sources(plugin.artifacts, version.unwrap_or(plugin.version), plugin.libraries)?,
            None => vec![Source::parse(text)?],
        };
        let id = match &sources[0] {
            Source::Maven(artifact) => PluginId::new(&artifact.name, Some(&artifact.version)),
            Source::Local(path) => PluginId::from_file_name(&file_name(path)),
        };
        Ok(Request { id, sources })
    }

    pub fn kafka_libs(version: &str) -> Result<Request> {
        Ok(Request { id: PluginId::kafka_libs(version), sources: maven_sources(&[KAFKA_ARTIFACT], version, &[])? })
    }

    /// Adds a JAR, such as a database driver.
    pub fn add_library(&mut self, text: &str) -> Result<()> {
        let source = Source::parse(text)?;
        ensure!(source.is_jar(), "--with takes a JAR or its Maven coordinates, which {text:?} is not");

        self.sources.push(source);
        Ok(())
    }

    /// Returns whether the sources are all published releases, whose contents do not change.
    pub fn is_immutable(&self) -> bool {
        let is_release = |artifact: &Artifact| !artifact.version.ends_with("SNAPSHOT");
        self.sources.iter().all(|source| source.artifact().is_some_and(is_release))
    }
}

impl Source {
    fn parse(text: &str) -> Result<Source> {
        // The message omits the URL, which may contain credentials.
        ensure!(!text.contains("://"), "cannot install from a URL; download the file, and pass its path");

        if Path::new(text).exists() {
            let path = fs::canonicalize(text).with_context(|| format!("cannot read {text:?}"))?;
            return Ok(Source::Local(path));
        }
        if text.matches(':').count() >= 2 {
            return Ok(Source::Maven(text.parse()?));
        }

        ensure!(!text.starts_with(['.', '/']) && split_extension(text).is_none(), "cannot find the file {text:?}");
        ensure!(
            !text.contains('/'),
            "cannot find the file {text:?}. For a plugin from Confluent Hub, download its ZIP file, and pass that path"
        );
        bail!(
            "{text:?} is not a file, Maven coordinates (GROUP:ARTIFACT:VERSION) or one of these names: {}",
            short_names().join(", ")
        )
    }

    pub fn artifact(&self) -> Option<&Artifact> {
        match self {
            Source::Maven(artifact) => Some(artifact),
            Source::Local(_) => None,
        }
    }

    pub fn local_path(&self) -> Option<&Path> {
        match self {
            Source::Maven(_) => None,
            Source::Local(path) => Some(path),
        }
    }

    pub fn is_jar(&self) -> bool {
        match self {
            Source::Maven(artifact) => artifact.is_jar(),
            Source::Local(path) => has_jar_extension(&file_name(path)) && !path.is_dir(),
        }
    }

    /// Returns this source as if its file were in `dir`.
    pub fn relocated(&self, dir: &Path) -> Source {
        match self {
            Source::Maven(_) => self.clone(),
            Source::Local(path) => Source::Local(dir.join(file_name(path))),
        }
    }
}

pub(crate) fn short_names() -> Vec<&'static str> {
    KNOWN_PLUGINS.iter().map(|plugin| plugin.name).chain([KAFKA_LIBS]).collect()
}

fn maven_sources(artifacts: &[&str], version: &str, libraries: &[&str]) -> Result<Vec<Source>> {
    ensure!(!version.contains(':'), "{version:?} is not a version; a short name has the form NAME[:VERSION]");

    let artifacts = artifacts.iter().map(|artifact| format!("{artifact}:{version}"));
    let libraries = libraries.iter().map(|library| (*library).to_owned());
    artifacts.chain(libraries).map(|text| text.parse().map(Source::Maven)).collect()
}

#[cfg(test)]
mod tests {
    use connect_config::plugin_names::{PluginCategory, search};

    use super::*;

    #[test]
    fn short_name_takes_a_version() {
        let request = Request::parse("debezium-mysql:3.6.1.Final").unwrap();

        assert_eq!(request.id.directory(), "debezium-connector-mysql-3.6.1.Final");
        assert_eq!(
            request.sources,
            Request::parse("io.debezium:debezium-connector-mysql:3.6.1.Final").unwrap().sources
        );
    }

    #[test]
    fn guide_lists_every_short_name_with_its_default_version() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/guides/install-plugins.md");
        let guide = std::fs::read_to_string(path).unwrap();

        for name in short_names() {
            let row = format!("| `{name}` | {} |", Request::parse(name).unwrap().id.version.unwrap());
            assert!(guide.contains(&row), "{row}");
        }
    }

    #[test]
    fn kafka_version_matches_the_image() {
        let pom = include_str!("../../../config/java-libs.xml");
        assert!(pom.contains(&format!("<kafka.version>{KAFKA_VERSION}<")));
    }

    #[test]
    fn mistakes_get_a_remedy() {
        for (text, remedy) in [
            ("debezium-mysq", "debezium-mysql, "),
            ("debezium-mysql:latest", "exact version"),
            ("confluentinc/kafka-connect-s3:10.5.0", "Confluent Hub"),
            ("missing.zip", "cannot find the file"),
            ("https://me:hunter2@localhost/a.zip", "download the file"),
        ] {
            let error = Request::parse(text).unwrap_err().to_string();
            assert!(error.contains(remedy) && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn unknown_class_error_names_the_install_command() {
        let error = |name| search(PluginCategory::Connector, name, [("a.B", ())].into_iter()).unwrap_err().to_string();

        for name in ["io.debezium.connector.mysql.MySqlConnector", "MySqlConnector"] {
            assert!(error(name).contains("`connect-node plugins install debezium-mysql`"), "{}", error(name));
        }
        assert_eq!(error("a.C"), "unknown connector \"a.C\"; installed: a.B");
    }
}
