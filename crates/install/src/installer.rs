//! Decides what to install, and installs either all of it or nothing.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use connect_process::KAFKA_LIBS_DIR;

use crate::checksums::{self, differences};
use crate::lock_file::{LOCK_FILE, LockFile, LockedPlugin};
use crate::maven::Maven;
use crate::plugin_dir::PluginDir;
use crate::provided::uses_jackson_of_worker;
use crate::request::{KAFKA_VERSION, Request, Source};
use crate::stage::{Staged, stage};
use crate::tree::Tree;
use crate::unpack::unpack;
use crate::venv;

/// Where the worker finds Kafka's JARs before the installation.
pub(crate) enum KafkaLibs {
    Found(PathBuf),
    Missing,
    /// `java.libs` names a directory without them, and keeps the worker from looking anywhere else.
    Misconfigured(PathBuf),
}

pub(crate) struct Installer<'a> {
    /// The plugin directory, as an absolute path.
    pub dir: PathBuf,
    pub kafka_libs: KafkaLibs,
    pub maven: Maven,
    /// Shows progress and warnings.
    pub progress: &'a dyn Fn(&str),
    /// Runs the program in a directory, and returns why a worker could not load it.
    pub load_error: &'a dyn Fn(&Path) -> Option<String>,
}

/// The changes that one command makes.
struct Plan {
    dir: PluginDir,
    old_lock: LockFile,
    new_lock: LockFile,
    /// The requested plugins, whether or not they are already installed.
    requested: Vec<LockedPlugin>,
    staged: Vec<Staged>,
}

impl Installer<'_> {
    /// Installs plugins, and Kafka's JARs if they need them. Returns the lines of a report.
    pub fn install(&self, requests: &[Request]) -> Result<Vec<String>> {
        let mut plan = self.begin()?;
        for request in requests {
            self.add(&mut plan, request, None)?;
        }

        if self.lacks_kafka_libs(&plan)? {
            self.add(&mut plan, &Request::kafka_libs(KAFKA_VERSION)?, None)?;
        }
        self.commit(plan)
    }

    /// Installs exactly the plugins in a lock file. Their local sources must be next to it.
    pub fn install_locked(&self, lock_file: &Path) -> Result<Vec<String>> {
        let mut plan = self.begin()?;
        let sources_dir = lock_file.parent().unwrap_or(Path::new(""));
        for plugin in &LockFile::read(lock_file)?.plugins {
            let sources = plugin.sources.iter().map(|source| source.relocated(sources_dir)).collect();
            self.add(&mut plan, &Request { id: plugin.id.clone(), sources }, Some(plugin))?;
        }

        // A later stage of an image build may provide them, so this is not an error.
        if self.lacks_kafka_libs(&plan)? {
            (self.progress)(
                "warning: neither this machine nor the lock file has Kafka's JARs; unless the worker gets them \
                 elsewhere, add them to the lock file with `connect-node plugins install kafka-libs`",
            );
        }
        self.commit(plan)
    }

    fn begin(&self) -> Result<Plan> {
        let dir = PluginDir::open(&self.dir, self.progress)?;
        let old_lock = dir.read_lock_file()?;

        let mut new_lock = old_lock.clone();
        new_lock.plugins.retain(|plugin| dir.contains(&plugin.id));

        Ok(Plan { dir, old_lock, new_lock, requested: Vec::new(), staged: Vec::new() })
    }

    fn add(&self, plan: &mut Plan, request: &Request, locked: Option<&LockedPlugin>) -> Result<()> {
        let name = if request.id.is_kafka_libs() { "Kafka's JARs".to_owned() } else { request.id.directory() };
        let prepared = self.prepare(plan, request, locked).map_err(add_disk_space_hint);
        let plugin = prepared.with_context(|| format!("cannot install {name}"))?;

        plan.new_lock.insert(plugin.clone());
        if !plan.requested.contains(&plugin) {
            plan.requested.push(plugin);
        }
        Ok(())
    }

    /// Stages a plugin unless it is already installed, and returns its entry for the lock file.
    fn prepare(&self, plan: &mut Plan, request: &Request, locked: Option<&LockedPlugin>) -> Result<LockedPlugin> {
        let is_same_release = |plugin: &&LockedPlugin| request.is_immutable() && plugin.sources == request.sources;
        let known = locked.or_else(|| plan.new_lock.find(&request.id).filter(is_same_release));
        if let Some(plugin) = known.filter(|plugin| plan.dir.contains(&plugin.id)) {
            verify_installed(&plan.dir, plugin)?;
            return Ok(plugin.clone());
        }

        for path in request.sources.iter().filter_map(Source::local_path) {
            self.check_local_source(path)?;
        }

        let pinned = locked.map(|plugin| &plugin.resolved[..]).unwrap_or_default();
        let omits_jackson = uses_jackson_of_worker(request, locked.or_else(|| plan.new_lock.find(&request.id)));
        let mut staged =
            stage(request, pinned, omits_jackson, &self.maven, &plan.dir.create_staging_dir()?, self.progress)?;
        let recorded = locked.or_else(|| plan.new_lock.find(&staged.plugin.id));
        if self.relocate_scripts(&mut staged, recorded)? {
            plan.new_lock.require_relocation();
        }

        if let Some(locked) = locked {
            if let Some(differences) = differences(&locked.files, &staged.plugin.files) {
                bail!(
                    "it does not match the lock file: {differences}. Find out why it has changed before you trust it"
                );
            }
            staged.plugin = locked.clone();
        }

        let plugin = staged.plugin.clone();
        if plan.dir.contains(&plugin.id) {
            verify_installed(&plan.dir, &plugin)?;
        } else if let Some(earlier) = plan.new_lock.find(&plugin.id) {
            ensure!(earlier.files == plugin.files, "another of the plugins has the same name and version");
        } else {
            self.check_imports(&plan.dir, &staged);
            plan.staged.push(staged);
        }
        Ok(plugin)
    }

    /// Makes the scripts of a virtual environment use the copy of it, unless a lock file has them as they are.
    /// Returns whether any has changed.
    fn relocate_scripts(&self, staged: &mut Staged, recorded: Option<&LockedPlugin>) -> Result<bool> {
        let scripts = venv::relocated_scripts(&staged.dir, &staged.plugin.files)?;
        if scripts.is_empty() {
            return Ok(false);
        }

        if recorded.is_some_and(|recorded| recorded.files == staged.plugin.files) {
            (self.progress)(&format!(
                "warning: as the lock file requires, the scripts in {}/.venv/bin still name the interpreter of the \
                 original directory; install the plugin with a new version to correct them",
                staged.plugin.id.directory()
            ));
            return Ok(false);
        }

        for (path, text) in scripts {
            fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
        }
        staged.plugin.files = checksums::compute(&staged.dir)?;
        Ok(true)
    }

    /// Warns if a Python plugin cannot be loaded. It is no error, because the worker may have another environment.
    fn check_imports(&self, dir: &PluginDir, Staged { plugin, dir: original }: &Staged) {
        if !plugin.is_program() || !plugin.files.keys().any(|name| name.ends_with(".py")) {
            return;
        }

        // The plugin may write to its directory, which must match the lock file.
        let copy =
            dir.create_staging_dir().and_then(|work| unpack(original, &work.join("copy"))).and_then(Tree::finish);
        let name = plugin.id.directory();

        match copy.map(|copy| (self.load_error)(&copy)) {
            Ok(None) => {}
            Ok(Some(reason)) => (self.progress)(&format!(
                "warning: {name} cannot run here: {reason}. A worker with the same problem ignores this version, and \
                 keeps using any earlier one"
            )),
            Err(error) => (self.progress)(&format!("warning: cannot check whether {name} runs: {error:#}")),
        }
    }

    fn check_local_source(&self, path: &Path) -> Result<()> {
        let source = path.canonicalize().with_context(|| format!("cannot read {}", path.display()))?;
        let dir = self.dir.canonicalize()?;

        ensure!(!dir.starts_with(&source), "{} contains the plugin directory; choose another", source.display());
        ensure!(
            source.parent() != Some(&dir),
            "{} is in the plugin directory, so workers would load it twice; move it elsewhere",
            source.display()
        );
        Ok(())
    }

    /// Returns whether a requested plugin needs Kafka's JARs, and the worker would not find any.
    fn lacks_kafka_libs(&self, plan: &Plan) -> Result<bool> {
        if !plan.requested.iter().any(LockedPlugin::is_java) {
            return Ok(false);
        }

        let has_own_libs = plan.new_lock.plugins.iter().any(|plugin| plugin.id.is_kafka_libs());
        match &self.kafka_libs {
            KafkaLibs::Missing => Ok(!has_own_libs),
            KafkaLibs::Found(libs) => {
                if !libs.ends_with(KAFKA_LIBS_DIR) {
                    let exception = if has_own_libs { format!(" instead of {KAFKA_LIBS_DIR}") } else { String::new() };
                    (self.progress)(&format!("The worker uses Kafka's JARs in {}{exception}", libs.display()));
                }
                Ok(false)
            }
            KafkaLibs::Misconfigured(libs) => bail!(
                "java.libs={} does not contain Kafka's JARs; correct the setting, or remove it to have them installed",
                libs.display()
            ),
        }
    }

    fn commit(&self, mut plan: Plan) -> Result<Vec<String>> {
        // A worker that sees a plugin must find Kafka's JARs too.
        plan.staged.sort_by_key(|staged| !staged.plugin.id.is_kafka_libs());

        if !plan.staged.is_empty() || plan.new_lock != plan.old_lock {
            plan.dir.commit(&plan.new_lock, &plan.staged).map_err(add_disk_space_hint)?;
        }
        Ok(plan.report())
    }
}

impl Plan {
    fn report(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for gone in self.old_lock.plugins.iter().filter(|plugin| self.new_lock.find(&plugin.id).is_none()) {
            lines.push(format!("Removed {} from {LOCK_FILE}, because its directory is gone", gone.id.directory()));
        }

        for LockedPlugin { id, .. } in &self.requested {
            let path = self.dir.path_of(id);
            if !self.staged.iter().any(|staged| staged.plugin.id == *id) {
                lines.push(format!("Already installed: {}", path.display()));
                continue;
            }

            lines.push(format!("Installed {}", path.display()));
            for other in self.new_lock.plugins.iter().filter(|other| other.id.name == id.name && other.id != *id) {
                lines.push(format!("Kept {}, because tasks may be running from it", other.id.directory()));
            }
        }
        lines
    }
}

fn verify_installed(dir: &PluginDir, plugin: &LockedPlugin) -> Result<()> {
    let path = dir.path_of(&plugin.id);
    let Some(differences) = differences(&plugin.files, &checksums::compute(&path)?) else { return Ok(()) };

    bail!(
        "{} exists with other contents: {differences}. It is not replaced, because tasks may be running from it. Give \
         the plugin a new version, or stop its connectors and delete that directory",
        path.display()
    )
}

fn add_disk_space_hint(error: anyhow::Error) -> anyhow::Error {
    let is_full = |cause: &io::Error| matches!(cause.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
    match error.downcast_ref().is_some_and(is_full) {
        true => error.context("the disk of the plugin directory is full; free some space and try again"),
        false => error,
    }
}
