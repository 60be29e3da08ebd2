//! Writes the files of a plugin, whose names and sizes are untrusted, into a new directory.
//!
//! Links are created last, so nothing is ever written through one.

use std::fs;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::symlink;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};

use crate::files::{ENTRIES_MAX, FILE_MODE, create_dirs, create_file, file_name, is_ignored, set_dir_mode};

pub(crate) const PATH_BYTES_MAX: usize = 1024;
const DEPTH_MAX: usize = 64;

pub(crate) struct Tree {
    root: PathBuf,
    bytes_max: u64,
    bytes: u64,
    entries: usize,
    /// The path and the target of each link.
    links: Vec<(PathBuf, PathBuf)>,
}

impl Tree {
    /// Creates the directory `root`, for files with a total size of at most `bytes_max`.
    pub fn create(root: PathBuf, bytes_max: u64) -> Result<Tree> {
        create_dirs(&root).with_context(|| format!("cannot create {}", root.display()))?;
        Ok(Tree { root, bytes_max, bytes: 0, entries: 0, links: Vec::new() })
    }

    pub fn add_dir(&mut self, name: &str, mode: u32) -> Result<()> {
        let Some(path) = self.prepare(name)? else { return Ok(()) };

        create_dirs(&path).and_then(|()| set_dir_mode(&path, mode)).map_err(|error| entry_error(name, error))
    }

    /// Reads `content` to its end, and returns its size.
    pub fn add_file(&mut self, name: &str, mode: u32, content: &mut dyn Read) -> Result<u64> {
        let mut content = content.take(self.bytes_max - self.bytes + 1);
        let copied = match self.prepare(name)? {
            Some(path) => create_file(&path, mode).and_then(|mut file| io::copy(&mut content, &mut file)),
            None => io::copy(&mut content, &mut io::sink()),
        };
        let size = copied.map_err(|error| entry_error(name, error))?;

        self.bytes += size;
        ensure!(self.bytes <= self.bytes_max, "its contents exceed the limit of {} MiB", self.bytes_max >> 20);
        Ok(size)
    }

    pub fn add_link(&mut self, name: &str, target: PathBuf) -> Result<()> {
        ensure!(target.as_os_str().len() <= PATH_BYTES_MAX, "the target of the link {name:?} is too long");

        if let Some(path) = self.prepare(name)? {
            self.links.push((path, target));
        }
        Ok(())
    }

    /// If everything is in one directory, makes that the root.
    pub fn strip_top_dir(&mut self) -> Result<()> {
        let children = fs::read_dir(&self.root)?.take(2).collect::<io::Result<Vec<_>>>()?;
        let [child] = &children[..] else { return Ok(()) };

        let top = child.path();
        let is_inside = |path: &Path| path.starts_with(&top) && path != top;
        if top.is_dir() && self.links.iter().all(|(path, _)| is_inside(path)) {
            self.root = top;
        }
        Ok(())
    }

    /// Creates the links, and returns the root.
    pub fn finish(self) -> Result<PathBuf> {
        for (path, target) in &self.links {
            let name = path.strip_prefix(&self.root)?;
            ensure!(
                stays_inside(name, target) || is_python_interpreter(path, target),
                "the link {name:?} points to {target:?}, which may be outside the plugin; replace it with a copy"
            );

            symlink(target, path).map_err(|error| entry_error(&name.to_string_lossy(), error))?;
        }

        // Archives are often made from a temporary directory, which is private although its files are not.
        set_dir_mode(&self.root, FILE_MODE)?;
        Ok(self.root)
    }

    /// Checks the name of an entry and creates its parents. Returns its path, or `None` if it is to be ignored.
    fn prepare(&mut self, name: &str) -> Result<Option<PathBuf>> {
        self.entries += 1;
        ensure!(self.entries <= ENTRIES_MAX, "it has more than {ENTRIES_MAX} files");

        let components = components(name)?;
        if components.iter().copied().any(is_ignored) {
            return Ok(None);
        }

        let mut path = self.root.clone();
        path.extend(components);
        if let Some(parent) = path.parent().filter(|parent| !parent.is_dir()) {
            // Directories that an archive only implies take up space too.
            self.entries += parent.ancestors().take_while(|dir| !dir.is_dir()).count();
            create_dirs(parent).map_err(|error| entry_error(name, error))?;
        }
        Ok(Some(path))
    }
}

/// Splits a relative path. Some Windows tools separate the components with backslashes.
fn components(name: &str) -> Result<Vec<&str>> {
    ensure!(name.len() <= PATH_BYTES_MAX, "it has a path of more than {PATH_BYTES_MAX} bytes");
    ensure!(!name.contains(char::is_control), "the path {name:?} contains a control character");

    let components: Vec<&str> = name.split(['/', '\\']).filter(|part| !matches!(*part, "" | ".")).collect();
    ensure!(!name.starts_with(['/', '\\']) && !components.contains(&".."), "the path {name:?} leaves the plugin");
    ensure!(components.len() <= DEPTH_MAX, "the path {name:?} has more than {DEPTH_MAX} levels");

    Ok(components)
}

/// Returns whether a link points into its tree. `..` is only allowed at the start of the target, where it refers to the
/// link's own parents. Those are real directories, whereas a later component may be another link.
fn stays_inside(name: &Path, target: &Path) -> bool {
    let components: Vec<Component> = target.components().filter(|part| *part != Component::CurDir).collect();
    let levels_up = components.iter().take_while(|part| **part == Component::ParentDir).count();
    let then_descends = components[levels_up..].iter().all(|part| matches!(part, Component::Normal(_)));

    levels_up < name.components().count() && then_descends
}

/// Returns whether a link is the interpreter of a virtual environment, which points to the system's Python.
fn is_python_interpreter(path: &Path, target: &Path) -> bool {
    let is_in_environment = path.ancestors().nth(2).is_some_and(|dir| dir.join("pyvenv.cfg").is_file());
    is_in_environment && file_name(path).starts_with("python") && file_name(target).starts_with("python")
}

fn entry_error(name: &str, error: io::Error) -> anyhow::Error {
    match error.kind() {
        ErrorKind::AlreadyExists => anyhow!("{name:?} or one of its parents occurs twice"),
        _ => anyhow::Error::new(error).context(format!("cannot copy {name:?}")),
    }
}
