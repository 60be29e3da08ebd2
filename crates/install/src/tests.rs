//! Tests whole installations, with a stand-in for Maven.

mod archives;
mod python;

use std::fs;
use std::io::{Cursor, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use tempfile::TempDir;
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use crate::files::file_name;
use crate::installer::{Installer, KafkaLibs};
use crate::lock_file::LockFile;
use crate::maven::Maven;
use crate::plugin_dir::PluginDir;
use crate::request::Request;

/// Copies `repository/NAME-VERSION` for the first direct dependency of the POM, and keeps the POM.
const COPY_FROM_REPOSITORY: &str = r#"
home=$(dirname "$0")
cat pom.xml >> "$home/poms"
first=$(grep -m 1 '<exclusions>' pom.xml | sed 's|</version>.*||; s|</artifactId><version>|-|; s|.*<artifactId>||')
cp -R "$home/repository/$first" downloads
"#;

/// A machine without Kafka's JARs.
struct Machine(TempDir);

impl Machine {
    fn new() -> Machine {
        let machine = Machine(tempfile::tempdir().unwrap());
        machine.write("settings", COPY_FROM_REPOSITORY.as_bytes());
        machine.publish("connect-runtime-4.3.0", "org/apache/kafka/connect-api/4.3.0/connect-api-4.3.0.jar", "api");
        machine.publish("sink-1", "g/sink/1/sink-1.jar", "sink");
        machine.publish("sink-1", "g/util/7/util-7.jar", "one");
        machine.publish("sink-1", "h/util/7/util-7.jar", "another");
        machine.publish("sink-2", "g/sink/2/sink-2.jar", "newer");
        machine
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, content: &[u8]) -> String {
        let path = self.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, content).unwrap();
        path.display().to_string()
    }

    fn publish(&self, root: &str, path: &str, class: &str) {
        self.write(&format!("repository/{root}/{path}"), &zip(&[(class, "")]));
    }

    fn installer(&self) -> Installer<'static> {
        let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests/mvn");
        let maven = Maven { program, settings: Some(self.path("settings")), timeout: Duration::from_secs(60) };
        Installer {
            dir: self.path("plugins"),
            kafka_libs: KafkaLibs::Missing,
            maven,
            progress: &|_| {},
            load_error: &|_| None,
        }
    }

    fn install(&self, plugins: &[&str]) -> Result<String, String> {
        install(&self.installer(), plugins)
    }

    fn install_locked(&self, lock_file: &str) -> Result<String, String> {
        to_text(self.installer().install_locked(Path::new(lock_file)))
    }

    /// Lists a directory, without the file that installers lock.
    fn list(&self, dir: &str) -> Vec<String> {
        let children = fs::read_dir(self.path(dir)).unwrap().map(|child| file_name(&child.unwrap().path()));
        let mut names: Vec<String> = children.filter(|name| name != ".install-mutex").collect();
        names.sort();
        names
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn locked_dirs(&self) -> Vec<String> {
        let lock = LockFile::read(&self.path("plugins/plugins.lock")).unwrap();
        lock.plugins.iter().map(|plugin| plugin.id.directory()).collect()
    }
}

fn install(installer: &Installer, plugins: &[&str]) -> Result<String, String> {
    let requests: Vec<Request> = plugins.iter().map(|text| Request::parse(text).unwrap()).collect();
    to_text(installer.install(&requests))
}

fn to_text(result: anyhow::Result<Vec<String>>) -> Result<String, String> {
    result.map(|lines| lines.join("\n")).map_err(|error| format!("{error:#}"))
}

fn zip(files: &[(&str, &str)]) -> Vec<u8> {
    let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in files {
        writer.start_file(*name, SimpleFileOptions::default()).unwrap();
        writer.write_all(content.as_bytes()).unwrap();
    }
    writer.finish().unwrap().into_inner()
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}

#[test]
fn installs_plugin_with_kafka_libs_and_then_does_nothing() {
    let machine = Machine::new();
    machine.install(&["g:sink:1"]).unwrap();

    assert_eq!(machine.list("plugins"), [".kafka-libs", "plugins.lock", "sink-1"]);
    assert_eq!(machine.list("plugins/.kafka-libs"), ["connect-api-4.3.0.jar"]);
    assert_eq!(machine.list("plugins/sink-1"), ["h-util-7.jar", "sink-1.jar", "util-7.jar"]);

    let poms = machine.read("poms");
    let (plugin_pom, kafka_pom) = poms.split_once("</project>").unwrap();
    assert_contains(plugin_pom, "<artifactId>kafka-clients</artifactId></exclusion>");
    assert!(!kafka_pom.contains("<exclusion>"), "{kafka_pom}");

    let lock = machine.read("plugins/plugins.lock");
    machine.write("settings", b"exit 1");
    assert_contains(&machine.install(&["g:sink:1"]).unwrap(), "Already installed");
    assert_eq!(machine.read("plugins/plugins.lock"), lock);
}

#[test]
fn debezium_uses_the_jackson_of_the_worker_unless_a_lock_file_lists_its_own() {
    let machine = Machine::new();
    machine.publish("cdc-1", "io/debezium/cdc/1/cdc-1.jar", "cdc");
    machine.publish("cdc-1", "com/fasterxml/jackson/core/jackson-core/2/jackson-core-2.jar", "core");
    machine.publish("cdc-1", "com/fasterxml/jackson/datatype/jsr310/2/jsr310-2.jar", "module");
    let take_files = || {
        let files = machine.list("plugins/cdc-1");
        fs::remove_dir_all(machine.path("plugins")).unwrap();
        files
    };

    // Any other plugin keeps its copy. Under Debezium's name, its lock file is what version 0.3.0 wrote.
    for (plugin, expected) in [
        ("io.debezium:cdc:1", &["cdc-1.jar", "jsr310-2.jar"][..]),
        ("other:cdc:1", &["cdc-1.jar", "jackson-core-2.jar", "jsr310-2.jar"]),
    ] {
        machine.install(&[plugin]).unwrap();
        let lock = machine.read("plugins/plugins.lock").replace("other:", "io.debezium:");
        assert_eq!(take_files(), expected);

        machine.install_locked(&machine.write("saved.lock", lock.as_bytes())).unwrap();
        assert_eq!(take_files(), expected);
    }
}

#[test]
fn existing_kafka_libs_are_used_and_a_wrong_setting_is_an_error() {
    let machine = Machine::new();
    let with_libs = |kafka_libs| install(&Installer { kafka_libs, ..machine.installer() }, &["g:sink:1"]);

    assert_contains(&with_libs(KafkaLibs::Misconfigured("/libs".into())).unwrap_err(), "java.libs=/libs");
    assert!(machine.list("plugins").is_empty());

    with_libs(KafkaLibs::Found("/libs".into())).unwrap();
    assert_eq!(machine.list("plugins"), ["plugins.lock", "sink-1"]);
}

#[test]
fn upgrade_keeps_the_old_version_until_it_is_deleted() {
    let machine = Machine::new();
    machine.install(&["g:sink:1"]).unwrap();

    assert_contains(&machine.install(&["g:sink:2"]).unwrap(), "Kept sink-1");
    assert_eq!(machine.locked_dirs(), [".kafka-libs", "sink-1", "sink-2"]);

    fs::remove_dir_all(machine.path("plugins/sink-1")).unwrap();
    assert_contains(&machine.install(&["g:sink:2"]).unwrap(), "Removed sink-1");
    assert_eq!(machine.locked_dirs(), [".kafka-libs", "sink-2"]);
}

#[test]
fn installed_plugin_is_never_replaced() {
    let machine = Machine::new();
    let original = zip(&[("old", "")]);
    machine.install(&[&machine.write("mine.jar", &original)]).unwrap();

    let error = machine.install(&[&machine.write("mine.jar", &zip(&[("new", "")]))]).unwrap_err();
    assert_contains(&error, "exists with other contents: mine.jar differs");
    assert_eq!(fs::read(machine.path("plugins/mine/mine.jar")).unwrap(), original);

    machine.install(&["g:sink:1"]).unwrap();
    fs::remove_file(machine.path("plugins/sink-1/util-7.jar")).unwrap();
    assert_contains(&machine.install(&["g:sink:1"]).unwrap_err(), "util-7.jar is missing");
}

#[test]
fn lock_file_reproduces_an_installation() {
    let first = Machine::new();
    let driver = zip(&[("driver", "")]);
    let mut request = Request::parse("g:sink:1").unwrap();
    request.add_library(&first.write("driver.jar", &driver)).unwrap();
    first.installer().install(&[request]).unwrap();
    let lock = first.read("plugins/plugins.lock");

    let second = Machine::new();
    let lock_file = second.write("build/plugins.lock", lock.as_bytes());
    assert_contains(&second.install_locked(&lock_file).unwrap_err(), "build/driver.jar");

    second.write("build/driver.jar", &driver);
    second.install_locked(&lock_file).unwrap();
    assert_eq!(second.read("plugins/plugins.lock"), lock);
    assert_eq!(second.list("plugins/sink-1"), ["driver.jar", "h-util-7.jar", "sink-1.jar", "util-7.jar"]);
    assert_contains(&second.read("poms"), "<artifactId>util</artifactId><version>7</version>");
}

#[test]
fn any_difference_from_the_lock_file_fails_and_installs_nothing() {
    let first = Machine::new();
    first.install(&["g:sink:1"]).unwrap();
    let lock_file = first.path("plugins/plugins.lock").display().to_string();

    for (path, difference) in
        [("g/util/7/util-7.jar", "util-7.jar differs"), ("g/x/1/x-1.jar", "x-1.jar is unexpected")]
    {
        let second = Machine::new();
        second.publish("sink-1", path, "changed");

        assert_contains(&second.install_locked(&lock_file).unwrap_err(), difference);
        assert!(second.list("plugins").is_empty());
    }
}

#[test]
fn maven_failures_are_explained_and_install_nothing() {
    let machine = Machine::new();
    let mut installer = machine.installer();
    let fails_with = |installer: &Installer, reason: &str| {
        let error = install(installer, &["g:sink:1"]).unwrap_err();
        assert!(error.contains(reason) && !error.contains("hunter2"), "{error}");
        assert!(machine.list("plugins").is_empty());
    };

    // The plugin is complete by the time that Kafka's JARs fail.
    fs::remove_dir_all(machine.path("repository/connect-runtime-4.3.0")).unwrap();
    fails_with(&installer, "cannot install Kafka's JARs: Maven failed");

    machine.write("settings", b"echo '[ERROR] failed for http://me:hunter2@localhost/a, status: 401'; exit 1");
    fails_with(&installer, "denied access");

    machine.write("settings", b"exec sleep 600");
    installer.maven.timeout = Duration::from_millis(50);
    fails_with(&installer, "printed nothing for");

    installer.maven.program = machine.path("missing");
    fails_with(&installer, "apt-get install maven");
}

#[test]
fn second_installer_waits_and_cleans_up_after_a_killed_one() {
    let machine = Machine::new();
    let first = PluginDir::open(&machine.path("plugins"), &|_| {}).unwrap();
    let staging = first.create_staging_dir().unwrap();
    let (sender, messages) = mpsc::channel();

    thread::scope(|scope| {
        scope.spawn(|| {
            let progress = |line: &str| sender.send(line.to_owned()).unwrap();
            install(&Installer { progress: &progress, ..machine.installer() }, &["g:sink:1"]).unwrap();
        });

        assert_contains(&messages.recv().unwrap(), "Waiting for another installation");
        assert!(staging.exists());
        drop(first);
    });

    machine.write("plugins/.install-staging-0/plugin/half.jar", b"");
    machine.install(&["g:sink:2"]).unwrap();
    assert_eq!(machine.list("plugins"), [".kafka-libs", "plugins.lock", "sink-1", "sink-2"]);
}

#[test]
fn interrupted_commit_is_completed() {
    let machine = Machine::new();
    machine.install(&["g:sink:1"]).unwrap();
    let lock = machine.read("plugins/plugins.lock");

    fs::remove_dir_all(machine.path("plugins/sink-1")).unwrap();
    fs::remove_dir_all(machine.path("plugins/.kafka-libs")).unwrap();
    machine.install(&["g:sink:1"]).unwrap();

    assert_eq!(machine.list("plugins"), [".kafka-libs", "plugins.lock", "sink-1"]);
    assert_eq!(machine.read("plugins/plugins.lock"), lock);
}
