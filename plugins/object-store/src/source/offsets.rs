//! Converts between source offsets and the progress in a file.

use std::sync::Arc;

use connect_api::{ByteString, ConnectError, FieldMap, Result, SourceOffset, SourcePartition, Value};
use connect_file_formats::Position;

use crate::store::FileInfo;

const FILE: &str = "file";
const ROW: &str = "row";
const DONE: &str = "done";
const SIZE: &str = "size";
const MODIFIED: &str = "modified";
// These are private, so that they cannot contradict a row that a user has edited.
const BYTE: &str = "private.byte";
const ROWS_AFTER_BYTE: &str = "private.skip";

const MS_PER_SECOND: i64 = 1000;

/// What tells the contents of a file from those that it had earlier.
#[derive(Debug, Clone, Copy)]
pub struct Version {
    pub size: u64,
    pub modified: i64,
}

impl Version {
    pub fn of(file: &FileInfo) -> Version {
        Version { size: file.size, modified: file.modified }
    }

    /// Some stores list times in milliseconds, but give the time of a single file in whole seconds.
    pub fn matches(self, other: Version) -> bool {
        let is_rounded = self.modified % MS_PER_SECOND == 0 || other.modified % MS_PER_SECOND == 0;
        let tolerance = if is_rounded { MS_PER_SECOND as u64 } else { 1 };
        self.size == other.size && self.modified.abs_diff(other.modified) < tolerance
    }
}

impl std::fmt::Display for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let time = jiff::Timestamp::from_millisecond(self.modified).unwrap_or_default();
        write!(f, "{} bytes at {time}", self.size)
    }
}

/// How much of a file has been delivered.
#[derive(Debug, Clone, Copy, Default)]
pub struct Progress {
    /// It is absent if a user has set the offset without it.
    pub version: Option<Version>,
    pub position: Position,
    pub is_done: bool,
}

impl Progress {
    pub fn parse(path: &str, offset: &FieldMap) -> Result<Progress> {
        let invalid = |problem: String| {
            ConnectError::config(format!(
                "the offset of the file {path} {problem}; use {{\"{ROW}\": 100}} to resume after 100 rows, or \
                 {{\"{DONE}\": true}} to skip the file"
            ))
        };
        let number = |name: &str| {
            let parse = |value: &Value| value.as_i64().and_then(|number| u64::try_from(number).ok());
            let problem = || invalid(format!("has a field {name} that is not a whole number from 0"));
            offset.get(name).map(|value| parse(value).ok_or_else(problem)).transpose()
        };
        let is_done = match offset.get(DONE) {
            None => false,
            Some(Value::Boolean(is_done)) => *is_done,
            Some(_) => return Err(invalid(format!("has a field {DONE} that is neither true nor false"))),
        };
        let Some(row) = number(ROW)?.or(is_done.then_some(0)) else {
            return Err(invalid(format!("has no field {ROW}")));
        };
        let version = match (number(SIZE)?, offset.get(MODIFIED).map(Value::as_i64)) {
            (None, None) => None,
            (Some(size), Some(Some(modified))) => Some(Version { size, modified }),
            _ => return Err(invalid(format!("must have numbers in both {SIZE} and {MODIFIED}, or neither field"))),
        };
        let (byte, rows_after_byte) = (number(BYTE)?.unwrap_or(0), number(ROWS_AFTER_BYTE)?.unwrap_or(0));
        Ok(Progress { version, position: Position { row, byte, rows_after_byte }, is_done })
    }

    pub fn to_offset(self) -> SourceOffset {
        let Position { row, byte, rows_after_byte } = self.position;
        let seek = |number: u64| (!self.is_done && byte > 0 && number > 0).then_some(Value::Int64(number as i64));
        let fields = [
            (ROW, Some(Value::Int64(row as i64))),
            (DONE, Some(Value::Boolean(self.is_done))),
            (SIZE, self.version.map(|version| Value::Int64(version.size as i64))),
            (MODIFIED, self.version.map(|version| Value::Int64(version.modified))),
            (BYTE, seek(byte)),
            (ROWS_AFTER_BYTE, seek(rows_after_byte)),
        ];
        Arc::new(fields.into_iter().filter_map(|(name, value)| Some((ByteString::from_static(name), value?))).collect())
    }
}

pub fn partition(path: &str) -> SourcePartition {
    Arc::new(FieldMap::new().with(FILE, path))
}

/// Returns the path in a source partition that a user has given.
pub fn path_of(partition: Option<&FieldMap>) -> Result<&str> {
    let path = partition.filter(|fields| fields.len() == 1).and_then(|fields| fields.get(FILE)?.as_str());
    path.filter(|path| !path.is_empty() && !path.starts_with('/') && !path.contains("://")).ok_or_else(|| {
        ConnectError::config(format!(
            "a partition must have only the field {FILE}, with a path relative to store.url, as in \
             {{\"{FILE}\": \"2026/orders.csv\"}}"
        ))
    })
}
