//! Tracks the connectors for which a write of this worker may still take effect, so that a snapshot cannot show whether
//! another write is redundant.

use std::collections::BTreeMap;

#[derive(Default)]
pub(crate) struct UnconfirmedWrites {
    /// The number of the latest write for each connector.
    latest: BTreeMap<String, u64>,
    count: u64,
}

impl UnconfirmedWrites {
    pub fn contains(&self, connector: &str) -> bool {
        self.latest.contains_key(connector)
    }

    /// Registers a write and returns its number.
    pub fn begin(&mut self, connector: &str) -> u64 {
        self.count += 1;
        self.latest.insert(connector.to_owned(), self.count);

        self.count
    }

    /// Records that the snapshot shows the outcome of a write.
    pub fn confirm(&mut self, connector: &str, number: u64) {
        if self.latest.get(connector) == Some(&number) {
            self.latest.remove(connector);
        }
    }
}
