//! Parses the locations in Iceberg's metadata. As in Java, they are taken literally, without percent-decoding.

use std::path::PathBuf;

use crate::error::{Error, Result};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StoreKind {
    Local,
    Hdfs,
    S3,
    Gcs,
    Azure,
}

#[derive(Debug, Clone)]
pub(crate) struct Location {
    pub(super) kind: StoreKind,
    /// The same for all spellings, such as `s3` and `s3a`.
    scheme: &'static str,
    /// The bucket or host.
    pub(super) authority: String,
    /// It has no slash at either end.
    path: String,
}

impl Location {
    pub fn parse(url: &str) -> Result<Location> {
        let invalid = |reason: &str| Error::other(format!("the location {url:?} is not supported: {reason}"));

        let (scheme, rest) = url.split_once(':').filter(|_| !url.starts_with('/')).unwrap_or(("file", url));
        let (kind, scheme) = match &*scheme.to_ascii_lowercase() {
            "file" => (StoreKind::Local, "file"),
            "hdfs" => (StoreKind::Hdfs, "hdfs"),
            "viewfs" => (StoreKind::Hdfs, "viewfs"),
            "s3" | "s3a" | "s3n" => (StoreKind::S3, "s3"),
            "gs" | "gcs" => (StoreKind::Gcs, "gs"),
            "az" | "abfs" | "abfss" | "wasb" | "wasbs" => (StoreKind::Azure, "abfss"),
            _ => return Err(invalid("it must be in S3, GCS, Azure, HDFS or a local directory")),
        };

        let (authority, path) = match rest.strip_prefix("//") {
            Some(rest) => rest.split_once('/').unwrap_or((rest, "")),
            None => ("", rest.strip_prefix('/').ok_or_else(|| invalid("it must be absolute"))?),
        };
        if kind == StoreKind::Local && !authority.is_empty() {
            return Err(invalid("a file URL needs three slashes, as in file:///data"));
        }

        let mut segments: Vec<&str> = path.trim_end_matches('/').split('/').collect();
        if segments.iter().any(|segment| matches!(*segment, "." | "..")) {
            return Err(invalid("it must not contain \".\" or \"..\""));
        }
        // In a bucket, `a//b` is another object than `a/b`.
        if kind.is_file_system() {
            segments.retain(|segment| !segment.is_empty());
        }

        Ok(Location { kind, scheme, authority: authority.to_owned(), path: segments.join("/") })
    }

    pub fn local_path(&self) -> Option<PathBuf> {
        (self.kind == StoreKind::Local).then(|| format!("/{}", self.path).into())
    }

    pub(super) fn url(&self) -> String {
        format!("{}://{}/{}", self.scheme, self.authority, self.path)
    }

    pub(super) fn bucket(&self) -> Location {
        Location { path: String::new(), ..self.clone() }
    }

    /// Returns `None` if this location is outside `root`.
    pub(super) fn relative_to(&self, root: &Location) -> Option<String> {
        let is_same_store = self.scheme == root.scheme && self.authority == root.authority;

        strip_directory(&self.path, &root.path).filter(|_| is_same_store).map(str::to_owned)
    }
}

impl StoreKind {
    pub fn is_file_system(self) -> bool {
        matches!(self, StoreKind::Local | StoreKind::Hdfs)
    }
}

/// Returns the rest of a path that is in `directory`, or equal to it.
pub(super) fn strip_directory<'a>(path: &'a str, directory: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(directory)?;

    if directory.is_empty() || rest.is_empty() { Some(rest) } else { rest.strip_prefix('/') }
}
