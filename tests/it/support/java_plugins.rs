//! Compiles the Java test plugins in `tests/java/plugins` on first use, and provides the worker settings and process
//! helpers for running them.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use super::kafka_lib;

/// The plugin sources and their service loader manifests.
const SOURCES: &str = "tests/java/plugins";
/// Name prefixes of the Kafka jars that the plugins are compiled against.
const LIBRARIES: [&str; 4] = ["connect-api-", "kafka-clients-", "log4j-api-", "slf4j-api-"];
/// Options that make the JDK's tools start sooner.
pub const JDK_TOOL_OPTIONS: [&str; 2] = ["-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC"];
/// The plugin versions that are built, each into its own directory.
pub const VERSIONS: [&str; 2] = ["1.0", "2.0"];
/// Class names of the test plugins.
pub const SOURCE: &str = "probe.ProbeSourceConnector";
pub const SINK: &str = "probe.ProbeSinkConnector";
pub const CONVERTER: &str = "probe.ProbeConverter";
pub const HEADER_CONVERTER: &str = "probe.ProbeHeaderConverter";
pub const TRANSFORMATION: &str = "probe.ProbeTransformation";
pub const PREDICATE: &str = "probe.ProbePredicate";
/// A working predicate that shares its jar with a broken connector.
pub const NEIGHBOUR: &str = "broken.Neighbour";

/// Directories for `plugin.path`.
pub struct Jars {
    /// The test plugins in each of [`VERSIONS`].
    pub probe: PathBuf,
    /// The test plugins in version 3.0, without manifests.
    pub plain: PathBuf,
    /// A connector that depends on a missing class, and the predicate [`NEIGHBOUR`].
    pub broken: PathBuf,
}

/// Returns the test plugins, and compiles them first if their sources have changed.
pub fn jars() -> &'static Jars {
    static JARS: OnceLock<Jars> = OnceLock::new();
    JARS.get_or_init(|| build().unwrap_or_else(|error| panic!("cannot build the Java test plugins: {error}")))
}

fn build() -> Result<Jars, String> {
    let directory = kafka_lib::directory("java");
    let to_error = |what: &str, error: std::io::Error| format!("cannot {what} in {}: {error}", directory.display());
    let jars =
        Jars { probe: directory.join("probe"), plain: directory.join("plain"), broken: directory.join("broken") };
    fs::create_dir_all(&directory).map_err(|error| to_error("create the build directory", error))?;
    // Several test processes may run this concurrently.
    let lock = fs::File::create(directory.join("lock")).map_err(|error| to_error("create the lock file", error))?;
    lock.lock().map_err(|error| to_error("lock", error))?;
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join(SOURCES);
    let source_files = ["probe", "broken", "META-INF/services"].map(|dir| list_files(&sources.join(dir))).concat();
    let read = |file: &PathBuf| fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    let source_text: String = source_files.iter().map(read).collect();
    let stamp_file = directory.join("built");
    if fs::read_to_string(&stamp_file).is_ok_and(|stamp| stamp == source_text) {
        return Ok(jars);
    }
    let (classes, resources) = (directory.join("classes"), directory.join("texts"));
    for old in [&jars.probe, &jars.plain, &jars.broken, &classes, &resources] {
        if old.exists() {
            fs::remove_dir_all(old).map_err(|error| to_error("remove the old build output", error))?;
        }
    }
    compile(&source_files, &classes)?;
    for version in VERSIONS {
        build_jar(&directory, &jars.probe.join(version), version, "probe", Some(&sources))?;
    }
    build_jar(&directory, &jars.plain.join("probe"), "3.0", "probe", None)?;
    let services = resources.join("broken/META-INF/services");
    fs::create_dir_all(&services).map_err(|error| to_error("create the manifest directory", error))?;
    let broken = "broken.BrokenSourceConnector";
    for (kind, class) in [("source.SourceConnector", broken), ("transforms.predicates.Predicate", NEIGHBOUR)] {
        let manifest = services.join(format!("org.apache.kafka.connect.{kind}"));
        fs::write(manifest, class).map_err(|error| to_error("write a manifest", error))?;
    }
    fs::remove_file(classes.join("broken/Missing.class")).map_err(|error| to_error("delete a class file", error))?;
    build_jar(&directory, &jars.broken.join("broken"), "1.0", ".", Some(&resources.join("broken")))?;
    fs::write(stamp_file, source_text).map_err(|error| to_error("write", error))?;
    Ok(jars)
}

/// Builds a `plugin.path` directory in `dir`, with the config provider in `tests/java/provider`.
pub fn config_provider(dir: &Path) -> Result<PathBuf, String> {
    let (sources, plugins) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/java/provider"), dir.join("plugins"));
    compile(&list_files(&sources.join("probe")), &dir.join("classes"))?;
    build_jar(dir, &plugins.join("provider"), "1.0", "probe", Some(&sources))?;
    Ok(plugins)
}

/// Builds a `plugin.path` directory in `dir`, with the classes in `tests/java/extensions`. They are also in
/// `dir/classes`.
pub fn extensions(dir: &Path) -> Result<PathBuf, String> {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/java/extensions");
    let plugins = dir.join("plugins");

    compile(&list_files(&sources.join("probe")), &dir.join("classes"))?;
    build_jar(dir, &plugins.join("extensions"), "1.0", "probe", Some(&sources))?;
    Ok(plugins)
}

/// Compiles the partitioner and the interceptors in `tests/java/hooks` into `dir`, and returns their class path.
pub fn client_hooks(dir: &Path) -> Result<PathBuf, String> {
    let classes = dir.join("hooks");
    compile(&list_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/java/hooks/probe")), &classes)?;
    Ok(classes)
}

/// Builds a `plugin.path` directory in `dir`, with a sink that has the class name of Confluent's S3 sink.
pub fn s3_sink(dir: &Path) -> Result<PathBuf, String> {
    test_double(dir, "s3-sink")
}

/// Builds a `plugin.path` directory in `dir`, with a sink that has the class name of Tabular's Iceberg sink.
pub fn tabular_sink(dir: &Path) -> Result<PathBuf, String> {
    test_double(dir, "tabular-sink")
}

fn test_double(dir: &Path, name: &str) -> Result<PathBuf, String> {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/java").join(name);
    let plugins = dir.join("plugins");
    compile(&list_files(&sources), &dir.join("classes"))?;
    build_jar(dir, &plugins.join(name), "1.0", "io", Some(&sources))?;
    Ok(plugins)
}

fn compile(sources: &[PathBuf], classes: &Path) -> Result<(), String> {
    let is_library = |jar: &PathBuf| {
        let name = jar.file_name().and_then(OsStr::to_str).unwrap_or_default();
        LIBRARIES.iter().any(|library| name.starts_with(library))
    };
    let libraries = list_files(&kafka_lib::jars()?).into_iter().filter(is_library);
    let libraries: Vec<String> = libraries.map(|jar| jar.display().to_string()).collect();
    let java = sources.iter().filter(|file| file.extension() == Some(OsStr::new("java")));
    let mut javac = Command::new("javac");
    javac.args(JDK_TOOL_OPTIONS);
    javac.args(["--release", "17", "-cp", &libraries.join(":"), "-d"]).arg(classes).args(java);
    check_success("javac", javac.output())
}

/// Builds a jar in `target_dir` from the compiled classes in `package_dir`, a version file and, optionally, the
/// `META-INF` directory under `manifests`.
fn build_jar(
    build_dir: &Path,
    target_dir: &Path,
    version: &str,
    package_dir: &str,
    manifests: Option<&Path>,
) -> Result<(), String> {
    let resource_dir = build_dir.join("texts").join(version);
    let written = fs::create_dir_all(resource_dir.join("probe"))
        .and_then(|()| fs::write(resource_dir.join("probe/version"), version))
        .and_then(|()| fs::create_dir_all(target_dir));
    written.map_err(|error| format!("cannot create {}: {error}", target_dir.display()))?;
    let mut jar = Command::new("jar");
    jar.args(JDK_TOOL_OPTIONS).args(["--create", "--file"]).arg(target_dir.join("probe.jar"));
    jar.arg("-C").arg(build_dir.join("classes")).arg(package_dir).arg("-C").arg(resource_dir).arg("probe/version");
    if let Some(manifest_dir) = manifests {
        jar.arg("-C").arg(manifest_dir).arg("META-INF");
    }
    check_success("jar", jar.output())
}

fn check_success(program: &str, output: std::io::Result<std::process::Output>) -> Result<(), String> {
    let output = output.map_err(|error| format!("cannot run {program}: {error}; install a JDK"))?;
    let printed = || String::from_utf8_lossy(&[output.stdout.clone(), output.stderr.clone()].concat()).into_owned();
    if output.status.success() { Ok(()) } else { Err(format!("{program} failed ({}):\n{}", output.status, printed())) }
}

/// Returns the files in a directory, sorted by name.
fn list_files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

/// Returns worker settings with these directories as `plugin.path`. All such workers share a cache, so each jar is
/// scanned only once.
pub fn settings(dirs: &[&Path]) -> Vec<(&'static str, String)> {
    let lib = kafka_lib::jars().unwrap_or_else(|error| panic!("{error}"));
    let dirs: Vec<String> = dirs.iter().map(|dir| dir.display().to_string()).collect();
    vec![
        ("plugin.path", dirs.join(",")),
        ("plugin.discovery", "service_load".to_owned()),
        ("java.libs", lib.display().to_string()),
        ("java.cache.dir", kafka_lib::directory("java").join("cache").display().to_string()),
    ]
}

/// Returns the PIDs of the running JVMs started by `parent`.
pub fn children(parent: u32) -> Vec<u32> {
    let processes =
        fs::read_dir("/proc").unwrap().filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<u32>().ok());
    let mut children: Vec<u32> = processes.filter(|pid| jvm_parent(*pid).is_some_and(|it| it == parent)).collect();
    children.sort_unstable();
    children
}

/// Returns whether a JVM is running. An exited process that has not been reaped yet does not count.
pub fn is_jvm_running(pid: u32) -> bool {
    jvm_parent(pid).is_some()
}

/// Returns whether a JVM has mapped the class data sharing archive from the cache. The JVM ignores an unusable archive
/// silently.
pub fn has_archive(pid: u32) -> bool {
    let files = fs::read_to_string(format!("/proc/{pid}/maps")).unwrap_or_default();
    files.lines().any(|line| line.contains("/cache/classes-") && line.ends_with(".jsa"))
}

/// Returns the jars that a JVM has open.
pub fn open_jars(pid: u32) -> Vec<PathBuf> {
    let files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten();
    let paths = files.filter_map(|file| fs::read_link(file.ok()?.path()).ok());
    paths.filter(|path| path.extension() == Some(OsStr::new("jar"))).collect()
}

/// Returns the control socket of a JVM, which is its last argument.
pub fn socket(pid: u32) -> PathBuf {
    let command = fs::read(format!("/proc/{pid}/cmdline")).unwrap();
    let last = command.split(|byte| *byte == 0).rfind(|argument| !argument.is_empty());
    PathBuf::from(OsStr::from_bytes(last.expect("the command line contains at least the program name")))
}

/// Returns the parent PID if the process is a running JVM.
fn jvm_parent(pid: u32) -> Option<u32> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (name, rest) = text.split_once('(')?.1.rsplit_once(')')?;
    let mut rest = rest.split_whitespace();
    let state = rest.next()?;
    (name == "java" && !matches!(state, "Z" | "X")).then(|| rest.next()?.parse().ok())?
}

/// The call log written by a test plugin; see `Journal.java`.
pub struct Journal(pub PathBuf);

impl Journal {
    pub fn lines(&self) -> Vec<String> {
        fs::read_to_string(&self.0).unwrap_or_default().lines().map(str::to_owned).collect()
    }

    /// Returns the lines that start with `prefix`, with the prefix removed.
    pub fn entries(&self, prefix: &str) -> Vec<String> {
        let rest = |line: &String| Some(line.strip_prefix(prefix)?.trim_start().to_owned());
        self.lines()
            .iter()
            .filter(|line| format!("{line} ").starts_with(&format!("{prefix} ")))
            .filter_map(rest)
            .collect()
    }

    pub fn has(&self, prefix: &str) -> bool {
        !self.entries(prefix).is_empty()
    }
}
