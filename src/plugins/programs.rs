//! Registers the plugins of the programs in `plugin.path`, and follows their changes. Loading a program runs it, so
//! everything here blocks.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use connect_java_host::PluginPathMonitor;
use connect_pipeline::{Failure, Phase};
use connect_program_host::{
    Kind, PROGRAM_MANIFEST, ProgramConnector, ProgramPlugin, ProgramSinkTask, ProgramSourceTask, ProgramTransformation,
    discover, find_directories, fingerprint,
};

use super::{InstalledPlugin, LookupError, Registry};

/// The number of programs that are loaded at the same time.
const PARALLEL_LOADS: usize = 8;

/// The delays before a broken program that has not changed is tried again. They double from the first to the last.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(60);
const LAST_RETRY_DELAY: Duration = Duration::from_secs(3600);

/// The length to which the reason of a broken program is cut in other errors.
const REASON_CHARS_MAX: usize = 500;

/// The programs in `plugin.path`, by directory.
#[derive(Clone, Default)]
pub(crate) struct Programs(BTreeMap<PathBuf, LoadedProgram>);

#[derive(Clone)]
struct LoadedProgram {
    fingerprint: u64,
    /// The plugins, or the reason why the program cannot run.
    plugins: Result<Vec<InstalledPlugin>, String>,
    /// How often in a row it has failed to load with this fingerprint, and when it was last tried.
    failures: u32,
    loaded_at: Instant,
}

impl LoadedProgram {
    fn is_outdated(&self, fingerprint: u64) -> bool {
        let delay = |doublings| connect_backoff::exponential(FIRST_RETRY_DELAY, doublings, LAST_RETRY_DELAY);
        let is_retry_due = self.failures.checked_sub(1).is_some_and(|it| self.loaded_at.elapsed() >= delay(it));

        fingerprint != self.fingerprint || is_retry_due
    }
}

impl Programs {
    pub(crate) fn load(plugin_path: &[PathBuf]) -> Self {
        let mut programs = Programs::default();
        programs.refresh(plugin_path, Duration::ZERO);
        programs
    }

    /// Loads the programs that are new or have changed, unless they change again within `settle_time`. Returns whether
    /// any was loaded or removed.
    pub(super) fn refresh(&mut self, plugin_path: &[PathBuf], settle_time: Duration) -> bool {
        let directories = find_directories(plugin_path);
        let count_before = self.0.len();
        // A program that is not listed may only be in a directory that cannot be read at the moment.
        self.0.retain(|directory, _| directories.contains(directory) || !is_removed(directory));
        let has_removed = self.0.len() < count_before;

        let mut outdated: Vec<(&Path, u64)> = directories.iter().map(|it| (&**it, fingerprint(it))).collect();
        outdated.retain(|(directory, now)| self.0.get(*directory).is_none_or(|known| known.is_outdated(*now)));
        if !outdated.is_empty() && !settle_time.is_zero() {
            outdated = self.settled(outdated, settle_time);
        }

        for group in outdated.chunks(PARALLEL_LOADS) {
            for ((directory, fingerprint), plugins) in group.iter().zip(load_in_parallel(group)) {
                self.insert(directory, *fingerprint, plugins);
            }
        }
        has_removed || !outdated.is_empty()
    }

    /// Waits, and returns the programs that have not changed in the meantime. All files of a program count unless it is
    /// in use, in which case its tasks may be writing some.
    fn settled<'a>(&self, programs: Vec<(&'a Path, u64)>, settle_time: Duration) -> Vec<(&'a Path, u64)> {
        let all_files = |directory: &Path| {
            let is_in_use = self.0.get(directory).is_some_and(|known| known.plugins.is_ok());
            if is_in_use { None } else { PluginPathMonitor::stamp_of_all_files(directory) }
        };
        let before: Vec<_> = programs.into_iter().map(|program| (program, all_files(program.0))).collect();

        thread::sleep(settle_time);

        let unchanged = before
            .into_iter()
            .filter(|&((directory, code), files)| fingerprint(directory) == code && all_files(directory) == files);
        unchanged.map(|(program, _)| program).collect()
    }

    fn insert(&mut self, directory: &Path, fingerprint: u64, plugins: Result<Vec<InstalledPlugin>, String>) {
        let earlier = self.0.get(directory).filter(|known| known.fingerprint == fingerprint);
        let failures = if plugins.is_ok() { 0 } else { earlier.map_or(0, |known| known.failures) + 1 };

        match &plugins {
            Ok(plugins) => {
                let classes: Vec<&str> = plugins.iter().map(|plugin| &*plugin.class).collect();
                tracing::info!(directory = %directory.display(), ?classes, "loaded a plugin program");
            }
            Err(reason) => tracing::warn!("plugin.path: skipping the program in {}: {reason}", directory.display()),
        }

        let loaded = LoadedProgram { fingerprint, plugins, failures, loaded_at: Instant::now() };
        self.0.insert(directory.to_owned(), loaded);
    }

    /// Returns each directory with its plugins, or with the reason why it has none.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Path, &Result<Vec<InstalledPlugin>, String>)> {
        self.0.iter().map(|(directory, program)| (&**directory, &program.plugins))
    }
}

fn is_removed(directory: &Path) -> bool {
    let manifest = directory.join(PROGRAM_MANIFEST).symlink_metadata();

    manifest.is_err_and(|error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory))
}

fn load_in_parallel(programs: &[(&Path, u64)]) -> Vec<Result<Vec<InstalledPlugin>, String>> {
    let load = |directory: &Path| match discover(directory) {
        Ok(plugins) => Ok(plugins.into_iter().map(to_installed_plugin).collect()),
        Err(error) => Err(Failure::new(Phase::Configure, &error).message),
    };

    thread::scope(|scope| {
        let spawn = |&(directory, _)| thread::Builder::new().spawn_scoped(scope, move || load(directory));
        let threads: Vec<_> = programs.iter().map(spawn).collect();

        let results = threads.into_iter().map(|thread| match thread.map(thread::ScopedJoinHandle::join) {
            Ok(Ok(plugins)) => plugins,
            Ok(Err(_)) => Err("the worker panicked while it loaded the program".to_owned()),
            Err(error) => Err(format!("cannot start a thread: {error}")),
        });
        results.collect()
    })
}

fn to_installed_plugin(plugin: Arc<ProgramPlugin>) -> InstalledPlugin {
    let for_instance = plugin.clone();
    let for_task = plugin.clone();

    let mut installed = match plugin.kind {
        Kind::Source => InstalledPlugin::source(
            &*plugin.class,
            move || Ok(Box::new(ProgramConnector::new(for_instance.clone()))),
            &*plugin.task_class,
            move || Ok(Box::new(ProgramSourceTask::new(for_task.clone()))),
        ),
        Kind::Sink => InstalledPlugin::sink(
            &*plugin.class,
            move || Ok(Box::new(ProgramConnector::new(for_instance.clone()))),
            &*plugin.task_class,
            move || Ok(Box::new(ProgramSinkTask::new(for_task.clone()))),
        ),
        Kind::Transformation => InstalledPlugin::transformation(&*plugin.class, move || {
            Ok(Box::new(ProgramTransformation::new(for_instance.clone())))
        }),
    };

    installed.is_on_plugin_path = true;
    if let Some(version) = &plugin.version {
        installed = installed.version(&**version);
    }
    installed.settings(plugin.settings.clone())
}

impl Registry {
    /// Replaces the plugins that come from programs.
    #[must_use]
    pub(crate) fn with_programs(mut self, programs: &Programs) -> Self {
        let broken = programs.iter().filter_map(|(directory, plugins)| Some((directory, plugins.as_ref().err()?)));
        self.broken_programs =
            broken.map(|(directory, reason)| (directory.display().to_string(), to_one_line(reason))).collect();

        self.with_program_plugins(programs.iter().flat_map(|(_, plugins)| plugins).flatten().cloned().collect())
    }

    /// Adds what could not be loaded to the error for an unknown name, because it may have that plugin.
    pub(super) fn explain_unknown(&self, mut error: LookupError) -> LookupError {
        if let LookupError::Unknown { installed, .. } = &mut error {
            installed.push_str(&self.load_failures_hint());
        }
        error
    }

    pub(super) fn load_failures_hint(&self) -> String {
        let hint = |(directory, reason)| format!("; the program in {directory} cannot run: {reason}");
        let java_hint = self.java_problem().map(|problem| format!("; {problem}"));

        self.broken_programs.iter().map(hint).chain(java_hint).collect()
    }
}

/// Omits the causes, because a traceback quotes the program's source code.
fn to_one_line(trace: &str) -> String {
    let message = trace.lines().take_while(|line| !line.starts_with("Caused by: "));
    let words: Vec<&str> = message.flat_map(str::split_whitespace).collect();

    words.join(" ").chars().take(REASON_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plugins::PluginCategory;

    #[test]
    fn unknown_name_is_explained_by_the_broken_programs() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join(PROGRAM_MANIFEST), r#"{"python": "shop.py"}"#).unwrap();
        std::fs::write(directory.path().join("shop.py"), "import missing_library").unwrap();
        let registry = Registry::new(Vec::new()).with_programs(&Programs::load(&[directory.path().to_owned()]));

        for found in [
            registry.find_installed(PluginCategory::Connector, "Orders"),
            registry.find_installed(PluginCategory::Transformation, "enrich"),
            registry.find_task("shop.Orders$Task", None),
        ] {
            let error = found.err().unwrap().to_string();

            assert!(error.ends_with("cannot run: ModuleNotFoundError: No module named 'missing_library'"), "{error}");
        }
    }
}
