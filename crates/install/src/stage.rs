//! Assembles a plugin in a staging directory.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use connect_process::{PROGRAM_MANIFEST, is_program_directory};

use crate::artifact::{Artifact, has_jar_extension};
use crate::checksums;
use crate::files::{FILE_MODE, file_name, is_private, walk};
use crate::lock_file::LockedPlugin;
use crate::manifest::Manifest;
use crate::maven::{Download, Maven, Pom};
use crate::plugin_id::PluginId;
use crate::provided::{is_jackson, is_provided_jar};
use crate::request::{Request, Source};
use crate::tree::Tree;
use crate::unpack::{PLUGIN_BYTES_MAX, open_jar, unpack};

/// A complete plugin that is not visible to workers yet.
pub(crate) struct Staged {
    pub plugin: LockedPlugin,
    pub dir: PathBuf,
}

/// Assembles a plugin somewhere in the empty directory `work`. Transitive dependencies get the versions in `pinned`.
pub(crate) fn stage(
    request: &Request,
    pinned: &[Artifact],
    omits_jackson: bool,
    maven: &Maven,
    work: &Path,
    progress: &dyn Fn(&str),
) -> Result<Staged> {
    let artifacts: Vec<&Artifact> = request.sources.iter().filter_map(Source::artifact).collect();
    let mut downloads = Vec::new();
    if let Some(first) = artifacts.first() {
        progress(&format!("Downloading {first} with Maven"));
        let pom = Pom { artifacts, pinned, excludes_provided: !request.id.is_kafka_libs() };
        downloads = maven.download(&pom, &work.join("maven"), progress)?;
    }

    if omits_jackson {
        downloads.retain(|download| !is_jackson(&download.artifact));
    }

    let root = work.join("plugin");
    let dir = match archive(request, &downloads)? {
        Some(archive) => unpack_plugin(archive, &root, progress)?,
        None => root,
    };
    add_jars(request, &downloads, &dir)?;

    let manifest = Manifest::read(&dir)?;
    manifest.check_executable(&dir)?;

    let plugin = LockedPlugin {
        id: identify(request, &manifest),
        sources: request.sources.iter().map(|source| source.relocated(Path::new(""))).collect(),
        resolved: downloads.into_iter().map(|download| download.artifact).collect(),
        files: checksums::compute(&dir)?,
    };
    ensure!(
        plugin.is_java() || plugin.is_program(),
        "it contains no JAR, and no {PROGRAM_MANIFEST} at its top level; if this is source code, use a release instead"
    );
    Ok(Staged { plugin, dir })
}

/// Returns the archive or directory that contains the plugin, unless the plugin is a JAR.
fn archive<'a>(request: &'a Request, downloads: &'a [Download]) -> Result<Option<&'a Path>> {
    match &request.sources[0] {
        source if source.is_jar() => Ok(None),
        Source::Local(path) => Ok(Some(path)),
        Source::Maven(artifact) => {
            let download = downloads.iter().find(|download| download.artifact.extension == artifact.extension);
            Ok(Some(&download.context("Maven succeeded, but did not copy the archive")?.path))
        }
    }
}

/// Unpacks a plugin to `root` or a directory in it, and returns that directory.
fn unpack_plugin(archive: &Path, root: &Path, progress: &dyn Fn(&str)) -> Result<PathBuf> {
    let unpacked = unpack(archive, root).and_then(Tree::finish);
    let dir = unpacked.with_context(|| format!("cannot unpack {}", archive.display()))?;

    let entries = walk(&dir)?;
    let private: Vec<_> = entries.iter().filter(|entry| is_private(entry.metadata.permissions().mode())).collect();
    if let Some(first) = private.first() {
        progress(&format!(
            "warning: private files stay private ({} in total, such as {:?}); if the worker runs as another user and \
             needs them, give it access with chown",
            private.len(),
            first.name
        ));
    }

    // A program does not run in the worker's JVMs, so it needs all of its JARs.
    if is_program_directory(&dir) {
        return Ok(dir);
    }

    let jars = entries.into_iter().filter(|entry| has_jar_extension(&entry.name) && !entry.metadata.is_dir());
    let (provided, own): (Vec<_>, Vec<_>) = jars.partition(|entry| is_provided_jar(&file_name(&entry.path)));

    // A running worker would take a damaged JAR for an unfinished copy, and never load the plugin.
    for entry in own {
        open_jar(&entry.path).with_context(|| format!("cannot use {} in {}", entry.name, archive.display()))?;
    }

    for entry in provided {
        progress(&format!("Leaving out {}, because the worker provides this library", entry.name));
        fs::remove_file(&entry.path).with_context(|| format!("cannot remove {}", entry.path.display()))?;
    }
    Ok(dir)
}

/// Copies the local and the downloaded JARs to the top level of `dir`.
fn add_jars(request: &Request, downloads: &[Download], dir: &Path) -> Result<()> {
    let mut tree = Tree::create(dir.to_owned(), PLUGIN_BYTES_MAX)?;
    let mut add = |name: &str, path: &Path| {
        let added = open_jar(path).and_then(|mut jar| tree.add_file(name, FILE_MODE, &mut jar));
        added.with_context(|| format!("cannot add {}", path.display()))
    };

    for path in request.sources.iter().filter(|source| source.is_jar()).filter_map(Source::local_path) {
        add(&file_name(path), path)?;
    }

    for Download { artifact, path } in downloads.iter().filter(|download| download.artifact.is_jar()) {
        let mut name = file_name(path);
        // Artifacts of different groups can have the same file name.
        if dir.join(&name).exists() {
            name = format!("{}-{name}", artifact.group);
        }
        add(&name, path)?;
    }
    Ok(())
}

/// Returns the ID of a plugin. For a local one, the name and version in its manifest override those in its file name.
fn identify(request: &Request, manifest: &Manifest) -> PluginId {
    if request.sources[0].artifact().is_some() {
        return request.id.clone();
    }

    let name = manifest.name.as_deref().unwrap_or(&request.id.name);
    let version = manifest.version.as_deref().or(request.id.version.as_deref());
    PluginId::new(name, version)
}
