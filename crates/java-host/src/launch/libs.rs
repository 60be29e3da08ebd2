//! Finds the directory with Kafka's jars if `java.libs` is not set.

use std::collections::BTreeMap;
use std::env;
use std::path::{Path, PathBuf};

use connect_config::worker::JavaConfig;
use connect_process::KAFKA_LIBS_DIR;

use super::{OpenError, kafka_jars};
use crate::catalog::absolute;

/// Variables that name an installation, each with the installation's directory of jars.
const HOME_VARIABLES: [(&str, &str); 2] = [("KAFKA_HOME", "libs"), ("CONFLUENT_HOME", "share/java/kafka")];

/// The directories of Apache Kafka's and Strimzi's images, Debezium's image, Confluent's image and packages, and
/// Bitnami's image.
const USUAL_DIRS: [&str; 4] = ["/opt/kafka/libs", "/kafka/libs", "/usr/share/java/kafka", "/opt/bitnami/kafka/libs"];

/// Returns `java.libs`, or else the first of the usual places that has Kafka's jars.
pub(super) fn find(config: &JavaConfig, variables: &BTreeMap<String, String>) -> Result<PathBuf, OpenError> {
    if let Some(libs) = &config.libs {
        return Ok(libs.clone());
    }

    let program = env::current_exe().ok();
    first_with_jars(&candidates(program.as_deref().and_then(Path::parent), variables, &config.plugin_path))
}

fn candidates(
    program_dir: Option<&Path>,
    variables: &BTreeMap<String, String>,
    plugin_path: &[PathBuf],
) -> Vec<PathBuf> {
    let bundled = program_dir.map(|dir| dir.join("java"));
    let homes = HOME_VARIABLES.into_iter().filter_map(|(variable, libs)| {
        variables.get(variable).filter(|home| !home.is_empty()).map(|home| Path::new(home).join(libs))
    });
    // The executable may have been copied into Kafka's `bin` directory.
    let sibling = program_dir.and_then(Path::parent).map(|home| home.join("libs"));
    let installed = plugin_path.iter().map(|element| absolute(element).join(KAFKA_LIBS_DIR));
    bundled.into_iter().chain(homes).chain(sibling).chain(USUAL_DIRS.map(PathBuf::from)).chain(installed).collect()
}

fn first_with_jars(candidates: &[PathBuf]) -> Result<PathBuf, OpenError> {
    candidates.iter().find(|dir| kafka_jars(dir).is_ok()).cloned().ok_or_else(|| {
        let dirs: Vec<_> = candidates.iter().map(|dir| dir.to_string_lossy()).collect();
        OpenError::new(format!(
            "Java plugins require Kafka's jars, but there are none in {}; set java.libs to their directory, or run \
             `connect-node plugins install kafka-libs`",
            dirs.join(", ")
        ))
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn first_directory_with_connect_api_wins() {
        let root = tempfile::tempdir().unwrap();
        let variables = [("KAFKA_HOME".to_owned(), root.path().join("kafka").display().to_string())].into();
        let mut dirs = candidates(Some(&root.path().join("bin")), &variables, &[root.path().join("plugins")]);
        assert!(dirs[..dirs.len() - 1].ends_with(&USUAL_DIRS.map(PathBuf::from)));
        // The machine that runs this test may have Kafka installed.
        dirs.retain(|dir| dir.starts_with(root.path()));
        dirs.iter().for_each(|dir| fs::create_dir_all(dir).unwrap());
        let error = first_with_jars(&dirs).unwrap_err().to_string();
        assert!(error.contains("kafka/libs") && error.contains("set java.libs"), "{error}");
        for dir in ["plugins/.kafka-libs", "libs", "kafka/libs", "bin/java"].map(|dir| root.path().join(dir)) {
            fs::write(dir.join("connect-api-4.3.0.jar"), "").unwrap();
            assert_eq!(first_with_jars(&dirs).unwrap(), dir);
        }
    }
}
