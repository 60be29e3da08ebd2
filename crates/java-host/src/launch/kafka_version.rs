//! Reads the version of Kafka's jars, or of a Java worker.

use std::path::Path;

use super::kafka_jars;

/// A release of Apache Kafka.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KafkaVersion {
    pub major: u32,
    pub minor: u32,
}

impl KafkaVersion {
    /// Parses a version such as `3.9.1` or `7.6.0-ccs`.
    pub fn parse(version: &str) -> Option<Self> {
        let mut numbers = version.split(['.', '-']).map_while(|part| part.parse::<u32>().ok());
        let major = numbers.next()?;
        let minor = numbers.next()?;

        // Confluent's major version is higher by four: Confluent 7.6 is Kafka 3.6.
        let is_confluent = version.contains("-ccs") || version.contains("-ce");
        let major = if is_confluent { major.saturating_sub(4) } else { major };

        Some(KafkaVersion { major, minor })
    }

    /// Returns the version of the jars in this directory.
    pub fn of_libs(libs: &Path) -> Option<Self> {
        kafka_jars(libs).ok()?.iter().find_map(|jar| Self::of_api_jar(jar.file_name()?.to_str()?))
    }

    pub(super) fn of_api_jar(name: &str) -> Option<Self> {
        Self::parse(name.strip_prefix("connect-api-")?)
    }
}
