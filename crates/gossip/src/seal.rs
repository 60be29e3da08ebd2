//! Encrypts ("seals") and decrypts ("opens") gossip frames with XChaCha20-Poly1305 and the cluster's keys. The nonce
//! consists of the sender's session ID, which is random for each process, and a frame counter, so it is never reused.
//! The plaintext header is authenticated as associated data.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Context;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use chacha20poly1305::aead::{Aead, Payload};
use chacha20poly1305::{KeyInit, XChaCha20Poly1305, XNonce};
use hkdf::Hkdf;
use parking_lot::RwLock;
use sha2::Sha256;

use super::replay::ReplayFilter;
use super::wire::{
    self, ClusterTag, Frame, Header, KeyId, MESSAGE_MAX_BYTES, MessagePart, PLAIN_MAX_BYTES, Session, WireError,
};

/// The number of keys accepted at a time: the newest and its predecessor, because workers do not all receive a new key
/// at the same moment.
pub const KEYS_MAX: usize = 2;
/// The maximum number of split messages that wait for their second half, at most one per session. Together with
/// [`MESSAGE_MAX_BYTES`], this limits their memory to 1 MB.
const FIRST_HALVES_MAX: usize = 16;

struct Key {
    id: KeyId,
    /// The cipher, which zeroes its key material when dropped.
    cipher: XChaCha20Poly1305,
}

/// A cluster's keys. The newest key is used for encryption, and every key is accepted for decryption. `Debug` output
/// omits the key material.
#[derive(Clone)]
pub struct GossipKeys {
    /// Sorted newest first, and never empty.
    keys: Vec<Arc<Key>>,
}

impl fmt::Debug for GossipKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keys").field("count", &self.keys.len()).finish_non_exhaustive()
    }
}

impl GossipKeys {
    /// Derives a key with HKDF-SHA256. Workers with the same secret and `group_id` get the same key. A worker's
    /// `group_id` combines `group.id`, the config topic name and the Kafka cluster ID. The secret must have high
    /// entropy, because HKDF is not a password hash.
    pub fn from_secret(secret: &str, group_id: &str) -> Self {
        let hkdf = Hkdf::<Sha256>::new(Some(b"connect-node gossip key v1"), secret.as_bytes());
        let mut bytes = chacha20poly1305::Key::default();
        let mut id = KeyId::default();
        expand(&hkdf, b"seal", group_id, &mut bytes);
        expand(&hkdf, b"id", group_id, &mut id);
        let cipher = XChaCha20Poly1305::new(&bytes);
        wipe(&mut bytes);
        GossipKeys { keys: vec![Arc::new(Key { id, cipher })] }
    }

    /// Adds the newest key of `older`, for decryption only. Encryption still uses the newest key of `self`.
    pub fn also_accepting(mut self, older: &GossipKeys) -> Self {
        let own_ids: Vec<KeyId> = self.keys.iter().map(|key| key.id).collect();
        self.keys.extend(older.keys.iter().filter(|key| !own_ids.contains(&key.id)).cloned());
        self.keys.truncate(KEYS_MAX);
        self
    }
}

/// HKDF-Expand. Outputs for different purposes or groups are independent.
pub(super) fn expand(hkdf: &Hkdf<Sha256>, purpose: &[u8], group_id: &str, out: &mut [u8]) {
    hkdf.expand_multi_info(&[purpose, b"\0", group_id.as_bytes()], out)
        .expect("the output is far below HKDF's limit of 8160 bytes");
}

/// Zeroes a key buffer on a best-effort basis. The cipher zeroes its own copy.
pub(super) fn wipe(bytes: &mut [u8]) {
    bytes.fill(0);
    std::hint::black_box(bytes);
}

/// Derives the public tag that identifies a cluster.
fn cluster_tag(group_id: &str) -> ClusterTag {
    let mut tag = ClusterTag::default();
    expand(&Hkdf::new(Some(b"connect-node gossip cluster v1"), group_id.as_bytes()), b"tag", group_id, &mut tag);
    tag
}

/// Why a datagram was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RejectReason {
    /// The datagram exceeds the maximum size.
    Oversized,
    /// The datagram is shorter than the header or than its declared length.
    Truncated,
    /// The version byte is unknown.
    ForeignVersion(u8),
    /// The datagram is not a valid frame.
    Malformed,
    /// The frame is from a cluster with a different group ID.
    ForeignCluster,
    /// The frame is from this cluster but uses an unknown key.
    WrongKey,
    /// Authentication failed: the sender lacks the key, or the frame was modified in transit.
    Forged,
    /// The frame was already received or is older than the replay window.
    Replayed,
    /// This process sent the frame: a seed is an alias of its address, or the traffic is being reflected.
    Own,
}

impl From<WireError> for RejectReason {
    fn from(error: WireError) -> Self {
        match error {
            WireError::Oversized => RejectReason::Oversized,
            WireError::Truncated => RejectReason::Truncated,
            WireError::Version(version) => RejectReason::ForeignVersion(version),
            WireError::Malformed => RejectReason::Malformed,
        }
    }
}

/// Encrypts outgoing messages. Each instance has its own random session ID.
#[derive(Debug)]
pub struct Sealer {
    cluster: ClusterTag,
    session: Session,
    counter: AtomicU64,
    keys: RwLock<GossipKeys>,
}

impl Sealer {
    pub fn new(group_id: &str, keys: GossipKeys) -> anyhow::Result<Self> {
        let cluster = cluster_tag(group_id);
        Ok(Sealer { cluster, session: random()?, counter: AtomicU64::new(1), keys: RwLock::new(keys) })
    }

    pub fn set_keys(&self, keys: GossipKeys) {
        *self.keys.write() = keys;
    }

    fn keys(&self) -> GossipKeys {
        self.keys.read().clone()
    }

    /// Encrypts a message into one or two frames. Returns `None` if it exceeds [`MESSAGE_MAX_BYTES`].
    pub fn seal(&self, message: &[u8]) -> Option<Vec<Vec<u8>>> {
        if message.len() > MESSAGE_MAX_BYTES {
            return None;
        }
        if message.len() <= PLAIN_MAX_BYTES {
            let counter = self.counter.fetch_add(1, Ordering::Relaxed);
            return Some(vec![self.frame(MessagePart::Whole, counter, message)?]);
        }
        let (first, second) = message.split_at(message.len() / 2);
        let counter = self.counter.fetch_add(2, Ordering::Relaxed);
        Some(vec![
            self.frame(MessagePart::First, counter, first)?,
            self.frame(MessagePart::Second, counter + 1, second)?,
        ])
    }

    fn frame(&self, part: MessagePart, counter: u64, plain: &[u8]) -> Option<Vec<u8>> {
        let keys = self.keys();
        let newest = keys.keys.first()?;
        let header = Header { cluster: self.cluster, key: newest.id, session: self.session, counter, part };
        let mut bytes = wire::header_bytes(&header, plain.len());
        let payload = Payload { msg: plain, aad: &bytes };
        let sealed = newest.cipher.encrypt(&nonce(&header), payload).ok()?;
        bytes.extend(sealed);
        Some(bytes)
    }
}

fn nonce(header: &Header) -> XNonce {
    let mut nonce = XNonce::default();
    nonce[..16].copy_from_slice(&header.session);
    nonce[16..].copy_from_slice(&header.counter.to_le_bytes());
    nonce
}

/// Generates a secret from 32 random bytes from the operating system, encoded as base64.
pub fn random_secret() -> anyhow::Result<String> {
    Ok(BASE64.encode(random::<32>()?))
}

pub(super) fn random<const N: usize>() -> anyhow::Result<[u8; N]> {
    let mut bytes = [0; N];
    let mut filled = 0;
    while filled < N {
        match rustix::rand::getrandom(&mut bytes[filled..], rustix::rand::GetRandomFlags::empty()) {
            Ok(count) => filled += count,
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error).context("cannot get random bytes from the system"),
        }
    }
    Ok(bytes)
}

/// Decrypts incoming frames, rejects replays and reassembles split messages.
pub struct Opener {
    sealer: Arc<Sealer>,
    replay_filter: ReplayFilter,
    /// The first halves that wait for their second half: session, frame counter and plaintext.
    first_halves: VecDeque<(Session, u64, Vec<u8>)>,
}

impl Opener {
    pub fn new(sealer: Arc<Sealer>) -> Self {
        Opener { sealer, replay_filter: ReplayFilter::default(), first_halves: VecDeque::new() }
    }

    /// Returns the message that the datagram completes, or `None` if it is only one half of a message.
    pub fn open(&mut self, datagram: &[u8]) -> Result<Option<Vec<u8>>, RejectReason> {
        let frame = wire::read(datagram)?;
        let header = frame.header;
        if header.cluster != self.sealer.cluster {
            return Err(RejectReason::ForeignCluster);
        }
        // Run the cheap checks before decryption, because unauthenticated senders can trigger them at any rate.
        if header.session == self.sealer.session {
            return Err(RejectReason::Own);
        }
        if !self.replay_filter.is_new(&header.session, header.counter) {
            return Err(RejectReason::Replayed);
        }
        let plain = self.decrypt(&frame)?;
        self.replay_filter.record(header.session, header.counter);
        Ok(self.reassemble(&header, plain))
    }

    fn decrypt(&self, frame: &Frame<'_>) -> Result<Vec<u8>, RejectReason> {
        let keys = self.sealer.keys();
        let mut candidates = keys.keys.iter().filter(|key| key.id == frame.header.key).peekable();
        candidates.peek().ok_or(RejectReason::WrongKey)?;
        let payload = || Payload { msg: frame.sealed, aad: frame.header_bytes };
        candidates.find_map(|key| key.cipher.decrypt(&nonce(&frame.header), payload()).ok()).ok_or(RejectReason::Forged)
    }

    fn reassemble(&mut self, header: &Header, plain: Vec<u8>) -> Option<Vec<u8>> {
        let first_half_index = self.first_halves.iter().position(|(session, ..)| *session == header.session);
        match header.part {
            MessagePart::Whole => Some(plain),
            MessagePart::First => {
                // Discard the session's earlier first half, whose second half never arrived.
                if let Some(index) = first_half_index {
                    self.first_halves.remove(index);
                }
                if self.first_halves.len() >= FIRST_HALVES_MAX {
                    self.first_halves.pop_front();
                }
                self.first_halves.push_back((header.session, header.counter, plain));
                None
            }
            MessagePart::Second => {
                let (_, counter, mut first) = self.first_halves.remove(first_half_index?)?;
                first.extend(plain);
                (counter + 1 == header.counter && first.len() <= MESSAGE_MAX_BYTES).then_some(first)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECRET: &str = "a secret of sixteen bytes or more";

    fn new_sealer(secret: &str, group: &str) -> Arc<Sealer> {
        Arc::new(Sealer::new(group, GossipKeys::from_secret(secret, group)).unwrap())
    }

    fn opener() -> Opener {
        Opener::new(new_sealer(SECRET, "g"))
    }

    fn single_frame(sealer: &Sealer, message: &[u8]) -> Vec<u8> {
        let mut frames = sealer.seal(message).unwrap();
        assert_eq!(frames.len(), 1);
        frames.remove(0)
    }

    #[test]
    fn each_invalid_frame_has_specific_reject_reason() {
        let (sender, mut opener) = (new_sealer(SECRET, "g"), opener());
        let good = single_frame(&sender, b"hello");
        assert_eq!(
            opener.open(&single_frame(&new_sealer(SECRET, "other"), b"hello")),
            Err(RejectReason::ForeignCluster)
        );
        assert_eq!(
            opener.open(&single_frame(&new_sealer("another secret of some bytes", "g"), b"hello")),
            Err(RejectReason::WrongKey)
        );
        for at in 1..good.len() {
            let mut changed = good.clone();
            changed[at] ^= 1;
            assert!(opener.open(&changed).is_err(), "byte {at}");
        }
        let mut forged = good.clone();
        *forged.last_mut().unwrap() ^= 1;
        assert_eq!(opener.open(&forged), Err(RejectReason::Forged));
        assert_eq!(opener.open(&good), Ok(Some(b"hello".to_vec())), "the forged frames did not use up the counter");
        assert_eq!(opener.open(&good), Err(RejectReason::Replayed));
        let own = opener.sealer.clone();
        assert_eq!(opener.open(&single_frame(&own, b"hello")), Err(RejectReason::Own));
    }

    #[test]
    fn previous_key_is_still_accepted() {
        let keys = |secret: &str| GossipKeys::from_secret(secret, "g");
        let (first, second, third) = (keys("one"), keys("two"), keys("three"));
        let sealer_with = |keys: &GossipKeys| Arc::new(Sealer::new("g", keys.clone()).unwrap());
        let receiver = sealer_with(&first);
        let mut opener = Opener::new(receiver.clone());
        receiver.set_keys(second.clone().also_accepting(&first));
        assert!(opener.open(&single_frame(&sealer_with(&first), b"1")).is_ok());
        assert!(opener.open(&single_frame(&sealer_with(&second), b"2")).is_ok());
        assert!(
            Opener::new(sealer_with(&second)).open(&single_frame(&receiver, b"3")).is_ok(),
            "the newest key is used for encryption"
        );
        receiver.set_keys(third.clone().also_accepting(&second.also_accepting(&first)));
        assert_eq!(
            opener.open(&single_frame(&sealer_with(&first), b"4")),
            Err(RejectReason::WrongKey),
            "older keys are rejected"
        );
        assert!(third.clone().also_accepting(&third).keys.len() == 1);
        assert_eq!(format!("{third:?}"), "Keys { count: 1, .. }");
    }

    #[test]
    #[ignore = "slow: runs in .ci/full"]
    fn large_message_is_split_into_two_frames() {
        let (sender, mut opener) = (new_sealer(SECRET, "g"), opener());
        let message: Vec<u8> = (0..MESSAGE_MAX_BYTES).map(|at| at as u8).collect();
        assert_eq!(sender.seal(&message[..PLAIN_MAX_BYTES]).unwrap().len(), 1);
        let frames = sender.seal(&message).unwrap();
        assert_eq!(frames.len(), 2);
        assert_eq!(opener.open(&frames[0]), Ok(None));
        assert_eq!(opener.open(&frames[1]), Ok(Some(message.clone())));
        assert_eq!(sender.seal(&[message.clone(), vec![0]].concat()), None);
        // If one half is lost or late, the whole message is lost.
        let (first, second) = (sender.seal(&message).unwrap(), sender.seal(&message).unwrap());
        assert_eq!(opener.open(&first[0]), Ok(None));
        assert_eq!(opener.open(&second[1]), Ok(None));
        for _ in 0..FIRST_HALVES_MAX + 3 {
            assert_eq!(opener.open(&new_sealer(SECRET, "g").seal(&message).unwrap()[0]), Ok(None));
        }
        assert_eq!(opener.first_halves.len(), FIRST_HALVES_MAX);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn sealed_message_round_trips(message in proptest::collection::vec(any::<u8>(), 0..2000)) {
            prop_assert_eq!(opener().open(&single_frame(&new_sealer(SECRET, "g"), &message)), Ok(Some(message)));
        }

        #[test]
        fn arbitrary_bytes_are_rejected(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let mut opener = opener();
            prop_assert!(opener.open(&bytes).is_err());
            // The same bytes after a valid header.
            let valid_frame = single_frame(&new_sealer(SECRET, "g"), &vec![0; bytes.len()]);
            let tag = [0_u8; 16];
            let header_len = valid_frame.len() - bytes.len() - tag.len();
            prop_assert!(opener.open(&[&valid_frame[..header_len], &bytes[..], &tag[..]].concat()).is_err());
        }
    }
}
