//! Decides which logins a connector's settings may describe.
//!
//! A user who creates a connector must not be able to read the worker's files, call arbitrary URLs from inside its
//! network, or obtain its credentials. The worker's own settings are trusted, and are not checked.

use std::collections::BTreeSet;
use std::path::Path;

use crate::settings::{ConfigError, Name, Setting, file_url_path};
use crate::{Login, Props};

const ALLOWED_URLS: &str = "org.apache.kafka.sasl.oauthbearer.allowed.urls";
const ALLOWED_FILES: &str = "org.apache.kafka.sasl.oauthbearer.allowed.files";

/// What a login uses besides its own settings.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct Access {
    pub urls: Vec<Setting>,
    /// Files with tokens, assertions or private keys.
    pub credential_files: Vec<Setting>,
    /// Files with trusted certificates or assertion templates.
    pub other_files: Vec<Setting>,
    /// The origins of the secrets that it sends or signs with.
    pub secrets: Vec<Name>,
    /// The AWS role that it assumes with the worker's default credentials.
    pub role: Option<String>,
}

impl Access {
    pub fn secret(&mut self, setting: &Setting) {
        self.secrets.push(setting.name.clone());
    }

    pub fn credential_file(&mut self, setting: &Setting) {
        // A file from the worker's environment is the worker's, whatever its path.
        match setting.name {
            Name::Process(_) => self.secret(setting),
            _ => self.credential_files.push(setting.clone()),
        }
    }
}

/// How a connector uses a login.
#[derive(Debug, Clone, Copy)]
pub struct Usage<'a> {
    /// The names of the settings that the connector supplied. All others were inherited from the worker.
    pub chosen: &'a [&'a str],
    /// Whether the token goes to brokers or a registry from the worker's settings, over an unchanged connection.
    pub to_worker_destination: bool,
}

/// What the worker's settings allow connectors to do. The default allows no files, URLs or worker credentials.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Policy {
    urls: BTreeSet<String>,
    files: BTreeSet<String>,
    /// The paths that the worker's own settings mention.
    worker_files: BTreeSet<String>,
    worker_logins: Vec<Login>,
}

impl Policy {
    /// Creates the policy from the worker's system properties, settings and logins.
    pub fn new(properties: &Props, worker_settings: &Props, worker_logins: Vec<Login>) -> Policy {
        let list = |name: &str| -> BTreeSet<String> {
            let entries = properties.get(name).into_iter().flat_map(|list| list.split(','));
            entries.map(str::trim).filter(|entry| !entry.is_empty()).map(str::to_owned).collect()
        };
        let (urls, mut files) = (list(ALLOWED_URLS), list(ALLOWED_FILES));
        files.extend(urls.iter().filter_map(|url| file_url_path(url)));
        // Java requires the worker's own key in the list too, so being listed does not make a file the connector's.
        // Searching all settings also finds the files of handlers that are not built in.
        let words = worker_settings.values().flat_map(|value| {
            let quoted = value.split(['"', '\'']);
            quoted.chain(value.split(|c: char| c.is_whitespace() || "=;".contains(c))).map(str::trim)
        });
        let paths = words.map(|word| file_url_path(word).unwrap_or_else(|| word.to_owned()));
        let worker_files = paths.filter(|path| contains_path(&files, path)).collect();
        Policy { urls, files, worker_files, worker_logins: Vec::new() }.with_logins(worker_logins)
    }

    /// Adds logins from the worker's own settings.
    pub fn with_logins(mut self, worker_logins: Vec<Login>) -> Policy {
        for access in worker_logins.iter().map(|login| &login.0.access) {
            self.urls.extend(access.urls.iter().map(|url| url.value.clone()));
            self.files.extend(access.other_files.iter().map(|file| file.value.clone()));
            self.worker_files.extend(access.credential_files.iter().map(|file| file.value.clone()));
        }
        self.worker_logins.extend(worker_logins);
        self
    }

    /// Returns whether a connector may send its own credentials to `url`.
    pub fn allows_url(&self, url: &str) -> bool {
        self.urls.contains(url)
    }

    /// Returns whether a connector may use the file at `path` as its own credentials.
    pub fn allows_file(&self, path: &str) -> bool {
        contains_path(&self.files, path) && !contains_path(&self.worker_files, path)
    }

    /// Checks a login that a connector's settings describe, in whole or in part.
    pub fn check(&self, login: &Login, usage: &Usage<'_>) -> Result<(), ConfigError> {
        let (login, access) = (&login.0, &login.0.access);
        let mut worker_logins = self.worker_logins.iter().map(|login| &login.0);
        let is_workers =
            worker_logins.any(|other| other.method == login.method && other.extensions == login.extensions);
        if let Some(name) = self.borrowed_credential(access, usage) {
            let denied = |reason: &str| ConfigError {
                setting: name.setting().to_owned(),
                reason: format!("the login would use the worker's credentials ({name}), {reason}"),
            };
            if !usage.to_worker_destination {
                return Err(denied(
                    "but the connector chooses where or how the token is sent; give the connector credentials of its \
                     own, or move these settings to the worker",
                ));
            }
            return match &access.role {
                _ if is_workers => Ok(()),
                Some(role) if self.urls.contains(role) => Ok(()),
                Some(_) => Err(denied(&format!("to assume a role that is not listed in -D{ALLOWED_URLS}"))),
                None => Err(denied(
                    "but differs from the worker's login; give the connector credentials of its own, or move these \
                     settings to the worker",
                )),
            };
        }
        let unlisted = |setting: &Setting, list: &str| {
            Err(setting
                .name
                .error(format!("is not allowed for connectors; add it to -D{list} in the worker's KAFKA_OPTS")))
        };
        let is_chosen = |setting: &&Setting| !matches!(setting.name, Name::Process(_));
        if let Some(url) = access.urls.iter().filter(is_chosen).find(|url| !self.allows_url(&url.value)) {
            return unlisted(url, ALLOWED_URLS);
        }
        let mut files = access.credential_files.iter().chain(&access.other_files).filter(is_chosen);
        files.find(|file| !contains_path(&self.files, &file.value)).map_or(Ok(()), |file| unlisted(file, ALLOWED_FILES))
    }

    /// Returns the origin of the first credential that belongs to the worker.
    fn borrowed_credential<'a>(&self, access: &'a Access, usage: &Usage<'_>) -> Option<&'a Name> {
        let is_inherited = |name: &Name| matches!(name, Name::Process(_)) || !usage.chosen.contains(&name.setting());
        let files = access.credential_files.iter();
        let files = files.filter(|file| is_inherited(&file.name) || contains_path(&self.worker_files, &file.value));
        files.map(|file| &file.name).chain(access.secrets.iter().filter(|name| is_inherited(name))).next()
    }
}

impl std::fmt::Debug for Policy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Policy").field("worker_logins", &self.worker_logins).finish_non_exhaustive()
    }
}

/// Compares by components, so that `//` and `/./` cannot disguise a path.
fn contains_path(paths: &BTreeSet<String>, path: &str) -> bool {
    paths.iter().any(|other| Path::new(other) == Path::new(path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MSK_IAM_HANDLER;
    use crate::testing::{GOOGLE, KAFKA, STRIMZI, Setup, props};

    const URL: &str = "sasl.oauthbearer.token.endpoint.url";
    const ID: &str = "sasl.oauthbearer.client.credentials.client.id";
    const SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";
    const KEY: &str = "sasl.oauthbearer.assertion.private.key.file";
    const ISSUER: &str = "sasl.oauthbearer.assertion.claim.iss";
    const LISTS: [(&str, &str); 2] = [
        (ALLOWED_URLS, "https://listed.invalid/t, file:/tokens/listed, arn:aws:iam::1:role/listed"),
        (ALLOWED_FILES, "/keys/worker,/keys/connector"),
    ];

    /// Checks a connector that overrides some settings, and replaces the JAAS options if it gives any.
    fn check(worker: &Setup, settings: &[(&str, &str)], jaas: &[(&str, &str)], same_brokers: bool) -> String {
        let policy = Policy::new(&props(&LISTS), &worker.settings, vec![worker.login()]);
        let mut connector = worker.clone().settings(settings);
        let mut chosen: Vec<&str> = settings.iter().map(|(name, _)| *name).collect();
        if !jaas.is_empty() {
            connector.jaas = props(jaas);
            chosen.push("sasl.jaas.config");
        }
        let result = policy.check(&connector.login(), &Usage { chosen: &chosen, to_worker_destination: same_brokers });
        result.map_or_else(|error| error.to_string(), |()| "allowed".to_owned())
    }

    #[test]
    fn the_workers_secret_stays_with_its_issuer_and_brokers() {
        let worker = Setup::new(KAFKA).settings(&[(URL, "https://own.invalid/t"), (ID, "w"), (SECRET, "s")]);
        assert_eq!(check(&worker, &[("sasl.login.refresh.window.factor", "0.5")], &[], true), "allowed");
        assert!(check(&worker, &[], &[], false).contains("chooses where"));
        for change in [(URL, "https://listed.invalid/t"), (ID, "other"), ("sasl.oauthbearer.scope", "admin")] {
            assert!(check(&worker, &[change], &[], true).contains("differs from the worker's login"), "{change:?}");
        }
        assert!(check(&worker, &[], &[("extension_pool", "admin")], true).contains("differs"));
    }

    #[test]
    fn own_credentials_go_to_listed_urls_and_the_workers_issuer() {
        let worker = Setup::new(KAFKA).settings(&[(URL, "https://own.invalid/t"), (ID, "w"), (SECRET, "s")]);
        let at = |url| check(&worker, &[(URL, url), (SECRET, "mine")], &[], false);
        for url in ["https://own.invalid/t", "https://listed.invalid/t", "file:///tokens/listed"] {
            assert_eq!(at(url), "allowed", "{url}");
        }
        for url in ["https://listed.invalid/t/../admin", "https://listed.invalid/t?x", "file:/tokens/other"] {
            assert!(at(url).starts_with(&format!("{URL}: it is not allowed for connectors")), "{url}");
        }
        let trust = [("ssl.truststore.location", "/keys/other")];
        assert!(check(&worker, &[(SECRET, "mine")], &trust, true).contains(ALLOWED_FILES));
    }

    #[test]
    fn the_workers_key_signs_only_its_own_assertion_even_if_it_is_listed() {
        let worker =
            Setup::new(KAFKA).settings(&[(URL, "https://own.invalid/t"), (ISSUER, "w"), (KEY, "/keys/worker")]);
        assert_eq!(check(&worker, &[(KEY, "/keys/worker")], &[], true), "allowed");
        assert_eq!(check(&worker, &[(KEY, "/keys/connector"), (ISSUER, "c")], &[], false), "allowed");
        for settings in [
            &[(ISSUER, "admin")][..],
            &[(ISSUER, "admin"), (KEY, "/keys/.//worker")],
            &[("sasl.oauthbearer.assertion.claim.exp.seconds", "86400")],
            &[("sasl.oauthbearer.assertion.file", "/keys/worker")],
            &[(URL, "file:/keys/worker")],
        ] {
            assert!(check(&worker, settings, &[], true).contains("worker's credentials"), "{settings:?}");
        }
        assert!(check(&worker, &[(KEY, "/keys/../keys/worker")], &[], true).contains("not allowed"));

        let custom_handler = props(&[("producer.sasl.jaas.config", "Module required key=\"/keys/worker\";")]);
        let policy = Policy::new(&props(&LISTS), &custom_handler, Vec::new());
        assert!(!policy.allows_file("/keys/worker") && policy.allows_file("/keys/connector"));
    }

    #[test]
    fn credentials_from_the_environment_are_the_workers() {
        let own = [("oauth.client.id", "w"), ("oauth.token.endpoint.uri", "https://own.invalid/t")];
        let strimzi = Setup::new(STRIMZI).jaas(&own).variables(&[("OAUTH_CLIENT_SECRET", "s")]);
        let other = [own[0], ("oauth.token.endpoint.uri", "https://listed.invalid/t"), ("oauth.client.secret", "c")];
        assert!(check(&strimzi, &[], &other, true).contains("(OAUTH_CLIENT_SECRET)"));
        assert!(check(&Setup::new(GOOGLE), &[], &[], false).contains("chooses where"));

        let amazon = Setup::new(MSK_IAM_HANDLER).variables(&[("AWS_REGION", "eu-west-1")]);
        let listed = ("awsRoleArn", "arn:aws:iam::1:role/listed");
        let unlisted = ("awsRoleArn", "arn:aws:iam::1:role/admin");
        assert_eq!(check(&amazon, &[], &[listed], true), "allowed");
        assert!(check(&amazon, &[], &[listed], false).contains("chooses where"));
        assert!(check(&amazon, &[], &[unlisted], true).contains("not listed"));
        assert!(check(&amazon, &[], &[listed, ("awsProfileName", "admin")], true).contains("differs"));
        let own_keys = [unlisted, ("awsRoleAccessKeyId", "a"), ("awsRoleSecretAccessKey", "b")];
        assert_eq!(check(&amazon, &[], &own_keys, false), "allowed");
    }
}
