//! Tests for the offset file of a standalone worker: its Java-compatible format, its locking and its durability.

use std::fs;

use connect_api::FieldMap;
use proptest::prelude::*;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(30);

/// This file and the next three were written by Java. They contain `HashMap`s with various capacities and load factors,
/// null entries and shared arrays, and a file from a standalone worker.
const EMPTY: &[u8] = include_bytes!("../../../../tests/golden/offset-files/empty.offsets");
const NULLS_AND_SHARED: &[u8] = include_bytes!("../../../../tests/golden/offset-files/odd.offsets");
const MANY: &[u8] = include_bytes!("../../../../tests/golden/offset-files/many.offsets");
const FROM_JAVA_WORKER: &[u8] = include_bytes!("../../../../tests/golden/offset-files/java-worker.offsets");

fn decoded(file: &[u8]) -> Result<BTreeMap<Bytes, Bytes>, OffsetFileError> {
    decode(Path::new("x.offsets"), &Bytes::copy_from_slice(file))
}

fn text(entries: &BTreeMap<Bytes, Bytes>) -> Vec<(&str, &str)> {
    fn text(bytes: &Bytes) -> &str {
        std::str::from_utf8(bytes).expect("offsets should be UTF-8")
    }
    entries.iter().map(|(key, value)| (text(key), text(value))).collect()
}

fn partition(shard: i64) -> SourcePartition {
    Arc::new(FieldMap::new().with("shard", shard))
}

fn offset(position: i64) -> SourceOffset {
    Arc::new(FieldMap::new().with("n", position))
}

/// Reopens a file, retrying until the previous store's writer thread has released the lock.
async fn reopen(path: &Path) -> FileOffsetStore {
    let deadline = std::time::Instant::now() + TIMEOUT;
    loop {
        match FileOffsetStore::open(path) {
            Err(OffsetFileError::InUse { .. }) if std::time::Instant::now() < deadline => {
                tokio::task::yield_now().await
            }
            opened => return opened.expect("the file should open"),
        }
    }
}

#[test]
fn reads_files_written_by_java() {
    assert!(decoded(EMPTY).unwrap().is_empty());
    assert!(decoded(b"").unwrap().is_empty());
    let nulls_and_shared = decoded(NULLS_AND_SHARED).unwrap();
    let shared = r#"{"position":7}"#;
    let key_and_value = r#"["c",{"n":4}]"#;
    assert_eq!(
        text(&nulls_and_shared),
        [(r#"["c",{"n":1}]"#, shared), (r#"["c",{"n":2}]"#, shared), (key_and_value, key_and_value)]
    );
    let many = decoded(MANY).unwrap();
    assert_eq!(many.len(), 40);
    assert_eq!(&many[r#"["many",{"shard":39}]"#.as_bytes()][..], br#"{"n":390}"#);
    let worker = decoded(FROM_JAVA_WORKER).unwrap();
    let expected = [(r#"["local-file-source",{"filename":"/tmp/sa/in.txt"}]"#, r#"{"position":14}"#)];
    assert_eq!(text(&worker), expected);
}

/// With a single entry the order, capacity and handles are fixed, so the output must match Java's exactly.
#[test]
fn encoding_matches_java() {
    assert_eq!(java_map::encode(decoded(FROM_JAVA_WORKER).unwrap().iter()), FROM_JAVA_WORKER);
}

#[test]
fn truncated_file_is_corrupt() {
    for file in [EMPTY, NULLS_AND_SHARED, MANY, FROM_JAVA_WORKER] {
        for length in 1..file.len() {
            let error = decoded(&file[..length]).expect_err("a truncated file should be rejected");
            assert!(
                matches!(&error, OffsetFileError::Corrupt { error, .. } if error.at <= length),
                "{length}: {error}"
            );
            assert!(error.to_string().contains("x.offsets"), "{error}");
        }
        assert!(decoded(&[file, b"x"].concat()).is_err());
    }
}

/// No bit flip causes a panic or an excessive allocation, and a flip outside the keys and values is detected.
#[test]
fn bit_flip_is_detected_or_changes_one_string() {
    let good = decoded(NULLS_AND_SHARED).unwrap();
    for bit in 0..NULLS_AND_SHARED.len() * 8 {
        let mut file = NULLS_AND_SHARED.to_vec();
        file[bit / 8] ^= 1 << (bit % 8);
        let Ok(entries) = decoded(&file) else { continue };
        let unchanged_count = entries.iter().filter(|(key, value)| good.get(*key) == Some(value)).count();
        assert!(unchanged_count >= 1 && entries.len() <= good.len() + 1, "bit {bit}: {entries:?}");
    }
}

#[test]
fn back_references_cannot_exceed_size_limit() {
    let mut file = MANY.to_vec();
    // The size follows the two-byte block header and the four-byte capacity.
    let size_position =
        file.windows(2).position(|window| window == [0x77, 8]).expect("the file should contain a size block") + 6;
    let declared_size = 1_000_000_u32;
    file[size_position..size_position + 4].copy_from_slice(&declared_size.to_be_bytes());
    file.truncate(file.len() - 1);
    // Fill the map, which has 40 entries, with back references to the first key (handle 3).
    let reference = [0x71, 0, 0x7e, 0, 3];
    file.extend(reference.repeat(2 * (declared_size as usize - 40)));
    let end_of_map = 0x78;
    file.push(end_of_map);
    assert!(java_map::decode(&file.clone().into(), usize::MAX).is_ok());
    let error = java_map::decode(&file.into(), 1 << 20).unwrap_err();
    assert!(error.reason.contains("exceed the size limit"), "{error}");
}

proptest! {
    #[test]
    fn entries_round_trip(entries: BTreeMap<Vec<u8>, Vec<u8>>) {
        let entries: BTreeMap<Bytes, Bytes> =
            entries.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        prop_assert_eq!(decoded(&java_map::encode(entries.iter())).unwrap(), entries);
    }

    #[test]
    fn arbitrary_input_does_not_panic(mut file: Vec<u8>, at: usize, cut: usize) {
        // A valid prefix lets the random bytes reach more of the decoder.
        let begin = at % NULLS_AND_SHARED.len();
        file.truncate(64);
        let end = (begin + cut % 8).min(NULLS_AND_SHARED.len());
        let mixed = [&NULLS_AND_SHARED[..begin], &file, &NULLS_AND_SHARED[end..]].concat();
        drop(decoded(&mixed));
        drop(decoded(&file));
    }
}

#[tokio::test]
async fn offsets_survive_restart() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("connect.offsets");
    let store = FileOffsetStore::open(&path).unwrap();
    let entries = [(partition(0), Some(offset(5))), (partition(1), Some(offset(6)))];
    store.write("c", &entries, TIMEOUT).await.unwrap();
    store.write("c", &[(partition(1), None)], TIMEOUT).await.unwrap();
    assert_eq!(store.read("c", &[partition(1), partition(0)]).await.unwrap(), [None, Some(offset(5))]);
    drop(store);
    assert_eq!(text(&decoded(&fs::read(&path).unwrap()).unwrap()), [(r#"["c",{"shard":0}]"#, r#"{"n":5}"#)]);
    let store = reopen(&path).await;
    assert_eq!(store.all("c").await.unwrap(), [(partition(0), offset(5))]);
    assert!(store.all("d").await.unwrap().is_empty());
}

#[tokio::test]
async fn concurrent_writes_are_all_stored() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("connect.offsets");
    let store = FileOffsetStore::open(&path).unwrap();
    let write =
        async |shard: i64| store.write(&format!("c{shard}"), &[(partition(shard), Some(offset(1)))], TIMEOUT).await;
    futures_util::future::try_join_all((0..200).map(write)).await.unwrap();
    assert_eq!(decoded(&fs::read(&path).unwrap()).unwrap().len(), 200);
}

#[tokio::test]
async fn file_is_locked_exclusively() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("connect.offsets");
    let store = FileOffsetStore::open(&path).unwrap();
    let error = FileOffsetStore::open(&path).err().expect("the file should be in use");
    let process = std::process::id().to_string();
    assert!(matches!(&error, OffsetFileError::InUse { process: found, .. } if *found == process), "{error}");
    assert!(error.to_string().contains("connect.offsets"), "{error}");
    drop(store);
    reopen(&path).await;
}

#[tokio::test]
async fn corrupt_file_is_rejected_and_not_modified() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("connect.offsets");
    fs::write(&path, &NULLS_AND_SHARED[..NULLS_AND_SHARED.len() / 2]).unwrap();
    let error = FileOffsetStore::open(&path).err().expect("the file should be rejected as corrupt");
    assert!(matches!(error, OffsetFileError::Corrupt { .. }) && !error.is_retriable(), "{error}");
    assert_eq!(fs::read(&path).unwrap(), &NULLS_AND_SHARED[..NULLS_AND_SHARED.len() / 2]);
    for (bad_path, expected) in
        [(directory.path().to_owned(), "regular"), ("/no/such/directory/x".into(), "create it first")]
    {
        let error = FileOffsetStore::open(&bad_path).err().expect("the path should be rejected");
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[tokio::test]
async fn failed_write_changes_nothing_and_can_be_retried() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("connect.offsets");
    let store = FileOffsetStore::open(&path).unwrap();
    store.write("c", &[(partition(0), Some(offset(1)))], TIMEOUT).await.unwrap();
    // Block the temporary file with a directory. File permissions would have no effect if the test runs as root.
    let blocking_dir = directory.path().join("connect.offsets.new");
    fs::create_dir(&blocking_dir).unwrap();
    let error = store.write("c", &[(partition(0), Some(offset(2)))], TIMEOUT).await.unwrap_err();
    assert!(error.is_retriable() && error.to_string().contains("connect.offsets"), "{error}");
    assert_eq!(store.read("c", &[partition(0)]).await.unwrap(), [Some(offset(1))]);
    fs::remove_dir(&blocking_dir).unwrap();
    store.write("c", &[(partition(0), Some(offset(3)))], TIMEOUT).await.unwrap();
    assert_eq!(text(&decoded(&fs::read(&path).unwrap()).unwrap()), [(r#"["c",{"shard":0}]"#, r#"{"n":3}"#)]);
}

#[tokio::test]
async fn write_preserves_symlink_and_permissions() {
    use std::os::unix::fs::{PermissionsExt, symlink};
    let directory = tempfile::tempdir().unwrap();
    let (path, link) = (directory.path().join("there.offsets"), directory.path().join("link"));
    fs::write(&path, MANY).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
    symlink(&path, &link).unwrap();
    let store = FileOffsetStore::open(&link).unwrap();
    store.write("many", &[(partition(39), None)], TIMEOUT).await.unwrap();
    assert!(link.is_symlink());
    assert_eq!(decoded(&fs::read(&path).unwrap()).unwrap().len(), 39);
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o640);
}

#[tokio::test]
async fn invalid_entries_are_ignored_but_preserved() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("connect.offsets");
    let foreign = [(Bytes::from("x"), Bytes::from("y")), (Bytes::from(r#"["c",{"shard":1}]"#), Bytes::from("[7]"))];
    let foreign = BTreeMap::from(foreign);
    fs::write(&path, java_map::encode(foreign.iter())).unwrap();
    let store = FileOffsetStore::open(&path).unwrap();
    assert_eq!(store.read("c", &[partition(1)]).await.unwrap(), [None]);
    store.write("c", &[(partition(2), Some(offset(2)))], TIMEOUT).await.unwrap();
    let stored = decoded(&fs::read(&path).unwrap()).unwrap();
    assert!(foreign.iter().all(|(key, value)| stored.get(key) == Some(value)) && stored.len() == 3);
}
