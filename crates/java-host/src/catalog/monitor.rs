//! Detects changes in `plugin.path` from the metadata of its files, and waits for copies to finish.
//!
//! An *entry* is a Java plugin location, or the directory with Kafka's jars. This polls instead of asking the kernel
//! for events, which network file systems do not deliver.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use connect_config::worker::JavaConfig;
use connect_process::is_program_directory;

use super::locations::{absolute, entries, files_under, is_archive, is_class};
use super::manifest::is_truncated;
use crate::launch::runnable_libs;

/// A hash of the names, sizes and times of some files.
type Stamp = u64;

/// Compares `plugin.path` with the state that the worker has loaded.
pub struct PluginPathMonitor {
    config: JavaConfig,
    /// The entries as they were when they were last loaded or found to be truncated.
    handled: BTreeMap<PathBuf, Stamp>,
    /// The entries that have stopped changing, but have a truncated jar.
    truncated: BTreeSet<PathBuf>,
}

/// The changes that are ready to be loaded.
pub struct PluginPathChanges {
    /// The entries that were added, replaced or removed.
    pub changed: BTreeSet<PathBuf>,
    /// Like `changed`, plus the entries that are complete and unchanged.
    pub(crate) complete: BTreeSet<PathBuf>,
    /// Whether Kafka's jars have changed, or have become usable.
    pub(crate) has_new_libs: bool,
    stamps: BTreeMap<PathBuf, Stamp>,
}

impl PluginPathChanges {
    /// Returns whether loading these changes brings an entry up to date.
    pub fn covers(&self, path: &Path) -> bool {
        if self.has_new_libs { self.complete.contains(path) } else { self.changed.contains(path) }
    }
}

/// The entries at one point in time.
#[derive(Default)]
struct Listing {
    stamps: BTreeMap<PathBuf, Stamp>,
    /// Nothing is known about the entries at and below these paths, so they do not count as removed.
    unreadable: Vec<PathBuf>,
    libs: Option<PathBuf>,
}

impl PluginPathMonitor {
    /// Records the current state. Call this before loading the plugins, so that no change is missed.
    pub fn new(config: &JavaConfig) -> Self {
        let Listing { stamps: handled, libs, .. } = Listing::read(config);

        // Kafka's jars are many, and a worker without Java plugins should not read them.
        let plugins = handled.keys().filter(|path| libs.as_ref() != Some(*path));
        let truncated = plugins.filter(|path| first_truncated_jar(path).is_some()).cloned().collect();

        PluginPathMonitor { config: config.clone(), handled, truncated }
    }

    /// Returns the entries that had a truncated jar when they were last examined.
    pub fn truncated_paths(&self) -> Vec<String> {
        self.truncated.iter().map(|path| path.display().to_string()).collect()
    }

    /// Returns a hash that changes when a file is added to or removed from an element of `plugin.path`, or one of its
    /// children. This is much cheaper than a poll.
    pub fn stamp_of_directories(&self) -> u64 {
        let roots = &self.config.plugin_path;
        let children = roots.iter().flat_map(|root| entries(root).unwrap_or_default());

        stamp(&Vec::from_iter(children.chain(roots.iter().cloned())))
    }

    /// Returns a hash of the metadata of all files at and below a path. It also covers temporary files such as rsync's,
    /// so it shows whether a copy is in progress.
    pub fn stamp_of_all_files(path: &Path) -> Option<u64> {
        all_files(path).ok().map(|files| stamp(&files))
    }

    /// Looks for changes. If there are any, calls `pause`, and returns those whose files have not changed again in the
    /// meantime. They are reported by every poll until they are [confirmed](Self::confirm).
    pub fn poll(&mut self, pause: impl FnOnce()) -> Option<PluginPathChanges> {
        let listing = Listing::read(&self.config);

        let before: Vec<_> =
            self.differences(&listing).map(|path| (path.clone(), Self::stamp_of_all_files(path))).collect();
        if before.is_empty() {
            return None;
        }

        pause();

        let listing = Listing::read(&self.config);
        let mut copying: BTreeSet<PathBuf> = self.differences(&listing).cloned().collect();
        let settled = before.into_iter().filter(|(path, stamp)| Self::stamp_of_all_files(path) == *stamp);
        let mut changed: BTreeSet<PathBuf> =
            settled.map(|(path, _)| path).filter(|path| copying.remove(path)).collect();

        // No Java plugin can be scanned with half of Kafka's jars.
        if listing.libs.as_ref().is_some_and(|libs| copying.contains(libs)) {
            return None;
        }

        changed.retain(|path| !self.set_aside_if_truncated(path, &listing));
        if changed.is_empty() {
            return None;
        }

        let complete = listing.stamps.keys().filter(|path| !copying.contains(*path) && !self.truncated.contains(*path));
        let complete = complete.chain(&changed).cloned().collect();
        let has_new_libs = listing.libs.is_some_and(|libs| changed.contains(&libs));

        Some(PluginPathChanges { changed, complete, has_new_libs, stamps: listing.stamps })
    }

    /// Records that the changes have been loaded. Returns false if one of their entries has changed again since the
    /// poll. What was loaded must then be discarded.
    pub fn confirm(&mut self, changes: &PluginPathChanges) -> bool {
        let listing = Listing::read(&self.config);
        if changes.changed.iter().any(|path| listing.stamps.get(path) != changes.stamps.get(path)) {
            return false;
        }

        self.handled.retain(|path, _| !changes.changed.contains(path));
        self.handled.extend(listing.stamps.into_iter().filter(|(path, _)| changes.changed.contains(path)));

        true
    }

    /// Makes the next poll report an entry as changed, even one that has been removed.
    pub fn invalidate(&mut self, path: &Path) {
        let stamp = self.handled.entry(path.to_owned()).or_default();
        *stamp = stamp.wrapping_add(1);
    }

    /// Returns the entries that differ from their handled state.
    fn differences<'a>(&'a self, listing: &'a Listing) -> impl Iterator<Item = &'a PathBuf> {
        let removed = self.handled.keys().filter(|path| {
            !listing.stamps.contains_key(*path) && !listing.unreadable.iter().any(|dir| path.starts_with(dir))
        });
        let present = listing.stamps.iter().filter(|(path, stamp)| self.handled.get(*path) != Some(stamp));

        present.map(|(path, _)| path).chain(removed)
    }

    /// Returns whether an entry has a truncated jar. It is then ignored until it changes again.
    fn set_aside_if_truncated(&mut self, path: &Path, listing: &Listing) -> bool {
        self.truncated.remove(path);

        let Some((stamp, jar)) = listing.stamps.get(path).zip(first_truncated_jar(path)) else { return false };
        tracing::warn!(
            "plugin.path: not loading {} yet, because {} is incomplete; finish copying that file, or remove it",
            path.display(),
            jar.display()
        );

        self.handled.insert(path.to_owned(), *stamp);
        self.truncated.insert(path.to_owned());

        true
    }
}

impl Listing {
    fn read(config: &JavaConfig) -> Listing {
        let mut listing = Listing { libs: runnable_libs(config), ..Listing::default() };

        for root in config.plugin_path.iter().map(|element| absolute(element)) {
            if root.is_file() || is_program_directory(&root) {
                listing.add(root);
                continue;
            }

            match entries(&root) {
                Ok(children) => children.into_iter().for_each(|child| listing.add(child)),
                Err(error) => listing.note_error(root, &error),
            }
        }

        if let Some(libs) = listing.libs.clone() {
            listing.add(libs);
        }

        listing
    }

    /// Adds a file or directory if it is an entry. Only its code counts, because a plugin may write other files there.
    fn add(&mut self, path: PathBuf) {
        if is_program_directory(&path) {
            return;
        }
        let mut files = match all_files(&path) {
            Ok(files) => files,
            Err(error) => return self.note_error(path, &error),
        };

        files.retain(|file| is_archive(file) || is_class(file));

        if !files.is_empty() {
            self.stamps.insert(path, stamp(&files));
        }
    }

    fn note_error(&mut self, path: PathBuf, error: &io::Error) {
        if error.kind() != io::ErrorKind::NotFound {
            self.unreadable.push(path);
        }
    }
}

fn all_files(path: &Path) -> io::Result<Vec<PathBuf>> {
    if path.is_dir() { files_under(path) } else { Ok(vec![path.to_owned()]) }
}

/// Includes the time of the last status change, which tools cannot preserve and which a change of permissions updates.
fn stamp(files: &[PathBuf]) -> Stamp {
    let mut hasher = DefaultHasher::new();

    for file in files {
        let metadata = fs::metadata(file).ok();
        let state = metadata.map(|it| (it.len(), it.mtime(), it.mtime_nsec(), it.ctime(), it.ctime_nsec()));
        (file, state).hash(&mut hasher);
    }

    hasher.finish()
}

fn first_truncated_jar(path: &Path) -> Option<PathBuf> {
    // Archives that were made on macOS have a file with attributes, `._NAME`, for each jar.
    let is_attributes = |file: &Path| file.file_name().is_some_and(|name| name.to_string_lossy().starts_with("._"));
    let mut jars = all_files(path).ok()?.into_iter().filter(|file| is_archive(file) && !is_attributes(file));

    jars.find(|jar| is_truncated(jar).unwrap_or(false))
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::super::manifest::tests::jar;
    use super::*;

    struct Fixture {
        dir: TempDir,
        monitor: PluginPathMonitor,
    }

    /// Monitors a directory that does not exist yet, on a machine without Java.
    fn fixture() -> Fixture {
        let dir = tempfile::tempdir().unwrap();

        let mut config = JavaConfig::default();
        config.plugin_path = vec![dir.path().join("plugins")];
        config.home = Some(dir.path().join("java"));
        config.libs = Some(dir.path().join("libs"));

        Fixture { monitor: PluginPathMonitor::new(&config), dir }
    }

    fn write(dir: &Path, file: &str, content: &[u8]) {
        let path = dir.join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    impl Fixture {
        fn write_jar(&self, file: &str) {
            write(self.dir.path(), file, &jar(&["a/B.class"]));
        }

        /// Returns the names of the changed entries, and confirms them.
        fn load(&mut self, meanwhile: impl FnOnce(&Path)) -> Vec<String> {
            let Some(changes) = self.monitor.poll(|| meanwhile(self.dir.path())) else { return Vec::new() };
            assert!(self.monitor.confirm(&changes));

            changes.changed.iter().map(|path| path.file_name().unwrap().display().to_string()).collect()
        }

        fn assert_is_idle(&mut self) {
            assert!(self.monitor.poll(|| panic!("there should be nothing to wait for")).is_none());
        }
    }

    #[test]
    fn each_change_is_reported_once() {
        let mut fixture = fixture();
        fixture.assert_is_idle();
        let directories = fixture.monitor.stamp_of_directories();
        assert_eq!(fixture.monitor.stamp_of_directories(), directories);

        fixture.write_jar("plugins/one/lib/a.jar");
        assert_ne!(fixture.monitor.stamp_of_directories(), directories);
        fixture.write_jar("plugins/two.jar");
        write(fixture.dir.path(), "plugins/one/._a.jar", b"attributes");
        write(fixture.dir.path(), "plugins/program/connect-plugin.json", b"{}");
        assert_eq!(fixture.load(|_| ()), ["one", "two.jar"]);

        fixture.write_jar("plugins/.kafka-libs/a.jar");
        fixture.write_jar("plugins/program/venv/a.zip");
        write(fixture.dir.path(), "plugins/one/debug.log", b"text");
        fixture.assert_is_idle();

        write(fixture.dir.path(), "plugins/one/lib/a.jar", &jar(&["a/Longer.class"]));
        fs::remove_file(fixture.dir.path().join("plugins/two.jar")).unwrap();
        assert_eq!(fixture.load(|_| ()), ["one", "two.jar"]);
        fixture.assert_is_idle();

        fixture.monitor.invalidate(&fixture.dir.path().join("plugins/one"));
        assert_eq!(fixture.load(|_| ()), ["one"]);
    }

    #[test]
    fn entry_is_reported_only_when_its_copy_has_finished() {
        let mut fixture = fixture();
        fixture.write_jar("plugins/done/a.jar");
        fixture.write_jar("plugins/slow/a.jar");
        assert_eq!(fixture.load(|dir| write(dir, "plugins/slow/.b.jar.tmp", b"PK")), ["done"]);

        write(fixture.dir.path(), "plugins/slow/b.jar", b"PK\x03\x04");
        assert!(fixture.load(|_| ()).is_empty(), "the copy has stalled within a jar");
        fixture.assert_is_idle();

        fixture.write_jar("plugins/slow/b.jar");
        let changes = fixture.monitor.poll(|| ()).unwrap();
        fixture.write_jar("plugins/slow/c.jar");
        assert!(!fixture.monitor.confirm(&changes), "the copy has continued during the scan");

        assert_eq!(fixture.load(|_| ()), ["slow"]);
    }

    #[test]
    fn kafkas_jars_count_once_they_are_complete_and_java_is_installed() {
        let mut fixture = fixture();
        fixture.write_jar("libs/connect-api.jar");
        fixture.assert_is_idle();

        write(fixture.dir.path(), "java/bin/java", b"");
        fixture.write_jar("plugins/one/a.jar");
        assert!(fixture.load(|dir| write(dir, "libs/kafka-clients.jar", &jar(&["a"]))).is_empty());

        let changes = fixture.monitor.poll(|| ()).unwrap();
        assert!(changes.has_new_libs && changes.changed.len() == 2);
    }

    #[test]
    fn unreadable_directory_removes_no_plugins() {
        let mut fixture = fixture();
        fixture.write_jar("plugins/one/a.jar");
        fixture.load(|_| ());

        // Unlike missing permissions, a symlink loop is an error for root too.
        let plugins = fixture.dir.path().join("plugins");
        fs::remove_dir_all(&plugins).unwrap();
        std::os::unix::fs::symlink(&plugins, &plugins).unwrap();
        fixture.assert_is_idle();

        fs::remove_file(&plugins).unwrap();
        assert_eq!(fixture.load(|_| ()), ["one"]);
    }
}
