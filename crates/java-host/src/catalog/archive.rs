//! Creates and verifies a class data sharing (CDS) archive, which cuts JVM startup time by a third. It contains the
//! classes that every JVM loads: Kafka's and the host's.
//!
//! A dedicated JVM writes the archive on exit, while the worker is scanning jars and has no connectors yet. The JVM
//! ignores an incompatible archive, but does not check for corruption and crashes on a damaged one. The file name
//! therefore contains two hashes: one of the Java installation and jars, and one of the archive's content, to detect
//! damage.

use std::ffi::OsString;
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};
use std::{io, thread};

use twox_hash::XxHash3_64;

use super::cache::class_path;
use super::locations::FileStamp;
use super::plugin::CLASS_PATH;
use super::scan::{INTERRUPTED, scan_locations};

/// Timeout for creating the archive. After a timeout, later worker starts do not try again.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How often to retry the lock while another worker is creating the archive.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of archives (10 MB each) in a directory. Several versions of connect-node may share the directory.
const ARCHIVES_MAX: usize = 4;
const FILE_PREFIX: &str = "classes-";
/// The file that a worker locks while it creates an archive.
const LOCK_FILE: &str = "classes.lock";

/// Builds the command that writes an archive to the given path.
type CommandFactory<'a> = &'a (dyn Fn(&Path) -> Command + Sync);

pub(crate) struct ClassArchive {
    path: PathBuf,
    /// Size and modification time of the file when its hash was verified.
    stamp: FileStamp,
    is_disabled: AtomicBool,
}

impl ClassArchive {
    /// Opens the archive for the executable and class path of `command`, creating it if necessary. Returns `None` if
    /// creation failed, now or at an earlier start.
    pub(super) fn open(
        dir: &Path,
        command: &Command,
        make_command: CommandFactory<'_>,
    ) -> io::Result<Option<ClassArchive>> {
        let prefix = prefix(command)?;
        let path = match find(dir, &prefix)? {
            Some(path) => path,
            None => create(dir, &prefix, make_command)?,
        };
        let (stamp, is_empty) = (FileStamp::read(&path)?, fs::metadata(&path)?.len() == 0);
        Ok((!is_empty).then(|| ClassArchive { path, stamp, is_disabled: AtomicBool::new(false) }))
    }

    /// Returns the JVM option that enables the archive, unless the archive is disabled or the file has changed.
    pub(crate) fn jvm_option(&self) -> Option<OsString> {
        let is_disabled = self.is_disabled.load(Ordering::Relaxed);
        if is_disabled || FileStamp::read(&self.path).ok().as_ref() != Some(&self.stamp) {
            return None;
        }
        let mut option = OsString::from("-XX:SharedArchiveFile=");
        option.push(&self.path);
        Some(option)
    }

    /// Disables the archive for future JVMs. Returns whether it was enabled.
    pub(crate) fn disable(&self) -> bool {
        !self.is_disabled.swap(true, Ordering::Relaxed)
    }
}

/// Returns the archive file name prefix for this Java installation and class path.
fn prefix(command: &Command) -> io::Result<String> {
    let java = FileStamp::read(&fs::canonicalize(command.get_program())?)?;
    let jars = class_path(command).map(|jar| FileStamp::read(&jar)).collect::<io::Result<Vec<FileStamp>>>()?;
    let key = serde_json::to_string(&(java, jars))?;
    Ok(format!("{FILE_PREFIX}{:016x}-", XxHash3_64::oneshot(key.as_bytes())))
}

fn file_name(prefix: &str, content: &[u8]) -> String {
    format!("{prefix}{:016x}.jsa", XxHash3_64::oneshot(content))
}

/// Finds an intact archive with the given prefix.
fn find(dir: &Path, prefix: &str) -> io::Result<Option<PathBuf>> {
    let is_intact = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.starts_with(prefix) && fs::read(path).is_ok_and(|content| name == file_name(prefix, &content))
    };
    Ok(archives(dir)?.into_iter().find(is_intact))
}

/// Lists the archives in `dir`, newest first, including partial files left by killed JVMs.
fn archives(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let archives = fs::read_dir(dir)?.filter_map(|entry| {
        let entry = entry.ok().filter(|entry| entry.file_name().to_string_lossy().starts_with(FILE_PREFIX))?;
        Some((entry.metadata().ok()?.modified().ok()?, entry.path()))
    });
    let mut archives: Vec<(SystemTime, PathBuf)> = archives.collect();
    archives.sort_unstable();
    Ok(archives.into_iter().rev().map(|(_, path)| path).collect())
}

/// Acquires the lock with a timeout, because its holder may hang.
fn lock_with_timeout(lock: &File, limit: Duration) -> io::Result<()> {
    let started_at = Instant::now();
    loop {
        match lock.try_lock() {
            Ok(()) => return Ok(()),
            Err(TryLockError::Error(error)) => return Err(error),
            Err(TryLockError::WouldBlock) if started_at.elapsed() >= limit => {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            Err(TryLockError::WouldBlock) => thread::sleep(LOCK_RETRY_INTERVAL),
        }
    }
}

/// Runs a JVM to create an archive. On failure, leaves an empty file so that later starts do not retry.
fn create(dir: &Path, prefix: &str, make_command: CommandFactory<'_>) -> io::Result<PathBuf> {
    let lock = File::create(dir.join(LOCK_FILE))?;
    lock_with_timeout(&lock, TIMEOUT)?;
    // Another worker may have created it while we waited for the lock.
    if let Some(path) = find(dir, prefix)? {
        return Ok(path);
    }
    tracing::info!("creating a class archive once to speed up JVM startup");
    let temp_path = dir.join(format!("{FILE_PREFIX}{:08x}.part", fastrand::u32(..)));
    if let Some(Err(reason)) = scan_locations(&[CLASS_PATH.to_owned()], TIMEOUT, &|_| make_command(&temp_path)).pop() {
        _ = fs::remove_file(&temp_path);
        if reason == INTERRUPTED {
            return Err(io::Error::other(reason));
        }
        tracing::info!("cannot create a class archive, so JVMs will start without one: {reason}");
    }
    let content = fs::read(&temp_path).unwrap_or_default();
    if content.is_empty() {
        fs::write(&temp_path, "")?;
    }
    let path = dir.join(file_name(prefix, &content));
    fs::rename(&temp_path, &path)?;
    let others = archives(dir)?.into_iter().filter(|other| *other != path);
    others.skip(ARCHIVES_MAX - 1).for_each(|old| drop(fs::remove_file(old)));
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Placeholder files for the `java` executable and a jar, and a directory for archives.
    struct Fixture(tempfile::TempDir);

    impl Fixture {
        fn new() -> Fixture {
            let fixture = Fixture(tempfile::tempdir().unwrap());
            fs::create_dir(fixture.path("cache")).unwrap();
            fixture.write_file("java", "1");
            fixture.write_file("a.jar", "1");
            fixture
        }

        fn path(&self, name: &str) -> PathBuf {
            self.0.path().join(name)
        }

        fn write_file(&self, name: &str, content: &str) {
            fs::write(self.path(name), content).unwrap();
        }

        /// Opens the archive, using a shell script that writes it to `$0`.
        fn open(&self, script: &str) -> Option<ClassArchive> {
            self.try_open(script).unwrap()
        }

        fn try_open(&self, script: &str) -> io::Result<Option<ClassArchive>> {
            let mut java_command = Command::new(self.path("java"));
            java_command.arg("-cp").arg(self.path("a.jar"));
            let make_command = |path: &Path| {
                let mut command = Command::new("sh");
                command.args(["-c", &format!("echo run >>\"$1\"; {script}")]).arg(path).arg(self.path("runs"));
                command
            };
            ClassArchive::open(&self.path("cache"), &java_command, &make_command)
        }

        fn run_count(&self) -> usize {
            fs::read_to_string(self.path("runs")).unwrap().lines().count()
        }
    }

    const WRITE_SCRIPT: &str = "echo classes >\"$0\"";

    #[test]
    fn archive_is_created_once_per_java_and_class_path() {
        let fixture = Fixture::new();
        let archive = fixture.open(WRITE_SCRIPT).unwrap();
        let option = format!("-XX:SharedArchiveFile={}", archive.path.display());
        assert_eq!(archive.jvm_option(), Some(option.into()));
        assert!(fixture.open(WRITE_SCRIPT).is_some());
        assert_eq!(fixture.run_count(), 1);
        for (number, changed) in ["java", "a.jar"].into_iter().enumerate() {
            fixture.write_file(changed, "another one");
            assert_ne!(fixture.open(WRITE_SCRIPT).unwrap().path, archive.path);
            assert_eq!(fixture.run_count(), number + 2);
        }
    }

    #[test]
    fn damaged_archive_is_not_used() {
        let fixture = Fixture::new();
        let archive = fixture.open(WRITE_SCRIPT).unwrap();
        fs::write(&archive.path, "half").unwrap();
        assert_eq!(archive.jvm_option(), None);
        let archive = fixture.open(WRITE_SCRIPT).unwrap();
        assert_eq!((fixture.run_count(), fs::read_to_string(&archive.path).unwrap()), (2, "classes\n".to_owned()));
        assert!(archive.disable() && !archive.disable());
        assert_eq!(archive.jvm_option(), None);
    }

    #[test]
    fn lock_wait_times_out() {
        let fixture = Fixture::new();
        let [one, other] = [(); 2].map(|()| File::create(fixture.path("lock")).unwrap());
        lock_with_timeout(&one, TIMEOUT).unwrap();
        assert_eq!(lock_with_timeout(&other, Duration::ZERO).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        drop(one);
        lock_with_timeout(&other, TIMEOUT).unwrap();
    }

    #[test]
    fn failed_archive_creation_is_not_retried() {
        for script in ["exit 1", "echo half >\"$0\"; exit 1", "true"] {
            let fixture = Fixture::new();
            assert!(fixture.open(script).is_none() && fixture.open(WRITE_SCRIPT).is_none(), "{script}");
            assert_eq!(fixture.run_count(), 1, "{script}");
        }
    }

    #[test]
    fn interrupted_archive_creation_is_retried() {
        for script in ["kill -TERM $$", "echo half >\"$0\"; exit 130"] {
            let fixture = Fixture::new();
            assert!(fixture.try_open(script).is_err() && fixture.open(WRITE_SCRIPT).is_some(), "{script}");
        }
    }

    #[test]
    fn old_archives_are_removed() {
        let fixture = Fixture::new();
        for number in 0..2 * ARCHIVES_MAX {
            fixture.write_file(&format!("cache/{FILE_PREFIX}{number}.jsa"), "old");
        }
        let archive = fixture.open(WRITE_SCRIPT).unwrap();
        assert_eq!(archives(&fixture.path("cache")).unwrap().len(), ARCHIVES_MAX);
        assert!(archive.jvm_option().is_some());
    }
}
