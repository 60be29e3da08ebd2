//! Runs Maven to download artifacts, so that the user's mirrors, proxies and credentials apply.

mod output;
mod pom;

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use connect_process::read_lines;

use crate::artifact::{Artifact, split_extension};
use crate::files::walk;
use output::Output;
pub(crate) use pom::Pom;

/// The directory in the project to which Maven copies the artifacts.
const OUTPUT_DIR: &str = "downloads";

const ARGUMENTS: [&str; 6] = [
    "--batch-mode",
    "--strict-checksums",
    // Maven would otherwise remember a failed download for a day.
    "--update-snapshots",
    // The default version of this plugin depends on the version of Maven.
    "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies",
    "-DincludeScope=runtime",
    // The paths then give the coordinates, and artifacts with the same name do not overwrite each other.
    "-Dmdep.useRepositoryLayout=true",
];

const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

pub(crate) struct Maven {
    pub program: PathBuf,
    /// An absolute path that replaces `~/.m2/settings.xml`.
    pub settings: Option<PathBuf>,
    /// How long Maven may run without any output.
    pub timeout: Duration,
}

pub(crate) struct Download {
    pub artifact: Artifact,
    pub path: PathBuf,
}

impl Maven {
    /// Downloads the dependencies of `pom` into the new directory `project`.
    pub fn download(&self, pom: &Pom, project: &Path, progress: &dyn Fn(&str)) -> Result<Vec<Download>> {
        // Without its own `.mvn`, Maven would take options from such a directory in any parent.
        fs::create_dir_all(project.join(".mvn"))?;
        fs::write(project.join("pom.xml"), pom.to_xml())?;

        let (mut child, lines) = self.spawn(project)?;
        let output = self.follow(&lines, progress);
        if output.is_err() {
            child.kill()?;
        }
        let status = child.wait()?;

        let output = output?;
        ensure!(status.success(), "Maven failed ({status}). {}", output.explain_failure());
        for warning in output.warnings() {
            progress(&format!("warning: the plugin may lack libraries, because Maven reports: {warning}"));
        }

        list_downloads(&project.join(OUTPUT_DIR))
    }

    fn spawn(&self, project: &Path) -> Result<(Child, Receiver<String>)> {
        let (reader, writer) = io::pipe()?;

        let mut command = Command::new(&self.program);
        command.current_dir(project).stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
        command.args(ARGUMENTS).arg(format!("-DoutputDirectory={OUTPUT_DIR}"));
        if let Some(settings) = &self.settings {
            command.arg("--settings").arg(settings);
        }

        let child = command.spawn().map_err(|error| match error.kind() {
            ErrorKind::NotFound => anyhow!(
                "Maven is needed, but `mvn` is not on the PATH; install it, for example with `apt-get install maven`"
            ),
            _ => anyhow!("cannot run {}: {error}", self.program.display()),
        })?;

        let (sender, lines) = mpsc::sync_channel(0);
        thread::spawn(move || read_lines(reader, |line| drop(sender.send(line))));
        Ok((child, lines))
    }

    /// Collects Maven's output until it ends. Fails if Maven is silent for too long.
    fn follow(&self, lines: &Receiver<String>, progress: &dyn Fn(&str)) -> Result<Output> {
        let mut output = Output::default();
        let mut last_line = Instant::now();
        let mut last_report = Instant::now();
        loop {
            let patience = self.timeout.saturating_sub(last_line.elapsed());
            match lines.recv_timeout(patience.min(PROGRESS_INTERVAL)) {
                Ok(line) => {
                    output.add(&line);
                    last_line = Instant::now();
                }
                Err(RecvTimeoutError::Disconnected) => return Ok(output),
                Err(RecvTimeoutError::Timeout) if last_line.elapsed() >= self.timeout => bail!(
                    "Maven printed nothing for {} s ({}); check the network and Maven's proxy and mirror settings, \
                     or raise --timeout",
                    self.timeout.as_secs(),
                    output.activity()
                ),
                Err(RecvTimeoutError::Timeout) => {}
            }

            if last_report.elapsed() >= PROGRESS_INTERVAL {
                progress(&format!("Maven is still working ({})", output.activity()));
                last_report = Instant::now();
            }
        }
    }
}

fn list_downloads(dir: &Path) -> Result<Vec<Download>> {
    let mut downloads = Vec::new();
    for entry in walk(dir).context("Maven succeeded, but copied no files")? {
        // Maven also writes its own metadata.
        if !entry.metadata.is_file() || split_extension(&entry.name).is_none() {
            continue;
        }

        let artifact = Artifact::from_repository_path(&entry.name);
        let artifact = artifact.with_context(|| format!("Maven copied the unexpected file {:?}", entry.name))?;
        downloads.push(Download { artifact, path: entry.path });
    }
    Ok(downloads)
}
