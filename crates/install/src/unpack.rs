//! Reads ZIP files, tar files and directories into a [`Tree`].

use std::cell::Cell;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Seek};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use flate2::read::MultiGzDecoder;
use tar::EntryType;
use zip::ZipArchive;

use crate::files::{FILE_MODE, walk_except};
use crate::manifest::Manifest;
use crate::tree::{PATH_BYTES_MAX, Tree};

/// The largest size of a plugin. The largest known ones have about 1 GiB.
pub(crate) const PLUGIN_BYTES_MAX: u64 = 8 << 30;

/// An archive may expand by this factor, or to [`SMALL_PLUGIN_BYTES`] if that is more.
const EXPANSION_MAX: u64 = 100;
const SMALL_PLUGIN_BYTES: u64 = 64 << 20;

/// The most bytes between two files in a tar file. The tar crate reads long names into memory without a limit.
const TAR_HEADER_BYTES_MAX: u64 = 1 << 20;

const TAR_BLOCK_BYTES: u64 = 512;
const TAR_MAGIC_OFFSET: usize = 257;

/// The bits of a Unix mode that give the file type, and their value for a regular file.
const FILE_TYPE_MASK: u32 = 0o170_000;
const REGULAR_FILE: u32 = 0o100_000;

/// Copies the contents of an archive or a directory to the new directory `root`.
pub(crate) fn unpack(source: &Path, root: &Path) -> Result<Tree> {
    let metadata = fs::metadata(source)?;
    if metadata.is_dir() {
        let mut tree = Tree::create(root.to_owned(), PLUGIN_BYTES_MAX)?;
        copy_dir(source, &mut tree)?;
        return Ok(tree);
    }

    let mut file = open_regular_file(source)?;
    let mut head = Vec::new();
    file.by_ref().take(TAR_BLOCK_BYTES).read_to_end(&mut head)?;
    file.rewind()?;

    let bytes_max = metadata.len().saturating_mul(EXPANSION_MAX).clamp(SMALL_PLUGIN_BYTES, PLUGIN_BYTES_MAX);
    let mut tree = Tree::create(root.to_owned(), bytes_max)?;

    // Downloads often have a wrong extension or none, so the contents decide.
    if head.get(TAR_MAGIC_OFFSET..).is_some_and(|magic| magic.starts_with(b"ustar")) {
        unpack_tar(&mut file, &mut tree)?;
    } else if head.starts_with(b"PK") {
        unpack_zip(file, &mut tree)?;
    } else if head.starts_with(&[0x1f, 0x8b]) {
        unpack_tar(&mut MultiGzDecoder::new(file), &mut tree)?;
    } else {
        bail!("it is not a ZIP, tar or tar.gz file; if you downloaded it, check that it is not an error page");
    }

    tree.strip_top_dir()?;
    Ok(tree)
}

/// Opens a JAR, and checks that it is one.
pub(crate) fn open_jar(path: &Path) -> Result<BufReader<File>> {
    let mut file = open_regular_file(path)?;
    ZipArchive::new(&mut file).context("it is not a JAR, or its download is incomplete")?;

    file.rewind()?;
    Ok(file)
}

fn open_regular_file(path: &Path) -> Result<BufReader<File>> {
    // Opening a pipe would block.
    ensure!(fs::metadata(path)?.is_file(), "it is not a regular file");
    Ok(BufReader::new(File::open(path)?))
}

fn copy_dir(dir: &Path, tree: &mut Tree) -> Result<()> {
    // Cargo's output has gigabytes, of which a program needs only its executable.
    let cargo_output = dir.join("target");
    let executable = Manifest::read(dir)?.executable().map(|executable| dir.join(executable));
    let executable = executable.filter(|_| dir.join("Cargo.toml").is_file());
    let is_by_product = |path: &Path| {
        path.starts_with(&cargo_output) && executable.as_ref().is_some_and(|executable| !executable.starts_with(path))
    };

    for entry in walk_except(dir, &is_by_product)? {
        let name = &entry.name;
        let mode = entry.metadata.permissions().mode();
        if entry.metadata.is_dir() {
            tree.add_dir(name, mode)?;
        } else if entry.metadata.is_symlink() {
            tree.add_link(name, fs::read_link(&entry.path)?)?;
        } else {
            let mut file = open_regular_file(&entry.path).with_context(|| format!("cannot read {name:?}"))?;
            tree.add_file(name, mode, &mut file)?;
        }
    }
    Ok(())
}

fn unpack_zip(file: BufReader<File>, tree: &mut Tree) -> Result<()> {
    let mut archive = ZipArchive::new(file).context("the ZIP file is damaged, or its download is incomplete")?;
    ensure!(!archive.has_duplicate_names(), "a file name occurs twice");

    for index in 0..archive.len() {
        let mut entry = archive.by_index(index)?;
        let name = entry.name()?.into_owned();
        // Some tools record no permissions.
        let mode = entry.unix_mode().filter(|mode| *mode != 0).unwrap_or(FILE_MODE);

        if entry.is_dir() {
            tree.add_dir(&name, mode)?;
        } else if entry.is_symlink() {
            let mut target = String::new();
            entry.take(PATH_BYTES_MAX as u64 + 1).read_to_string(&mut target)?;
            tree.add_link(&name, target.into())?;
        } else {
            ensure!(matches!(mode & FILE_TYPE_MASK, 0 | REGULAR_FILE), "{name:?} is not a regular file");
            tree.add_file(&name, mode, &mut entry)?;
        }
    }
    Ok(())
}

fn unpack_tar(file: &mut dyn Read, tree: &mut Tree) -> Result<()> {
    const DAMAGED: &str = "the tar file is damaged, or its download is incomplete";

    let allowance = Cell::new(TAR_HEADER_BYTES_MAX);
    let mut archive = tar::Archive::new(Limited { inner: file, allowance: &allowance });

    for entry in archive.entries()? {
        let mut entry = entry.context(DAMAGED)?;
        let name = String::from_utf8(entry.path_bytes().into_owned()).context("a file name is not valid UTF-8")?;

        match entry.header().entry_type() {
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                // The tree limits the size of the contents.
                allowance.set(u64::MAX);
                let mode = entry.header().mode()?;
                let size = tree.add_file(&name, mode, &mut entry)?;
                ensure!(size == entry.size(), DAMAGED);
            }
            EntryType::Directory => tree.add_dir(&name, entry.header().mode()?)?,
            EntryType::Symlink => tree.add_link(&name, entry.link_name()?.context(DAMAGED)?.into_owned())?,
            EntryType::Link => bail!("{name:?} is a hard link; create the archive with `tar --hard-dereference`"),
            // `git archive` writes one. It continues the allowance, so that their number is limited too.
            EntryType::XGlobalHeader => continue,
            _ => bail!("{name:?} is not a regular file"),
        }
        allowance.set(TAR_HEADER_BYTES_MAX);
    }

    // gzip's checksum is at the very end.
    io::copy(&mut archive.into_inner(), &mut io::sink()).context(DAMAGED)?;
    Ok(())
}

/// A reader that fails when it has used up an allowance, which its owner can renew.
struct Limited<'a> {
    inner: &'a mut dyn Read,
    allowance: &'a Cell<u64>,
}

impl Read for Limited<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;

        let left = self.allowance.get().checked_sub(count as u64);
        self.allowance.set(left.ok_or_else(|| io::Error::other("a header is too large"))?);
        Ok(count)
    }
}
