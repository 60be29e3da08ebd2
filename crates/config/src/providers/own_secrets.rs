//! Knows where the worker keeps its own secrets, which a provider without an allowlist withholds from connectors.

use std::path::{Path, PathBuf};

use connect_api::Props;

use super::reference::{Reference, references};
use super::secrets::is_secret_name;
use super::{DIRECTORY_CLASS, ENV_VAR_CLASS, FILE_CLASS, PROVIDERS_SETTING};
use crate::worker::{definition, table};
use crate::{environment, jaas_file};

/// The endings of the worker settings that name a file with keys or passwords.
const SECRET_FILE_SETTINGS: [&str; 3] = ["ssl.keystore.location", "access.users.file", "cluster.secret.file"];

/// The prefixes of the worker settings that are defaults for connectors, which repeat them to change one.
const CONVERTER_PREFIXES: [&str; 3] = ["key.converter.", "value.converter.", "header.converter."];

/// The endings of settings that look like secrets, but that connectors need and that grant nothing. A trust store has
/// only public certificates, and Strimzi's users can get its generated password only from the worker's file.
const PUBLIC_SETTINGS: [&str; 1] = ["ssl.truststore.password"];

/// The processes' environments and command lines.
const PROCESS_DIRECTORY: &str = "/proc";

/// What a reference to one of Kafka's built-in providers reads.
#[derive(Clone)]
pub(super) enum Location {
    Setting { file: PathBuf, name: String },
    File(PathBuf),
    Variable(String),
}

impl Location {
    /// `providers` has the settings of the providers.
    pub(super) fn of(Reference { provider, path, key, .. }: Reference<'_>, providers: &Props) -> Option<Self> {
        match providers.get(&format!("{PROVIDERS_SETTING}.{provider}.class"))?.trim() {
            FILE_CLASS => Some(Location::Setting { file: path.into(), name: key.to_owned() }),
            DIRECTORY_CLASS => Some(Location::File(Path::new(path).join(key))),
            ENV_VAR_CLASS => Some(Location::Variable(key.to_owned())),
            _ => None,
        }
    }

    /// Returns what the secret settings of a worker reference. `worker` has its unresolved settings.
    pub(super) fn of_secrets(worker: &Props) -> Vec<Self> {
        let is_own = |name: &str| is_secret_setting(name) && !CONVERTER_PREFIXES.iter().any(|it| name.starts_with(it));
        let secrets = worker.iter().filter(|(name, _)| is_own(name));

        secrets.flat_map(|(_, value)| references(value)).filter_map(|it| Location::of(it, worker)).collect()
    }

    /// Returns whether reading `other` can reveal what is stored here.
    fn is_revealed_by(&self, other: &Location) -> bool {
        use Location::{File, Setting, Variable};

        match (self, other) {
            (Variable(own), Variable(name)) => own == name,
            (Variable(_), _) | (_, Variable(_)) => false,
            (Setting { name: own, .. }, Setting { name, .. }) if own != name => false,
            (File(own) | Setting { file: own, .. }, File(file) | Setting { file, .. }) => is_in(file, own),
        }
    }
}

pub(super) struct OwnSecrets {
    worker_file: Option<PathBuf>,
    /// A file among these may be a directory.
    locations: Vec<Location>,
}

impl OwnSecrets {
    /// `worker` has the resolved settings, and `referenced` is what its secret settings have referenced.
    pub(super) fn new(worker_file: Option<&Path>, worker: &Props, variables: &Props, referenced: &[Location]) -> Self {
        let named = worker.iter().filter(|(name, _)| SECRET_FILE_SETTINGS.iter().any(|end| name.ends_with(end)));
        let store = worker.get("bootstrap.servers").and_then(|servers| servers.trim().strip_prefix("embedded:"));

        let mut paths: Vec<PathBuf> = named.map(|(_, path)| path.trim()).chain(store).map(PathBuf::from).collect();
        paths.extend(jaas_file::path(variables).map(PathBuf::from));
        paths.push(PROCESS_DIRECTORY.into());

        let locations = paths.into_iter().map(Location::File).chain(referenced.iter().cloned()).collect();

        OwnSecrets { worker_file: worker_file.map(Path::to_owned), locations }
    }

    pub(super) fn contains(&self, location: &Location) -> bool {
        let is_worker_file = |file| self.worker_file.as_ref().is_some_and(|own| is_in(file, own));

        let configures_worker = match location {
            Location::Setting { file, name } => is_secret_setting(name) && is_worker_file(file),
            Location::File(file) => is_worker_file(file),
            // People give their own variables the same prefix.
            Location::Variable(variable) => environment::setting_for_variable(variable).is_some_and(|name| {
                is_secret_setting(&name) && (table::is_known_setting(&name) || definition().key(&name).is_some())
            }),
        };

        configures_worker || self.locations.iter().any(|own| own.is_revealed_by(location))
    }
}

fn is_secret_setting(name: &str) -> bool {
    is_secret_name(name) && !PUBLIC_SETTINGS.iter().any(|end| name.ends_with(end))
}

/// Follows links on every call, because Kubernetes replaces them when it updates a secret.
fn is_in(file: &Path, path: &Path) -> bool {
    file.canonicalize().is_ok_and(|file| path.canonicalize().is_ok_and(|path| file.starts_with(path)))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use connect_api::testing::props;

    use super::*;
    use crate::WorkerConfig;

    #[test]
    fn connectors_get_the_workers_secrets_only_through_an_allowlist() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().display().to_string();
        let file = directory.path().join("worker");

        fs::write(directory.path().join("db"), "password=a").unwrap();
        fs::write(directory.path().join("users"), "ann=a").unwrap();
        fs::write(directory.path().join("shared"), "kafka=a\ndb=a\nregistry=a").unwrap();
        symlink(&file, directory.path().join("link")).unwrap();

        let variables = props([
            ("CONNECT_CLUSTER_SECRET", "a secret that is long enough"),
            ("CONNECT_PRODUCER_SSL_KEYSTORE_PASSWORD", "a"),
            ("CONNECT_DB_PASSWORD", "a"),
            ("CONNECT_GROUP_ID", "a"),
            ("STORE_PASSWORD", "a"),
        ]);
        let load = |allowlists: &str| {
            let text = format!(
                "bootstrap.servers=a:1\nkey.converter=x.Y\nvalue.converter=x.Y\naccess.users.file={root}/users\n\
                 ssl.key.password=${{env:CONNECT_PRODUCER_SSL_KEYSTORE_PASSWORD}}\nssl.truststore.password=a\n\
                 ssl.keystore.password=${{env:STORE_PASSWORD}}${{file:{root}/shared:kafka}}\n\
                 value.converter.basic.auth.user.info=${{file:{root}/shared:registry}}\n\
                 config.providers=file,dir,env\nconfig.providers.file.class={FILE_CLASS}\n\
                 config.providers.dir.class={DIRECTORY_CLASS}\nconfig.providers.env.class={ENV_VAR_CLASS}\n{allowlists}"
            );
            fs::write(&file, text).unwrap();
            WorkerConfig::load(Some(&file), &variables).unwrap().providers
        };

        let open = load("");
        let listed = load(&format!(
            "config.providers.file.param.allowed.paths={root}\nconfig.providers.dir.param.allowed.paths={root}\n\
             config.providers.env.param.allowlist.pattern=CONNECT_.*|STORE_.*"
        ));

        for (reference, is_own) in [
            ("file:ROOT/db:password", false),
            ("file:ROOT/worker:bootstrap.servers", false),
            ("file:ROOT/worker:ssl.truststore.password", false),
            ("env:CONNECT_DB_PASSWORD", false),
            ("env:CONNECT_GROUP_ID", false),
            ("file:ROOT/shared:db", false),
            ("file:ROOT/shared:registry", false),
            ("file:ROOT/shared:kafka", true),
            ("dir:ROOT:shared", true),
            ("env:STORE_PASSWORD", true),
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

    #[test]
    fn file_of_the_cluster_secret_is_withheld() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let worker = props([("cluster.secret.file", file.path().to_str().unwrap())]);

        assert!(OwnSecrets::new(None, &worker, &Props::new(), &[]).contains(&Location::File(file.path().into())));
    }
}
