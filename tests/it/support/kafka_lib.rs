//! Downloads and caches the jars listed in a test `pom.xml`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the directory `NAME` inside Cargo's target directory.
pub fn directory(name: &str) -> PathBuf {
    let tmp = Path::new(env!("CARGO_TARGET_TMPDIR"));
    tmp.parent().expect("target/tmp should have a parent directory").join(name)
}

/// Returns the directory that contains Kafka's jars.
pub fn jars() -> Result<PathBuf, String> {
    fetched("tests/kafka/pom.xml", "kafka")
}

/// Returns the directory under `target/NAME` that contains a POM's jars. Downloads them if they are missing or the POM
/// has changed.
pub fn fetched(pom: &str, name: &str) -> Result<PathBuf, String> {
    let directory = directory(name);
    let lib = directory.join("lib");
    let pom = Path::new(env!("CARGO_MANIFEST_DIR")).join(pom);
    let pom_text = fs::read_to_string(&pom).map_err(|error| format!("cannot read {}: {error}", pom.display()))?;
    let to_error =
        |what: &str, error: &dyn std::fmt::Display| format!("cannot {what} {}: {error}", directory.display());
    fs::create_dir_all(&lib).map_err(|error| to_error("create", &error))?;
    // Several test processes may run this concurrently.
    let lock = fs::File::create(directory.join("lock")).map_err(|error| to_error("create the lock file in", &error))?;
    lock.lock().map_err(|error| to_error("lock", &error))?;
    let cached_pom = directory.join("fetched-pom.xml");
    if fs::read_to_string(&cached_pom).is_ok_and(|cached_text| cached_text == pom_text) {
        return Ok(lib);
    }
    fs::remove_dir_all(&lib).map_err(|error| to_error("empty", &error))?;
    eprintln!("downloading {name} from Maven Central to {} (first run only)", lib.display());
    let output = Command::new("mvn")
        .args(["-q", "-B", "-f"])
        .arg(&pom)
        .arg("dependency:copy-dependencies")
        .arg(format!("-DoutputDirectory={}", lib.display()))
        .output()
        .map_err(|error| format!("cannot run mvn: {error}. On Debian: apt install maven"))?;
    if !output.status.success() {
        let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        return Err(format!("mvn could not fetch {name} ({}):\n{out}{err}", output.status));
    }
    fs::write(&cached_pom, pom_text).map_err(|error| to_error("write to", &error))?;
    Ok(lib)
}
