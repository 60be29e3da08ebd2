//! Caches plugin scan results across worker starts, in one file per location. A JVM is launched only for locations
//! whose jars are new or have changed.
//!
//! A location is a jar or directory in `plugin.path`. It is scanned by the host.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use connect_config::environment;
use connect_config::worker::JavaConfig;
use connect_config::worker::java::PluginDiscovery;
use rustix::fs::Access;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use super::descriptor::PluginDescriptor;
use super::locations::FileStamp;

/// Version of the file format. Files with another version are regenerated.
const FORMAT_VERSION: u32 = 1;
/// Maximum number of bytes read from a cache file. A hundred plugins take a few hundred kilobytes.
const FILE_BYTES_MAX: u64 = 64 << 20;
/// Name of our subdirectory in a shared cache directory.
const DIR_NAME: &str = "connect-node";

/// Everything that a scan result depends on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CacheKey {
    format: u32,
    /// `plugin.discovery`.
    discovery: String,
    /// The plugin location, as passed to the host.
    pub place: String,
    jars: Vec<FileStamp>,
    /// The environment that ran the scan, or `None` if no JVM is available.
    run: Option<ScanEnvironment>,
}

/// The host jar, libraries and Java executable used for a scan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ScanEnvironment {
    /// File name of the host jar, which changes with each version.
    host: String,
    /// The jars that all locations share.
    libs: Vec<FileStamp>,
    java: Option<FileStamp>,
}

impl ScanEnvironment {
    pub(super) fn from_command(command: &Command) -> ScanEnvironment {
        let mut jars = class_path(command);
        let host = jars.next().unwrap_or_default();
        ScanEnvironment {
            host: host.file_name().unwrap_or_default().to_string_lossy().into_owned(),
            libs: jars.filter_map(|jar| FileStamp::read(&jar).ok()).collect(),
            java: fs::canonicalize(command.get_program()).and_then(|java| FileStamp::read(&java)).ok(),
        }
    }
}

/// Returns the class path of a `java` command: the host jar, followed by Kafka's jars.
pub(super) fn class_path(command: &Command) -> impl Iterator<Item = PathBuf> {
    let jars = command.get_args().skip_while(|argument| argument.to_str() != Some("-cp")).nth(1);
    std::env::split_paths(jars.unwrap_or_default())
}

impl CacheKey {
    pub(super) fn new(
        discovery: PluginDiscovery,
        location: String,
        jars: Vec<FileStamp>,
        environment: Option<ScanEnvironment>,
    ) -> CacheKey {
        CacheKey {
            format: FORMAT_VERSION,
            discovery: discovery.as_str().to_owned(),
            place: location,
            jars,
            run: environment,
        }
    }

    /// Returns whether a result cached under this key is still valid for `current`. The keys must be equal, with two
    /// exceptions:
    ///
    /// * If no JVM is available to rescan, the scan environment is not compared.
    /// * If the scan was successful (it found plugins and had no errors), the Java executable is not compared. Any
    ///   other scan is repeated with a new executable, because it may then succeed.
    fn is_valid_for(&self, current: &CacheKey, was_successful: bool) -> bool {
        let environment_matches = match (&self.run, &current.run) {
            (_, None) => true,
            (None, Some(_)) => false,
            (Some(cached), Some(current)) => {
                cached.host == current.host
                    && cached.libs == current.libs
                    && (was_successful || cached.java == current.java)
            }
        };
        let without_environment = |key: &CacheKey| CacheKey { run: None, ..key.clone() };
        environment_matches && without_environment(self) == without_environment(current)
    }
}

/// The first line of a cache file.
#[derive(Serialize, Deserialize)]
struct CacheHeader {
    key: CacheKey,
    /// Number of descriptor lines that follow.
    rows: usize,
}

/// The cache directory, or `None` if caching is unavailable.
#[derive(Debug, Clone)]
pub(super) struct ScanCache(pub Option<PathBuf>);

impl ScanCache {
    /// Returns the cached descriptors for a location if they are still valid. A corrupt or mismatched file counts as a
    /// cache miss.
    pub(super) fn read(&self, current: &CacheKey) -> Option<Vec<PluginDescriptor>> {
        let mut text = String::new();
        let file = File::open(self.0.as_ref()?.join(file_name(&current.place))).ok()?;
        file.take(FILE_BYTES_MAX).read_to_string(&mut text).ok()?;
        let (header, descriptors) = text.split_once('\n')?;
        let header: CacheHeader = serde_json::from_str(header).ok()?;
        let descriptors =
            descriptors.lines().map(PluginDescriptor::parse).collect::<Option<Vec<PluginDescriptor>>>()?;
        let was_successful = !descriptors.is_empty() && descriptors.iter().all(|descriptor| descriptor.error.is_none());
        (header.rows == descriptors.len() && header.key.is_valid_for(current, was_successful)).then_some(descriptors)
    }

    /// Stores the descriptors for a location. The file is replaced atomically, so other workers never see a partial
    /// file.
    pub(super) fn write(&self, key: &CacheKey, descriptor_lines: &[String]) -> io::Result<()> {
        let Some(dir) = &self.0 else { return Ok(()) };
        let mut text = serde_json::to_string(&CacheHeader { key: key.clone(), rows: descriptor_lines.len() })?;
        for line in descriptor_lines {
            text.push('\n');
            text.push_str(line);
        }
        text.push('\n');
        let path = dir.join(file_name(&key.place));
        let temp_path = path.with_extension(format!("{:x}", fastrand::u64(..)));
        let renamed = fs::write(&temp_path, text).and_then(|()| fs::rename(&temp_path, &path));
        renamed.inspect_err(|_| drop(fs::remove_file(&temp_path)))
    }
}

fn file_name(location: &str) -> String {
    format!("{:016x}.json", XxHash3_64::oneshot(location.as_bytes()))
}

/// Returns the cache directory: the configured one, or else one that is private to this user. Returns `None` if there
/// is no usable directory.
pub(crate) fn resolve_cache_dir(config: &JavaConfig) -> Option<PathBuf> {
    if let Some(dir) = &config.cache_dir {
        // Ignore errors: a read-only cache is still useful, and write failures are reported when they occur.
        drop(fs::create_dir_all(dir));
        return Some(dir.clone());
    }
    let is_usable = |dir: &PathBuf| {
        fs::create_dir_all(dir).is_ok() && rustix::fs::access(dir, Access::WRITE_OK | Access::EXEC_OK).is_ok()
    };
    let user_dir = user_cache_dirs(&environment::variables()).into_iter().find(is_usable);
    user_dir.or_else(|| {
        let user = rustix::process::getuid().as_raw();
        let temp_dir = std::env::temp_dir().join(format!("{DIR_NAME}-{user}"));
        ensure_private_dir(&temp_dir, user).then_some(temp_dir)
    })
}

/// Returns the candidate directories by XDG rules: `XDG_CACHE_HOME`, then `.cache` in the home directory.
fn user_cache_dirs(variables: &BTreeMap<String, String>) -> Vec<PathBuf> {
    let variable = |name: &str| variables.get(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let dirs = [variable("XDG_CACHE_HOME"), variable("HOME").map(|home| home.join(".cache"))];
    dirs.into_iter().flatten().map(|dir| dir.join(DIR_NAME)).collect()
}

/// Creates `dir` inside a world-writable directory and checks that only `user` can write to it. An existing directory
/// may belong to another user, who could then control the code that we run.
fn ensure_private_dir(dir: &Path, user: u32) -> bool {
    // Ignore the error, because the directory may already exist.
    drop(DirBuilder::new().mode(0o700).create(dir));
    fs::symlink_metadata(dir)
        .is_ok_and(|metadata| metadata.is_dir() && metadata.uid() == user && metadata.mode() & 0o022 == 0)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    const VALID_DESCRIPTOR: &str = r#"{"place": "/p", "class": "a.B", "type": "source"}"#;
    const FAILED_DESCRIPTOR: &str =
        r#"{"place": "/p", "class": "a.C", "type": "source", "error": "a library is missing"}"#;

    fn jar(dir: &Path, name: &str) -> FileStamp {
        let path = dir.join(name);
        fs::write(&path, name).unwrap();
        FileStamp::read(&path).unwrap()
    }

    fn rows(rows: &[&str]) -> Vec<String> {
        rows.iter().map(|row| (*row).to_owned()).collect()
    }

    #[test]
    fn cache_entry_is_valid_until_key_changes() {
        let dir = tempfile::tempdir().unwrap();
        let cache = ScanCache(Some(dir.path().to_owned()));
        let [one, other] = ["one.jar", "other.jar"].map(|name| jar(dir.path(), name));
        let run = ScanEnvironment { host: "1".to_owned(), libs: vec![one.clone()], java: Some(one.clone()) };
        let key_with = |run: Option<ScanEnvironment>| {
            CacheKey::new(PluginDiscovery::HybridWarn, "/p".to_owned(), vec![one.clone()], run)
        };
        let key = key_with(Some(run.clone()));
        let cached_count = |current: &CacheKey| cache.read(current).map(|rows| rows.len());
        assert_eq!(cached_count(&key), None);
        cache.write(&key, &rows(&[VALID_DESCRIPTOR])).unwrap();
        assert_eq!(cached_count(&key), Some(1));
        // The entry stays valid with a different Java executable, or with none.
        let another_java = key_with(Some(ScanEnvironment { java: Some(other.clone()), ..run.clone() }));
        assert_eq!((cached_count(&another_java), cached_count(&key_with(None))), (Some(1), Some(1)));
        for changed in [
            key_with(Some(ScanEnvironment { host: "2".to_owned(), ..run.clone() })),
            key_with(Some(ScanEnvironment { libs: vec![other.clone()], ..run.clone() })),
            CacheKey { discovery: "only_scan".to_owned(), ..key.clone() },
            CacheKey { jars: vec![one.clone(), other.clone()], ..key.clone() },
            CacheKey { place: "/q".to_owned(), ..key.clone() },
        ] {
            assert_eq!(cached_count(&changed), None, "{changed:?}");
        }
        // A plugin that failed or was not found may load with a different Java version.
        for bad in [&[VALID_DESCRIPTOR, FAILED_DESCRIPTOR][..], &[]] {
            cache.write(&key, &rows(bad)).unwrap();
            assert_eq!((cached_count(&key), cached_count(&another_java)), (Some(bad.len()), None));
        }
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 3, "expected two jars and one cache file");
    }

    #[test]
    fn scan_environment_is_derived_from_command() {
        let dir = tempfile::tempdir().unwrap();
        // The executable is identified by its canonical path.
        let path = fs::canonicalize(dir.path()).unwrap();
        let [java, lib] = ["java", "lib.jar"].map(|name| jar(&path, name));
        let mut command = Command::new(path.join("java"));
        let class_path = format!("/cache/connect-host-1.jar:{}", path.join("lib.jar").display());
        command.args(["-Xmx1g", "-cp", &class_path, "a.Main", "-cp"]);
        let run = ScanEnvironment { host: "connect-host-1.jar".to_owned(), libs: vec![lib], java: Some(java) };
        assert_eq!(ScanEnvironment::from_command(&command), run);
    }

    #[test]
    fn corrupt_file_is_cache_miss() {
        let dir = tempfile::tempdir().unwrap();
        let cache = ScanCache(Some(dir.path().to_owned()));
        let key = CacheKey::new(PluginDiscovery::HybridWarn, "/p".to_owned(), vec![], None);
        cache.write(&key, &rows(&[VALID_DESCRIPTOR, FAILED_DESCRIPTOR])).unwrap();
        let path = dir.path().join(file_name("/p"));
        let whole = fs::read_to_string(&path).unwrap();
        let truncated = whole.trim_end().rsplit_once('\n').unwrap().0;
        for broken in ["", "text", truncated, &whole[..whole.len() - 9], &whole.replace("/p", "/q")] {
            fs::write(&path, broken).unwrap();
            assert!(cache.read(&key).is_none(), "{broken}");
        }
        fs::write(&path, whole).unwrap();
        assert!(cache.read(&key).is_some());
        let disabled = ScanCache(None);
        assert!(disabled.write(&key, &rows(&[VALID_DESCRIPTOR])).is_ok() && disabled.read(&key).is_none());
    }

    #[test]
    fn cache_dir_follows_xdg_rules() {
        let dirs = |pairs: &[(&str, &str)]| {
            let variables = pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
            user_cache_dirs(&variables)
        };
        assert_eq!(
            dirs(&[("HOME", "/home/me"), ("XDG_CACHE_HOME", "/cache")]),
            ["/cache/connect-node", "/home/me/.cache/connect-node"].map(PathBuf::from)
        );
        assert_eq!(dirs(&[("HOME", ""), ("XDG_CACHE_HOME", "relative")]), Vec::<PathBuf>::new());
    }

    #[test]
    fn dir_writable_by_others_is_not_used() {
        let top = tempfile::tempdir().unwrap();
        let (dir, user) = (top.path().join("made"), rustix::process::getuid().as_raw());
        assert!(ensure_private_dir(&dir, user) && ensure_private_dir(&dir, user));
        assert!(!ensure_private_dir(&dir, user + 1));
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o777)).unwrap();
        assert!(!ensure_private_dir(&dir, user));
        std::os::unix::fs::symlink("/", top.path().join("link")).unwrap();
        assert!(!ensure_private_dir(&top.path().join("link"), user));
    }
}
