//! Reads the files that settings name, such as keys, certificates and credentials, and decodes text.
//!
//! Whoever may configure a connector chooses these paths, so a file has a size limit and must be a regular file. A
//! device may never end, and opening a pipe blocks until it has a writer. Errors do not include the path.

pub mod text;

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// The usual size limit. Java's entire default truststore has a few hundred kilobytes.
pub const FILE_BYTES_MAX: u64 = 16 << 20;

/// Reads a regular file of at most `bytes_max` bytes.
pub fn read(path: impl AsRef<Path>, bytes_max: u64) -> io::Result<Vec<u8>> {
    check_metadata(&fs::metadata(&path)?, bytes_max)?;

    // The file may grow, and those in /proc report no size.
    let mut content = Vec::new();
    File::open(path)?.take(bytes_max + 1).read_to_end(&mut content)?;
    check_size(content.len() as u64, bytes_max)?;

    Ok(content)
}

/// Checks a path before it is passed to a library that reads it without a limit. A directory or a missing file is
/// accepted, because the library either allows it or has its own error for it.
pub fn check(path: impl AsRef<Path>) -> io::Result<()> {
    match fs::metadata(path) {
        Ok(metadata) if !metadata.is_dir() => check_metadata(&metadata, FILE_BYTES_MAX),
        _ => Ok(()),
    }
}

fn check_metadata(metadata: &fs::Metadata, bytes_max: u64) -> io::Result<()> {
    if !metadata.is_file() {
        return Err(io::Error::new(ErrorKind::InvalidInput, "it is not a regular file"));
    }

    check_size(metadata.len(), bytes_max)
}

fn check_size(bytes: u64, bytes_max: u64) -> io::Result<()> {
    if bytes > bytes_max {
        return Err(io::Error::new(ErrorKind::FileTooLarge, format!("it is larger than {bytes_max} bytes")));
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn size_is_limited() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "four").unwrap();

        assert_eq!(read(&file, 4).unwrap(), b"four");
        assert_eq!(read(&file, 3).unwrap_err().to_string(), "it is larger than 3 bytes");
        assert!(check(&file).is_ok());

        file.as_file().set_len(FILE_BYTES_MAX + 1).unwrap();
        assert_eq!(check(&file).unwrap_err().kind(), ErrorKind::FileTooLarge);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn size_is_limited_even_if_the_file_reports_none() {
        assert_eq!(read("/proc/self/status", 10).unwrap_err().kind(), ErrorKind::FileTooLarge);
    }

    #[test]
    fn pipes_and_devices_are_rejected_without_being_opened() {
        let directory = tempfile::tempdir().unwrap();
        let pipe = directory.path().join("pipe");
        assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());

        for path in [pipe.as_path(), Path::new("/dev/zero")] {
            assert_eq!(read(path, 10).unwrap_err().to_string(), "it is not a regular file");
            assert!(check(path).is_err());
        }
        assert!(check(directory.path()).is_ok() && check(directory.path().join("missing")).is_ok());
    }
}
