//! Resolves `plugin.path` into plugin locations. A location is a jar or a directory of jars that gets its own isolated
//! class loader (Java: `PluginUtils.pluginLocations` and `pluginUrls`).

use std::collections::HashSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use connect_process::{KAFKA_LIBS_DIR, STAGING_PREFIX, is_program_directory};
use serde::{Deserialize, Serialize};

use super::manifest::declares_plugins;

/// Maximum number of files and directories in one location. The largest plugins have a few hundred.
const ENTRIES_MAX: usize = 100_000;

/// A file's path, size and modification time, used to detect changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileStamp {
    path: PathBuf,
    bytes: u64,
    /// The modification time in seconds since the Unix epoch. Container image layers do not preserve finer precision.
    modified: u64,
}

impl FileStamp {
    /// Reads the stamp of a file. Fails if the file cannot be opened, in which case the JVM could not read it either.
    pub(super) fn read(path: &Path) -> io::Result<FileStamp> {
        let metadata = File::open(path)?.metadata()?;
        let modified = metadata.modified()?.duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs());
        Ok(FileStamp { path: path.to_owned(), bytes: metadata.len(), modified })
    }
}

/// A plugin location and its files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LocationFiles {
    pub(super) path: PathBuf,
    /// The jars, or the class files if the location has no jars.
    pub(super) jars: Vec<FileStamp>,
}

/// Returns the locations under all `plugin.path` elements, and warnings about paths that are unusable.
pub(crate) fn find(elements: &[PathBuf]) -> (Vec<LocationFiles>, Vec<String>) {
    let (mut all_locations, mut warnings) = (Vec::new(), Vec::new());
    for element in elements {
        let root = absolute(element);
        match locations(&root, &mut warnings) {
            Ok(locations) => all_locations.extend(locations),
            Err(error) => warnings.push(warning(&root, &error)),
        }
    }
    let mut seen = HashSet::new();
    all_locations.retain(|location: &LocationFiles| seen.insert(location.path.clone()));
    (all_locations, warnings)
}

/// Resolves an element of `plugin.path` against the working directory, as Java does.
pub(crate) fn absolute(element: &Path) -> PathBuf {
    std::path::absolute(element).unwrap_or_else(|_| element.to_owned())
}

fn warning(path: &Path, error: &io::Error) -> String {
    let path = path.display();
    match error.kind() {
        io::ErrorKind::NotFound => format!("plugin.path: {path} does not exist"),
        _ => format!("plugin.path: skipping {path}: {error}"),
    }
}

/// Returns the locations for one element of `plugin.path`: the jar itself, or the direct children of a directory.
fn locations(root: &Path, warnings: &mut Vec<String>) -> io::Result<Vec<LocationFiles>> {
    if !fs::metadata(root)?.is_dir() {
        return match is_archive(root) {
            true => Ok(vec![single_jar_location(root)?]),
            false => Err(io::Error::other("not a directory or a jar")),
        };
    }
    if is_program_directory(root) {
        return Ok(Vec::new());
    }
    let (dirs, files): (Vec<PathBuf>, Vec<PathBuf>) = entries(root)?.into_iter().partition(|path| path.is_dir());
    let mut locations = Vec::new();
    for dir in dirs.into_iter().filter(|dir| !is_program_directory(dir)) {
        match collect_jars(&dir) {
            Ok(jars) if jars.is_empty() => {}
            Ok(jars) => locations.push(LocationFiles { path: dir, jars }),
            Err(error) => warnings.push(warning(&dir, &error)),
        }
    }
    let mut archives = Vec::new();
    for file in files.iter().filter(|file| is_archive(file)) {
        match single_jar_location(file) {
            Ok(jar) => archives.push(jar),
            Err(error) => warnings.push(warning(file, &error)),
        }
    }
    if locations.is_empty() && may_form_one_plugin(&archives) {
        warnings.push(format!(
            "plugin.path: each jar in {} is loaded in isolation, as in Java; if they form one plugin, list the \
             parent directory instead",
            root.display()
        ));
    }
    locations.extend(archives);
    Ok(locations)
}

/// Returns the location for a standalone jar.
fn single_jar_location(jar: &Path) -> io::Result<LocationFiles> {
    Ok(LocationFiles { path: jar.to_owned(), jars: vec![FileStamp::read(jar)?] })
}

/// Returns whether sibling jars may form one plugin, because some have plugin manifests and others do not. Jars without
/// a manifest are either dependencies or older, self-contained plugins.
fn may_form_one_plugin(jars: &[LocationFiles]) -> bool {
    let mut has_manifest = jars.iter().filter_map(|jar| declares_plugins(&jar.path).ok());
    let first = has_manifest.next();
    has_manifest.any(|other| Some(other) != first)
}

/// Returns the entries of a directory, sorted by name, without those that `connect-node plugins install` keeps there.
pub(super) fn entries(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut entries =
        fs::read_dir(dir)?.map(|entry| entry.map(|entry| entry.path())).collect::<io::Result<Vec<_>>>()?;
    entries.retain(|path| !is_reserved(path));
    entries.sort();
    Ok(entries)
}

/// Other names that start with a dot are not reserved, because Kubernetes mounts files in such directories.
fn is_reserved(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();

    name == KAFKA_LIBS_DIR || name.starts_with(STAGING_PREFIX)
}

/// Returns all jars under a directory, or its class files if it has no jars. Ignores dangling symlinks.
fn collect_jars(root: &Path) -> io::Result<Vec<FileStamp>> {
    let (mut archives, mut classes) = (Vec::new(), Vec::new());
    for path in files_under(root)? {
        if is_archive(&path) {
            archives.extend(stamp_if_exists(&path)?);
        } else if is_class(&path) {
            classes.extend(stamp_if_exists(&path)?);
        }
    }
    let mut files = if archives.is_empty() { classes } else { archives };
    files.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(files)
}

/// Returns all files under a directory. Follows symlinks.
pub(super) fn files_under(root: &Path) -> io::Result<Vec<PathBuf>> {
    let (mut files, mut entry_count) = (Vec::new(), 0);
    let (mut dirs, mut seen) = (vec![root.to_owned()], HashSet::new());
    while let Some(dir) = dirs.pop() {
        if !seen.insert(fs::canonicalize(&dir)?) {
            continue;
        }
        for path in entries(&dir)? {
            entry_count += 1;
            if entry_count > ENTRIES_MAX {
                return Err(io::Error::other(format!("the directory contains more than {ENTRIES_MAX} files")));
            }
            if path.is_dir() {
                dirs.push(path);
            } else {
                files.push(path);
            }
        }
    }
    Ok(files)
}

/// Reads the stamp of a file, or returns `None` for a dangling symlink. Any other unreadable file is an error, because
/// the plugin may need it.
fn stamp_if_exists(path: &Path) -> io::Result<Option<FileStamp>> {
    match FileStamp::read(path) {
        Ok(jar) => Ok(Some(jar)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
    }
}

pub(super) fn is_archive(path: &Path) -> bool {
    has_extension(path, &["jar", "zip"])
}

pub(super) fn is_class(path: &Path) -> bool {
    has_extension(path, &["class"])
}

fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    let actual = path.extension().and_then(|extension| extension.to_str());
    actual.is_some_and(|actual| extensions.iter().any(|extension| actual.eq_ignore_ascii_case(extension)))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::super::manifest::tests::jar;
    use super::*;

    const SOURCE: &str = "META-INF/services/org.apache.kafka.connect.source.SourceConnector";

    /// Creates a directory with these files. Jars whose names start with `p` have a plugin manifest.
    fn dir(files: &[&str]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for file in files {
            let path = dir.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            let has_manifest = path.file_name().unwrap().to_string_lossy().starts_with('p');
            fs::write(path, jar(&[if has_manifest { SOURCE } else { "a/B.class" }])).unwrap();
        }
        dir
    }

    /// Returns each location with its file count, and the warnings. Paths are relative to `dir`.
    fn find_relative(dir: &Path, elements: &[&str]) -> (Vec<(String, usize)>, Vec<String>) {
        let elements: Vec<PathBuf> = elements.iter().map(|element| dir.join(element)).collect();
        let (resolved, warnings) = find(&elements);
        let relative = |path: &Path| path.strip_prefix(dir).unwrap().display().to_string();
        let resolved = resolved.iter().map(|location| (relative(&location.path), location.jars.len())).collect();
        let root = format!("{}/", dir.display());
        (resolved, warnings.into_iter().map(|warning| warning.replace(&root, "")).collect())
    }

    fn resolved(dir: &Path, elements: &[&str]) -> Vec<(String, usize)> {
        find_relative(dir, elements).0
    }

    fn owned_locations(resolved: &[(&str, usize)]) -> Vec<(String, usize)> {
        resolved.iter().map(|(path, jars)| ((*path).to_owned(), *jars)).collect()
    }

    #[test]
    fn plugin_dirs_and_jars_are_locations() {
        let dir = dir(&[
            "all/debezium/p.jar",
            "all/debezium/lib/deep/a.JAR",
            "all/debezium/README.txt",
            "all/classes/com/example/Own.class",
            "all/notes/readme.md",
            "all/puber.jar",
            "other/p.zip",
        ]);
        let all = owned_locations(&[("all/classes", 1), ("all/debezium", 2), ("all/puber.jar", 1)]);
        assert_eq!(resolved(dir.path(), &["all"]), all);
        assert_eq!(
            resolved(dir.path(), &["all", "all/puber.jar", "other", "all/"]).len(),
            4,
            "locations should be deduplicated"
        );
        assert_eq!(resolved(dir.path(), &["other/p.zip"]), owned_locations(&[("other/p.zip", 1)]));
    }

    #[test]
    fn programs_and_the_installers_directories_are_not_locations() {
        let staged = format!("all/{STAGING_PREFIX}1/p.jar");
        let dir = dir(&[
            &staged,
            "all/.kafka-libs/connect-api.jar",
            "all/..data/p.jar",
            "all/python/connect-plugin.json",
            "all/python/venv/a.jar",
        ]);

        assert_eq!(resolved(dir.path(), &["all", "all/python"]), owned_locations(&[("all/..data", 1)]));
    }

    #[test]
    fn sibling_jars_are_isolated_with_warning_if_some_may_be_libraries() {
        let dir = dir(&["one/p1.jar", "one/older.jar", "many/p1.jar", "many/p2.jar", "old/a.jar", "old/b.jar"]);
        for (element, jars, expect_warning) in [
            ("one", ["one/older.jar", "one/p1.jar"], true),
            ("many", ["many/p1.jar", "many/p2.jar"], false),
            ("old", ["old/a.jar", "old/b.jar"], false),
        ] {
            let (resolved, warnings) = find_relative(dir.path(), &[element]);
            assert_eq!(resolved, owned_locations(&jars.map(|jar| (jar, 1))));
            assert_eq!(
                warnings.iter().any(|warning| warning.contains("list the parent directory")),
                expect_warning,
                "{warnings:?}"
            );
        }
        assert_eq!(resolved(dir.path(), &[""]), owned_locations(&[("many", 2), ("old", 2), ("one", 2)]));
    }

    #[test]
    fn unusable_paths_produce_warnings() {
        let dir = dir(&["plugins/a/p.jar", "text.txt"]);
        let (resolved, warnings) = find_relative(dir.path(), &["gone", "text.txt", "plugins"]);
        assert_eq!(resolved, owned_locations(&[("plugins/a", 1)]));
        let expected = ["gone does not exist", "skipping text.txt: not a directory or a jar"];
        assert_eq!(warnings, expected.map(|warning| format!("plugin.path: {warning}")));
    }

    #[test]
    fn relative_paths_use_working_directory() {
        // Unit tests run in the crate's directory.
        let (_, warnings) = find(&[PathBuf::from("no/such/folder")]);
        let path = std::env::current_dir().unwrap().join("no/such/folder");
        assert_eq!(warnings, [format!("plugin.path: {} does not exist", path.display())]);
    }

    #[test]
    fn follows_symlinks_and_tolerates_cycles() {
        let dir = dir(&["store/plug-in/p.jar", "plugins/empty.txt"]);
        let plugins = dir.path().join("plugins");
        symlink("../store/plug-in", plugins.join("linked")).unwrap();
        symlink("..", dir.path().join("store/plug-in/up")).unwrap();
        symlink("nowhere.jar", dir.path().join("store/plug-in/gone.jar")).unwrap();
        assert_eq!(resolved(dir.path(), &["plugins"]), owned_locations(&[("plugins/linked", 1)]));
    }

    #[test]
    fn stamp_changes_when_file_changes() {
        let dir = dir(&["p.jar"]);
        let path = dir.path().join("p.jar");
        let before = FileStamp::read(&path).unwrap();
        assert_eq!(before, FileStamp::read(&path).unwrap());
        fs::write(&path, "longer or shorter").unwrap();
        assert_ne!(before, FileStamp::read(&path).unwrap());
    }
}
