//! Identifies the server that an event comes from. See `docs/internals/copies.md`.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Bounds the size of a stamp.
const SERVERS_MAX: usize = 3;

/// Hashes of a source's configured address, and of the servers whose transactions its database has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct SourceId {
    address: u32,
    servers: [Option<u32>; SERVERS_MAX],
}

impl SourceId {
    /// Keeps the lowest hashes, so that a replica chooses mostly the same servers as its primary.
    pub fn new(address: u32, servers: impl IntoIterator<Item = u32>) -> SourceId {
        let mut servers = Vec::from_iter(servers);
        servers.sort_unstable();
        servers.dedup();

        SourceId { address, servers: std::array::from_fn(|index| servers.get(index).copied()) }
    }

    /// Returns whether both are the same server, or one has replicated from the other.
    pub fn is_related_to(&self, other: &SourceId) -> bool {
        self.servers.iter().any(|server| server.is_some() && other.servers.contains(server))
    }

    /// Also requires the same address, because a clone looks like a promoted replica.
    pub fn is_same_as(&self, other: &SourceId) -> bool {
        self.address == other.address && self.is_related_to(other)
    }

    /// Returns the hash of the address, followed by the servers' hashes.
    pub(crate) fn hashes(&self) -> impl Iterator<Item = u32> {
        [self.address].into_iter().chain(self.servers.into_iter().flatten())
    }

    pub(crate) fn parse(text: &[u8]) -> Option<SourceId> {
        let mut hashes = text.split(|byte| *byte == b'.').map(|digits| u32::try_from(crate::stamp::hex(digits)?).ok());

        let address = hashes.next()??;
        let servers = std::array::from_fn(|_| hashes.next().flatten());

        servers[0].is_some().then_some(SourceId { address, servers })
    }
}

impl fmt::Display for SourceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.address)?;

        self.servers.iter().flatten().try_for_each(|server| write!(f, ".{server:x}"))
    }
}

impl From<SourceId> for String {
    fn from(id: SourceId) -> String {
        id.to_string()
    }
}

impl TryFrom<String> for SourceId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<SourceId, Self::Error> {
        SourceId::parse(text.as_bytes()).ok_or("expected at least two hexadecimal numbers")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_survives_many_failovers() {
        let mut servers = vec![500];

        for next in [7, 900, 6, 5, 4, 800] {
            let before = SourceId::new(1, servers.clone());
            servers.push(next);

            assert!(SourceId::new(1, servers.clone()).is_same_as(&before), "{servers:?}");
        }
    }

    #[test]
    fn neither_the_address_nor_the_server_is_enough() {
        let id = SourceId::new(1, [10]);

        assert!(!id.is_related_to(&SourceId::new(1, [11])));
        assert!(id.is_related_to(&SourceId::new(2, [10, 11])));
        assert!(!id.is_same_as(&SourceId::new(2, [10, 11])));
    }

    #[test]
    fn text_round_trips() {
        let id = SourceId::new(0xab, [u32::MAX, 0]);

        assert_eq!(id.to_string(), "ab.0.ffffffff");
        assert_eq!(SourceId::try_from(id.to_string()), Ok(id));

        for text in ["", "ab", "ab.", "ab.x", "ab.100000000"] {
            assert_eq!(SourceId::parse(text.as_bytes()), None, "{text}");
        }
    }
}
