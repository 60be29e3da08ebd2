//! Computes and compares the checksums of a plugin's files.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, Result};
use sha2::{Digest, Sha256};

use crate::files::{Entry, is_executable, walk};

/// The number of files that an error message names.
const DIFFERENCES_SHOWN: usize = 5;

const BUFFER_BYTES: usize = 64 << 10;

/// Maps the relative path of each file to `sha256:HEX`, `sha256:HEX executable` or `link:TARGET`.
pub(crate) type Checksums = BTreeMap<String, String>;

pub(crate) fn compute(dir: &Path) -> Result<Checksums> {
    let mut checksums = Checksums::new();
    for entry in walk(dir)?.into_iter().filter(|entry| !entry.metadata.is_dir()) {
        let checksum = checksum(&entry).with_context(|| format!("cannot read {}", entry.path.display()))?;
        checksums.insert(entry.name, checksum);
    }
    Ok(checksums)
}

fn checksum(entry: &Entry) -> io::Result<String> {
    if entry.metadata.is_symlink() {
        return Ok(format!("link:{}", fs::read_link(&entry.path)?.display()));
    }
    if !entry.metadata.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }

    let suffix = if is_executable(entry.metadata.permissions().mode()) { " executable" } else { "" };
    Ok(format!("sha256:{}{suffix}", sha256(&entry.path)?))
}

fn sha256(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?;
    let mut hasher = Sha256::new();
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hex::encode(hasher.finalize())),
            count => hasher.update(&buffer[..count]),
        }
    }
}

/// Describes how `actual` differs from `expected`, or returns `None` if they are equal.
pub(crate) fn differences(expected: &Checksums, actual: &Checksums) -> Option<String> {
    let changed = expected.iter().filter_map(|(name, checksum)| match actual.get(name) {
        None => Some(format!("{name} is missing")),
        Some(found) => (found != checksum).then(|| format!("{name} differs")),
    });
    let added = actual.keys().filter(|name| !expected.contains_key(*name)).map(|name| format!("{name} is unexpected"));

    let mut all: Vec<String> = changed.chain(added).collect();
    if all.len() > DIFFERENCES_SHOWN {
        let hidden = all.split_off(DIFFERENCES_SHOWN);
        all.push(format!("and {} more", hidden.len()));
    }
    (!all.is_empty()).then(|| all.join(", "))
}
