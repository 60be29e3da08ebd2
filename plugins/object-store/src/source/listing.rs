//! Turns a listing of the store into the sequences of files that one task reads.

use std::collections::{BTreeMap, HashMap};

use twox_hash::XxHash3_64;

use super::format::Format;
use super::names::{Name, Origin, Role};
use super::offsets::Version;
use super::settings::SourceSettings;
use crate::store::FileInfo;

pub struct File {
    pub info: FileInfo,
    pub format: Format,
}

/// The files that hold the same records. At least one is present. Tombstones have no file of values.
#[derive(Default)]
pub struct FileSet {
    pub origin: Option<Origin>,
    pub values: Option<Box<File>>,
    pub keys: Option<Box<File>>,
    pub headers: Option<Box<File>>,
}

impl FileSet {
    pub fn files(&self) -> impl Iterator<Item = &File> {
        [&self.values, &self.keys, &self.headers].into_iter().filter_map(Option::as_deref)
    }

    /// Returns the path that identifies the set in offsets and messages.
    pub fn path(&self) -> &str {
        self.files().next().map_or("", |file| &file.info.path)
    }

    /// Returns a version that changes if any of the files changes or is added.
    pub fn version(&self) -> Version {
        let size = self.files().map(|file| file.info.size).sum();
        Version { size, modified: self.files().map(|file| file.info.modified).max().unwrap_or(0) }
    }

    /// Returns which file has yet to appear. A sink publishes the files of a set one by one.
    pub fn missing_file(&self, settings: &SourceSettings) -> Option<&'static str> {
        self.origin.as_ref()?;
        let directory = self.path().rsplit_once('/').map_or("", |(directory, _)| directory);
        let has_tombstones = format!("/{directory}").ends_with(&format!("/{}", settings.tombstone_directory));
        if self.values.is_none() && !has_tombstones {
            Some("values (or check tombstone.encoded.partition)")
        } else if self.keys.is_none() && (settings.needs_keys || self.values.is_none()) {
            Some("keys (or check store.kafka.keys)")
        } else if self.headers.is_none() && settings.needs_headers {
            Some("headers (or check store.kafka.headers)")
        } else {
            None
        }
    }
}

/// A number of files, and the first of their paths.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally {
    pub count: usize,
    pub example: String,
}

impl Tally {
    fn add(&mut self, path: &str) {
        if self.count == 0 || path < self.example.as_str() {
            path.clone_into(&mut self.example);
        }
        self.count += 1;
    }
}

/// Collects the files of one task, in any order.
pub struct Listing<'a> {
    settings: &'a SourceSettings,
    /// The number of selected files of all tasks.
    pub total: usize,
    pub unknown_formats: Tally,
    /// The files whose names have no origin.
    pub plain_names: Tally,
    values: Vec<(Name, File)>,
    /// The files of keys and headers, by stem.
    companions: HashMap<String, FileSet>,
}

impl<'a> Listing<'a> {
    pub fn new(settings: &'a SourceSettings) -> Self {
        let (unknown_formats, plain_names) = Default::default();
        Listing { settings, total: 0, unknown_formats, plain_names, values: Vec::new(), companions: HashMap::new() }
    }

    pub fn add(&mut self, info: FileInfo) {
        let SourceSettings { names, read, .. } = self.settings;
        let Some(name) = names.parse(&info.path) else { return };
        let is_selected = names.selects(&info.path);
        let by_extension = Format::from_path(&info.path, name.origin.is_some());
        let format = match name.role {
            Role::Values if !is_selected => return,
            Role::Values => read.format.or(by_extension),
            // These follow their values, so that a pattern such as `.*\.json` does not drop the keys.
            Role::Keys | Role::Headers => by_extension.or(Some(Format::Bytes)),
        };
        let Some(format) = format else { return self.unknown_formats.add(&info.path) };
        self.total += usize::from(is_selected);
        if name.origin.is_none() {
            self.plain_names.add(&info.path);
        }
        if self.total > self.settings.max_files || !self.is_own(&info.path, name.origin.as_ref()) {
            return;
        }
        if name.role == Role::Values {
            return self.values.push((name, File { info, format }));
        }
        let set = self.companions.entry(info.path[..name.stem_len].to_owned()).or_default();
        set.origin = name.origin;
        *(if name.role == Role::Keys { &mut set.keys } else { &mut set.headers }) =
            Some(Box::new(File { info, format }));
    }

    /// The hash must be the same in all versions, because the tasks may run on different ones during an upgrade.
    fn is_own(&self, path: &str, origin: Option<&Origin>) -> bool {
        let (text, partition) = origin.map_or((path, 0), |origin| (&origin.topic, origin.partition as u64));
        let count = self.settings.task_count;
        (XxHash3_64::oneshot(text.as_bytes()) % count + partition) % count == self.settings.task_index
    }

    /// Returns the sequences. The files of a Kafka partition are sorted by offset, and other files by path.
    pub fn into_sequences(mut self) -> Vec<Vec<FileSet>> {
        self.values.sort_unstable_by(|(_, a), (_, b)| a.info.path.cmp(&b.info.path));
        let mut sets = Vec::with_capacity(self.values.len());
        for (name, file) in self.values {
            let companions = self.companions.remove(&file.info.path[..name.stem_len]).unwrap_or_default();
            sets.push(FileSet { origin: name.origin, values: Some(Box::new(file)), ..companions });
        }
        sets.extend(self.companions.into_values().filter(|set| self.settings.names.selects(set.path())));
        sets.sort_unstable_by(|a, b| (&a.origin, a.path()).cmp(&(&b.origin, b.path())));
        let (mut sequences, mut partitions) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for set in sets {
            match &set.origin {
                Some(origin) => partitions.entry((origin.topic.clone(), origin.partition)).or_default().push(set),
                None => sequences.push(vec![set]),
            }
        }
        sequences.extend(partitions.into_values());
        sequences
    }
}
