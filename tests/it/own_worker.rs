//! Tests that a custom worker binary has every feature of connect-node, by building `examples/own-worker` outside the
//! workspace.
//!
//! A build takes minutes, so only the packaged crates are built: they can lack a file. Path and Git dependencies are
//! only resolved. The example is also a workspace member with a test of its own.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;

use crate::support::RUSTC_HUGE_PAGES;
use crate::support::process::{Worker, binary};

/// The dependency specifications in the example's manifest.
const API_DEPENDENCY: &str = r#"{ path = "../../connect-api" }"#;
const NODE_DEPENDENCY: &str = r#"{ path = "../.." }"#;

/// The tokio features in the example's manifest.
const EXAMPLE_TOKIO_FEATURES: &str = r#"["macros", "rt"]"#;
/// The tokio features that the repository's tests enable. The copy uses them too.
const TEST_TOKIO_FEATURES: &str = r#"["macros", "process", "rt", "test-util"]"#;
/// Dependencies that are added to the manifest, so that their features also match the repository's tests.
const EXTRA_DEV_DEPENDENCIES: &str =
    "\n[dev-dependencies.regex-syntax]\nversion = \"0.8\"\n\n[dev-dependencies.rustix]\nversion = \"1\"\n";

fn root() -> PathBuf {
    PathBuf::from(std::env::var("CARGO_MANIFEST_DIR").expect("Cargo sets CARGO_MANIFEST_DIR for tests"))
}

/// Runs a command and returns its standard output. Panics with its standard error if it fails.
fn run(command: &mut Command) -> String {
    let output = command.output().expect("the program can be started");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {}\n{stderr}", output.status);
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns the workspace's dev profile. With any other, the copy would build all third-party crates again.
fn dev_profile() -> String {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let tables = manifest.split("\n[").filter(|table| table.starts_with("profile.dev"));

    tables.map(|table| format!("\n[{table}\n")).collect()
}

/// Returns a Cargo command that uses this test's target directory.
fn cargo(directory: &Path, arguments: &[&str]) -> Command {
    let mut cargo = Command::new(std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned()));
    let target =
        Path::new(env!("CARGO_BIN_EXE_connect-node")).ancestors().nth(2).expect("the binary is in target/debug");
    cargo.current_dir(directory).args(arguments).env("CARGO_TARGET_DIR", target);
    cargo.env("CARGO_PROFILE_DEV_DEBUG", "0").envs(RUSTC_HUGE_PAGES);
    // Do not run Clippy on the dependencies, even if this test runs under it.
    cargo.env_remove("RUSTC_WORKSPACE_WRAPPER");
    cargo
}

/// Writes the file only if its content differs, so that Cargo does not rebuild the crate.
fn write_if_changed(path: &Path, text: &str) {
    if fs::read_to_string(path).ok().as_deref() != Some(text) {
        fs::create_dir_all(path.parent().expect("the path has a parent directory")).unwrap();
        fs::write(path, text).unwrap();
    }
}

/// Copies the example to its own directory, with a new package name and the given dependencies.
fn copy_example(name: &str, api_dependency: &str, node_dependency: &str, extra_manifest: &str) -> PathBuf {
    let (example, copy) = (root().join("examples/own-worker"), Path::new(env!("CARGO_TARGET_TMPDIR")).join(name));
    let manifest = fs::read_to_string(example.join("Cargo.toml")).unwrap();
    assert!(
        manifest.contains(API_DEPENDENCY) && manifest.contains(NODE_DEPENDENCY),
        "the dependencies in the example's manifest have changed"
    );
    let manifest = manifest
        .replace(API_DEPENDENCY, api_dependency)
        .replace(NODE_DEPENDENCY, node_dependency)
        .replace("\"own-worker\"", &format!("{name:?}"));
    // The directory may be inside the repository, so keep the copy out of its workspace.
    let manifest = manifest.replace(EXAMPLE_TOKIO_FEATURES, TEST_TOKIO_FEATURES)
        + "\n[workspace]\n"
        + EXTRA_DEV_DEPENDENCIES
        + &dev_profile()
        + extra_manifest;
    write_if_changed(&copy.join("Cargo.toml"), &manifest);
    for entry in fs::read_dir(example.join("src")).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().expect("a directory entry has a name");
        write_if_changed(&copy.join("src").join(name), &fs::read_to_string(&path).unwrap());
    }
    // Reuse the locked versions, which are in the local Cargo cache.
    fs::copy(root().join("Cargo.lock"), copy.join("Cargo.lock")).unwrap();
    copy
}

/// Builds, tests and runs a copy of the example.
async fn build_and_run(copy: &Path) {
    let name = copy.file_name().expect("the directory has a name").to_str().expect("the name is UTF-8");

    // With the same features as this test, librdkafka is not built again.
    let features = cfg!(feature = "kerberos").then_some("--features=connect-node/kerberos");
    run(cargo(copy, &["build", "--bins", "--tests"]).args(features).arg("--offline"));
    run(cargo(copy, &["test"]).args(features).arg("--offline"));

    let program = Path::new(env!("CARGO_BIN_EXE_connect-node")).ancestors().nth(2).unwrap().join("debug").join(name);
    let program = program.display().to_string();
    assert_eq!(run(Command::new(&program).arg("--version")), format!("{name} 1.0.0\n"));
    let help = |program: &str| run(Command::new(program).arg("--help"));
    assert_eq!(
        help(&program).replace(name, "connect-node"),
        help(&binary()),
        "the custom worker must have the same commands"
    );

    let data = tempfile::tempdir().unwrap();
    let mut worker = Worker::standalone(&format!("embedded:{}", data.path().display()), &[]);
    worker.set_program(&[&program, "standalone"]);
    let journal = worker.directory().join("journal");
    let numbers = json!({"connector.class": "Numbers", "topic": "numbers", "limit": "1000"});
    let lines = json!({"connector.class": "Journal", "topics": "numbers", "journal": journal});
    worker.add_connector_file("numbers.json", &json!({"name": "numbers", "config": numbers}).to_string());
    worker.add_connector_file("lines.json", &json!({"name": "lines", "config": lines}).to_string());
    worker.start();
    let written = || fs::read_to_string(&journal).unwrap_or_default();
    worker.eventually("all numbers are in the journal", async || written().lines().count() >= 1000).await;
    let expected: String = (0..1000).map(|number| format!("numbers-0 {number}\n")).collect();
    assert_eq!(written(), expected);
    let plugins = worker.get("/connector-plugins").await.body.json().clone();
    let custom_plugin = json!({"class": "com.example.NumbersConnector", "type": "source", "version": "1.0.0"});
    assert!(plugins.as_array().is_some_and(|plugins| plugins.contains(&custom_plugin)), "{plugins}");
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
    let log = worker.log();
    let line = log.lines().find(|line| line.contains("starting to count")).expect("the task logs its start");
    assert!(line.contains("connector=\"numbers\""), "a task's log line must name its connector: {line}");
}

/// Asserts that the example and the worker use the same plugin API, from `source`.
fn assert_resolves(copy: &Path, source: &str) {
    let dependents = run(&mut cargo(copy, &["tree", "--invert", "connect-api", "--depth", "1", "--prefix", "none"]));

    for package in ["connect-api ", "connect-node "] {
        assert!(dependents.lines().any(|line| line.starts_with(package) && line.contains(source)), "{dependents}");
    }
}

#[test]
#[ignore = "slow: runs in .ci/full"]
fn custom_worker_resolves_path_dependency() {
    let path = |path: PathBuf| format!("{{ path = {:?} }}", path.display().to_string());
    let copy = copy_example("own-worker", &path(root().join("connect-api")), &path(root()), "");

    assert_resolves(&copy, &root().display().to_string());
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn custom_worker_builds_from_packaged_crates() {
    let packages = Path::new(env!("CARGO_TARGET_TMPDIR")).join("packed");
    // Packages from an earlier run may have different versions.
    _ = fs::remove_dir_all(&packages);
    let pack = ["package", "--workspace", "--exclude", "own-worker", "--no-verify", "--allow-dirty", "--offline"];
    run(cargo(&root(), &pack).env("CARGO_TARGET_DIR", &packages));
    let mut patches = "\n[patch.crates-io]\n".to_owned();
    for entry in fs::read_dir(packages.join("package")).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "crate") {
            run(Command::new("tar").arg("-xzf").arg(&path).arg("-C").arg(&packages));
            let dir = path.file_stem().expect("the package file has a name").to_str().expect("the name is UTF-8");
            let name = dir.rsplit_once('-').expect("the name ends with a version").0;
            patches += &format!("{name} = {{ path = {:?} }}\n", packages.join(dir).display().to_string());
        }
    }
    let version = format!("{:?}", env!("CARGO_PKG_VERSION"));
    build_and_run(&copy_example("packed-worker", &version, &version, &patches)).await;
}

#[test]
#[ignore = "slow: runs in .ci/full"]
fn custom_worker_resolves_git_dependency() {
    let git_dependency = format!("{{ git = \"file://{}\" }}", root().display());
    let copy = copy_example("git-worker", &git_dependency, &git_dependency, "");

    assert_resolves(&copy, "file://");
}
