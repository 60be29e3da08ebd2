//! Defines positions in the log, and their stored form.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use connect_api::{ByteString, FieldMap, Value};

use super::gtid::GtidSet;
use crate::session::ServerInfo;

/// The offset of a file's first event, after the magic number.
pub(super) const FILE_START: u64 = 4;

/// A position in the log of one server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct FilePosition {
    pub file: ByteString,
    pub offset: u64,
}

impl FilePosition {
    pub fn file_start(&self) -> FilePosition {
        FilePosition { file: self.file.clone(), offset: FILE_START }
    }

    /// Names do not sort as text, since `binlog.1000000` follows `binlog.999999`.
    fn file_number(&self) -> Option<u64> {
        self.file.rsplit_once('.')?.1.parse().ok()
    }
}

impl Ord for FilePosition {
    fn cmp(&self, other: &FilePosition) -> Ordering {
        if self.file == other.file {
            return self.offset.cmp(&other.offset);
        }

        (self.file_number(), &self.file).cmp(&(other.file_number(), &other.file))
    }
}

impl PartialOrd for FilePosition {
    fn partial_cmp(&self, other: &FilePosition) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for FilePosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.offset)
    }
}

impl FromStr for FilePosition {
    type Err = String;

    fn from_str(text: &str) -> Result<FilePosition, String> {
        let invalid = || format!("`{text}` is not a position in the binary log, such as binlog.000001:4");
        let (file, offset) = text.rsplit_once(':').ok_or_else(invalid)?;

        Ok(FilePosition { file: file.into(), offset: offset.parse().map_err(|_| invalid())? })
    }
}

/// A point between two transactions, from which a stream can resume.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct LogOffset {
    pub position: FilePosition,
    /// See [`ServerInfo::identity`]. An offset that a user has written may lack it.
    pub(super) server: Option<ByteString>,
    /// When the file was created, in seconds. A log that was reset reuses both file names and GTIDs.
    pub(super) file_time: Option<u32>,
    /// `None` unless the GTIDs identify this point.
    pub(super) gtids: Option<GtidSet>,
    /// Whether only the GTIDs are exact. This lasts from a start or a failover until the stream has caught up.
    pub(super) by_gtid: bool,
}

impl LogOffset {
    pub fn read(fields: &FieldMap) -> Result<LogOffset, String> {
        let file = field(fields, "file", |value| value.as_str().filter(|file| !file.is_empty()))?;
        let offset =
            field(fields, "pos", |value| u64::try_from(value.as_i64()?).ok().filter(|pos| *pos >= FILE_START))?;
        let (file, offset) = file.zip(offset).ok_or("the offset needs the fields `file` and `pos`")?;

        Ok(LogOffset {
            position: FilePosition { file: file.into(), offset },
            server: field(fields, "server_identity", Value::as_str)?.map(ByteString::from),
            file_time: field(fields, "file_time", |value| value.as_i64()?.try_into().ok())?,
            gtids: field(fields, "gtids", Value::as_str)?.map(str::parse).transpose()?,
            by_gtid: fields.get("by_gtid") == Some(&Value::from(true)),
        })
    }

    pub fn to_fields(&self) -> FieldMap {
        let fields = [
            ("file", Some(Value::from(self.position.file.clone()))),
            ("pos", Some(Value::from(self.position.offset as i64))),
            ("server_identity", self.server.clone().map(Value::from)),
            ("file_time", self.file_time.map(|time| Value::from(i64::from(time)))),
            ("gtids", self.gtids.as_ref().map(|gtids| Value::from(gtids.to_string()))),
            ("by_gtid", self.by_gtid.then(|| Value::from(true))),
        ];

        fields.into_iter().filter_map(|(name, value)| Some((ByteString::from_static(name), value?))).collect()
    }

    pub fn is_same_server(&self, server: &ServerInfo) -> bool {
        self.server.as_ref().is_none_or(|identity| *identity == server.identity)
    }
}

fn field<'a, T>(fields: &'a FieldMap, name: &str, read: impl Fn(&'a Value) -> Option<T>) -> Result<Option<T>, String> {
    let value = fields.get(name).filter(|value| !matches!(value, Value::Null));

    value.map(|value| read(value).ok_or_else(|| format!("the offset's field `{name}` is invalid"))).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offset(server: &str, position: &str, gtids: &str) -> LogOffset {
        let (position, gtids) = (position.parse().unwrap(), gtids.parse().ok());

        LogOffset { position, server: Some(server.into()), file_time: Some(7), gtids, by_gtid: true }
    }

    #[test]
    fn offset_round_trips_and_rejects_invalid_fields() {
        let offset = offset("1", "binlog.000002:5000000000", "0-1-5");
        assert_eq!(LogOffset::read(&offset.to_fields()).unwrap(), offset);

        assert!(LogOffset::read(&offset.to_fields().with("pos", -1_i64)).unwrap_err().contains("`pos`"));
        assert!(LogOffset::read(&offset.to_fields().with("gtids", "x")).is_err());
        assert!(LogOffset::read(&FieldMap::default()).is_err());
    }

    #[test]
    fn files_are_ordered_by_their_numbers() {
        let position = |text: &str| text.parse::<FilePosition>().unwrap();

        assert!(position("binlog.1000000:4") > position("binlog.999999:900"));
        assert!(position("binlog.999999:899") < position("binlog.999999:900"));
    }
}
