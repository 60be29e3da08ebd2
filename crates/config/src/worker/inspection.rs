//! Loads a worker's configuration in order to check it. Unlike a starting worker, this continues after a rejected
//! setting, so that one run finds everything that has to change.

use std::collections::BTreeMap;
use std::path::Path;

use connect_api::Result;

use super::{RejectedSetting, WorkerConfig, access_names, build_client_props, rejected, resolve};
use crate::loader;
use crate::standalone::{self, StandaloneConfig};

/// What a worker would make of its configuration.
pub struct Inspection {
    /// The worker does not start unless this is empty.
    pub rejected: Vec<RejectedSetting>,
    /// The configuration without the rejected settings. It may lack protection that they ask for, so it must not run a
    /// worker. If a client setting was rejected, it must not open a Kafka client either.
    pub config: Result<WorkerConfig>,
    /// Whether the file is meant for standalone mode.
    pub is_standalone: bool,
}

impl Inspection {
    /// Reads the same sources as [`WorkerConfig::load`].
    pub fn load(path: Option<&Path>, variables: &BTreeMap<String, String>) -> Inspection {
        let mut found = Vec::new();
        let mut is_standalone = false;

        let loaded = loader::load(path, variables, |mut props, lines| {
            access_names::check_variables(variables, &props)?;
            is_standalone = path.is_some() && standalone::is_standalone(&props);

            let (_, resolved) = resolve(&props, variables)?;
            let (_, client_problems, _) = build_client_props(&resolved);
            found = rejected::find(&resolved, client_problems);

            for setting in &found {
                setting.neutralize(&mut props);
            }

            if is_standalone {
                StandaloneConfig::parse(props, lines, variables).map(|config| config.worker)
            } else {
                WorkerConfig::parse_props(props, lines, variables)
            }
        });

        let config = loaded.map(|(mut config, warnings)| {
            config.warnings.extend(warnings);
            config.providers.withhold_own_secrets(path, &config.props, variables);
            config
        });

        Inspection { rejected: found, config, is_standalone }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::rest::Authentication;

    /// Settings that Java accepts, each with a part of the workaround.
    const UNSUPPORTED: [(&str, &str); 8] = [
        ("consumer.bootstrap.controllers=b:2", "use bootstrap.servers"),
        ("producer.transaction.two.phase.commit.enable=true", "remove the setting"),
        ("sasl.login.class=a.Login", "config provider"),
        ("admin.ssl.engine.factory.class=a.Engine\nadmin.security.protocol=SSL", "ssl.keystore.*"),
        ("rest.extension.classes=a.Extension,BasicAuthSecurityRestExtension", "proxy"),
        ("rest.servlet.initializor.classes=a.Initializer", "proxy"),
        ("authentication.method=BEARER", "proxy"),
        ("connector.client.config.override.policy=none", "Allowlist"),
    ];

    fn write(lines: &str) -> tempfile::NamedTempFile {
        let text = format!(
            "bootstrap.servers=a:1\nkey.converter=x.Y\nvalue.converter=x.Y\n\
             security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
             sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username=u password=p;\n\
             {lines}"
        );

        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        file
    }

    #[test]
    fn every_unsupported_setting_is_reported_with_a_workaround() {
        let file = write(&UNSUPPORTED.map(|(line, _)| line).join("\n"));

        let inspection = Inspection::load(Some(file.path()), &BTreeMap::new());

        assert_eq!(inspection.rejected.len(), UNSUPPORTED.len(), "{:?}", inspection.rejected);
        for (line, workaround) in UNSUPPORTED {
            let (name, _) = line.split_once('=').unwrap();
            let found = inspection.rejected.iter().find(|setting| setting.message.starts_with(name));
            assert!(found.is_some_and(|setting| setting.message.contains(workaround)), "{name}: {found:?}");
        }
        assert_eq!(inspection.config.unwrap().rest.authentication, Authentication::BasicAuth);
    }

    #[test]
    fn inspection_rejects_what_a_worker_rejects() {
        let supported = ["", "producer.interceptor.classes=a.Tracing", "authentication.method=NONE"];

        for line in UNSUPPORTED.map(|(line, _)| line).into_iter().chain(supported) {
            let file = write(line);

            let inspection = Inspection::load(Some(file.path()), &BTreeMap::new());

            assert_eq!(inspection.rejected.is_empty(), WorkerConfig::read(file.path()).is_ok(), "{line}");
            assert!(inspection.config.is_ok(), "{line}");
        }
    }

    #[test]
    fn invalid_value_does_not_hide_an_unsupported_setting() {
        let file = write("offset.flush.interval.ms=soon\nproducer.transaction.two.phase.commit.enable=true");

        let inspection = Inspection::load(Some(file.path()), &BTreeMap::new());

        assert_eq!(inspection.rejected.len(), 1);
        assert!(inspection.config.unwrap_err().message().contains("offset.flush.interval.ms"));
    }
}
