//! Bundles the web UI with Node.js, and lists the resulting files for `lib.rs`.
//!
//! A worker is useful without the UI, so a missing Node.js or an unreachable npm registry only causes a warning.
//! Everything is written below `OUT_DIR`, because the sources may be read-only.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs, io};

/// Names a directory with the output of `build.mjs`, which is then embedded without running Node.js.
const PREBUILT_VARIABLE: &str = "CONNECT_NODE_UI_DIR";

/// If set to `true`, the build fails instead of leaving out the UI.
const REQUIRED_VARIABLE: &str = "CONNECT_NODE_UI_REQUIRED";

const LOCK_FILE: &str = "package-lock.json";

/// The files and directories from which the UI is bundled.
const SOURCES: &[&str] = &["build.mjs", "package.json", LOCK_FILE, "tsconfig.json", "public", "src"];

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() {
    println!("cargo::rerun-if-env-changed={PREBUILT_VARIABLE}");
    println!("cargo::rerun-if-env-changed={REQUIRED_VARIABLE}");
    let out_dir = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR"));
    let prebuilt = env::var_os(PREBUILT_VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from);
    let is_required = prebuilt.is_some() || env::var(REQUIRED_VARIABLE).is_ok_and(|value| value == "true");
    let directory = match prebuilt {
        Some(directory) => check_prebuilt(directory),
        None => bundle(&out_dir),
    };
    let entries = directory.and_then(|directory| list_entries(&directory)).unwrap_or_else(|error| {
        if is_required {
            println!("cargo::error=cannot build the web UI: {error}");
        } else {
            println!("cargo::warning=building without the web UI: {error}");
            println!("cargo::warning=to include it, fix that and build again with {REQUIRED_VARIABLE}=true");
        }
        String::new()
    });
    fs::write(out_dir.join("files.rs"), format!("&[{entries}]")).expect("OUT_DIR is writable");
}

fn check_prebuilt(directory: PathBuf) -> Result<PathBuf> {
    println!("cargo::rerun-if-changed={}", directory.display());
    if directory.is_absolute() && directory.join("index.html").is_file() {
        return Ok(directory);
    }
    let path = directory.display();
    Err(format!("{PREBUILT_VARIABLE}={path} must be the absolute path of a directory with an index.html").into())
}

/// Copies the sources, installs their dependencies and bundles them. Returns the directory with the result.
fn bundle(out_dir: &Path) -> Result<PathBuf> {
    let (project, output) = (out_dir.join("project"), out_dir.join("bundle"));
    for source in SOURCES {
        println!("cargo::rerun-if-changed={source}");
    }
    for stale in
        [project.join("public"), project.join("src"), output.clone()].iter().filter(|directory| directory.exists())
    {
        fs::remove_dir_all(stale)?;
    }
    fs::create_dir_all(&project)?;
    for source in SOURCES {
        copy(Path::new(source), &project.join(source)).map_err(|error| format!("cannot copy {source}: {error}"))?;
    }
    // A copy of the lock file marks a complete installation, so that a change of the sources needs no network.
    let (lock, installed_lock) = (fs::read(LOCK_FILE)?, project.join("node_modules/.installed-lock"));
    if fs::read(&installed_lock).ok().as_ref() != Some(&lock) {
        // Without these limits, npm retries for minutes on a machine that cannot reach the registry.
        let limits = ["--prefer-offline", "--fetch-retries=1", "--fetch-timeout=60000", "--no-audit", "--no-fund"];
        run(Command::new("npm").args(["ci", "--omit=dev", "--ignore-scripts"]).args(limits).current_dir(&project))?;
        fs::write(&installed_lock, lock)?;
    }
    run(Command::new("node").arg("build.mjs").arg(&output).current_dir(&project))?;
    Ok(output)
}

/// Copies a file or directory. The copies are writable even if the originals are not, so the next run can replace them.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        return fs::write(to, fs::read(from)?);
    }
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        copy(&from.join(&name), &to.join(&name))?;
    }
    Ok(())
}

/// Runs a command. The error is a single line, because Cargo shows no more of a warning.
fn run(command: &mut Command) -> Result<()> {
    let program = command.get_program().display().to_string();
    let output = command.stdin(Stdio::null()).output().map_err(|error| {
        format!("cannot run {program}: {error}; install Node.js and npm (apt-get install nodejs npm)")
    })?;
    if output.status.success() {
        return Ok(());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    let first_lines: Vec<&str> = errors.lines().map(str::trim).filter(|line| !line.is_empty()).take(8).collect();
    Err(format!("{program} failed ({}): {}", output.status, first_lines.join(" | ")).into())
}

/// Returns the source code of one `(name, content)` pair for each file in the directory.
fn list_entries(directory: &Path) -> Result<String> {
    let mut paths = fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.is_file());
    paths.sort();
    let entry = |path: &PathBuf| format!("({:?}, include_bytes!({path:?})),", path.file_name().unwrap_or_default());
    Ok(paths.iter().map(entry).collect())
}
