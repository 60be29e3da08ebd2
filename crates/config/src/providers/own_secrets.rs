//! Knows where the worker keeps its own secrets, which a provider without an allowlist withholds from connectors.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use connect_api::Props;

use super::secrets::is_secret_name;
use crate::worker::{definition, table};
use crate::{environment, jaas_file};

/// The endings of the worker settings that name a file with keys or passwords.
const SECRET_FILE_SETTINGS: [&str; 2] = ["ssl.keystore.location", "access.users.file"];

/// The endings of settings that look like secrets, but that connectors need and that grant nothing. A trust store has
/// only public certificates, and Strimzi's users can get its generated password only from the worker's file.
const PUBLIC_SETTINGS: [&str; 1] = ["ssl.truststore.password"];

/// The processes' environments and command lines.
const PROCESS_DIRECTORY: &str = "/proc";

pub(super) struct OwnSecrets {
    worker_file: Option<PathBuf>,
    /// The files and directories whose whole content is secret.
    paths: Vec<PathBuf>,
}

impl OwnSecrets {
    /// `worker` has the resolved settings.
    pub(super) fn new(worker_file: Option<&Path>, worker: &Props, variables: &BTreeMap<String, String>) -> Self {
        let named = worker.iter().filter(|(name, _)| SECRET_FILE_SETTINGS.iter().any(|end| name.ends_with(end)));
        let store = worker.get("bootstrap.servers").and_then(|servers| servers.trim().strip_prefix("embedded:"));

        let mut paths: Vec<PathBuf> = named.map(|(_, path)| path.trim()).chain(store).map(PathBuf::from).collect();
        paths.extend(jaas_file::path(variables).map(PathBuf::from));
        paths.push(PROCESS_DIRECTORY.into());

        OwnSecrets { worker_file: worker_file.map(Path::to_owned), paths }
    }

    /// Returns whether a setting in a properties file is one of the secrets.
    pub(super) fn has_setting(&self, file: &Path, name: &str) -> bool {
        is_in(file, &self.paths) || (is_secret_setting(name) && is_in(file, &self.worker_file))
    }

    pub(super) fn has_file(&self, file: &Path) -> bool {
        is_in(file, self.paths.iter().chain(&self.worker_file))
    }

    /// Returns whether a variable sets a secret of the worker. People give their own variables the same prefix.
    pub(super) fn has_variable(variable: &str) -> bool {
        environment::setting_for_variable(variable).is_some_and(|name| {
            is_secret_setting(&name) && (table::is_known_setting(&name) || definition().key(&name).is_some())
        })
    }
}

fn is_secret_setting(name: &str) -> bool {
    is_secret_name(name) && !PUBLIC_SETTINGS.iter().any(|end| name.ends_with(end))
}

/// Follows links on every call, because Kubernetes replaces them when it updates a secret.
fn is_in<'a>(file: &Path, paths: impl IntoIterator<Item = &'a PathBuf>) -> bool {
    let Ok(file) = file.canonicalize() else { return false };

    paths.into_iter().any(|path| path.canonicalize().is_ok_and(|path| file.starts_with(path)))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use connect_api::testing::props;

    use super::super::{DIRECTORY_CLASS, ENV_VAR_CLASS, FILE_CLASS};
    use crate::WorkerConfig;

    #[test]
    fn connectors_get_the_workers_secrets_only_through_an_allowlist() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().display().to_string();
        let file = directory.path().join("worker");

        fs::write(directory.path().join("db"), "password=a").unwrap();
        fs::write(directory.path().join("users"), "ann=a").unwrap();
        symlink(&file, directory.path().join("link")).unwrap();

        let variables = props([
            ("CONNECT_CLUSTER_SECRET", "a secret that is long enough"),
            ("CONNECT_PRODUCER_SSL_KEYSTORE_PASSWORD", "a"),
            ("CONNECT_DB_PASSWORD", "a"),
            ("CONNECT_GROUP_ID", "a"),
        ]);
        let load = |allowlists: &str| {
            let text = format!(
                "bootstrap.servers=a:1\nkey.converter=x.Y\nvalue.converter=x.Y\naccess.users.file={root}/users\n\
                 ssl.key.password=${{env:CONNECT_PRODUCER_SSL_KEYSTORE_PASSWORD}}\nssl.truststore.password=a\n\
                 config.providers=file,dir,env\nconfig.providers.file.class={FILE_CLASS}\n\
                 config.providers.dir.class={DIRECTORY_CLASS}\nconfig.providers.env.class={ENV_VAR_CLASS}\n{allowlists}"
            );
            fs::write(&file, text).unwrap();
            WorkerConfig::load(Some(&file), &variables).unwrap().providers
        };

        let open = load("");
        let listed = load(&format!(
            "config.providers.file.param.allowed.paths={root}\nconfig.providers.dir.param.allowed.paths={root}\n\
             config.providers.env.param.allowlist.pattern=CONNECT_.*"
        ));

        for (reference, is_own) in [
            ("file:ROOT/db:password", false),
            ("file:ROOT/worker:bootstrap.servers", false),
            ("file:ROOT/worker:ssl.truststore.password", false),
            ("env:CONNECT_DB_PASSWORD", false),
            ("env:CONNECT_GROUP_ID", false),
            ("file:ROOT/worker:ssl.key.password", true),
            ("file:ROOT/link:ssl.key.password", true),
            ("file:ROOT/users:ann", true),
            ("dir:ROOT:worker", true),
            ("env:CONNECT_CLUSTER_SECRET", true),
            ("env:CONNECT_PRODUCER_SSL_KEYSTORE_PASSWORD", true),
        ] {
            let connector = props([("a", &*format!("${{{}}}", reference.replace("ROOT", &root)))]);
            let is_withheld = open.resolve(&connector).is_err_and(|error| error.message().contains("worker's own"));

            assert_eq!((is_withheld, open.resolve(&connector).is_ok()), (is_own, !is_own), "{reference}");
            assert!(listed.resolve(&connector).is_ok(), "{reference}");
        }

        assert!(open.resolve(&props([("a", "${dir:/proc/self:environ}")])).is_err());
    }
}
