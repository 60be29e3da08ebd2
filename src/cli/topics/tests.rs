//! Tests for `connect-node topics`: how `produce` reports lines that are not stored, and how internal topics are
//! protected.

use std::sync::Mutex;

use async_trait::async_trait;
use bytes::Bytes;
use clap::{Args, FromArgMatches};

use super::*;
use connect_backend::{BackendError, NewTopic, memory};
use connect_storage::config_records::ConfigRecord;
use connect_storage::records::RawConfig;

/// A writer that stores records only when flushed, as the Kafka client may.
#[derive(Default)]
struct BufferingWriter {
    buffered: Mutex<Vec<Bytes>>,
    stored: Mutex<Vec<Bytes>>,
    acks: Mutex<Vec<Ack>>,
}

#[async_trait]
impl RecordWriter for BufferingWriter {
    fn send(&self, records: &[ProducerRecord]) -> connect_backend::Result<usize> {
        let value = records[0].value.clone().unwrap();
        if value == "refused" {
            return Err(BackendError::Rejected("it is too large".into()));
        }
        self.buffered.lock().unwrap().push(value);
        Ok(1)
    }

    fn take_acks(&self, acks: &mut Vec<Ack>) {
        acks.append(&mut self.acks.lock().unwrap());
    }

    async fn changed(&self) {}

    fn in_flight(&self) -> usize {
        self.buffered.lock().unwrap().len()
    }

    async fn flush(&self, _timeout: Duration) -> connect_backend::Result<()> {
        for (sequence, value) in self.buffered.lock().unwrap().drain(..).enumerate() {
            match value == "lost" {
                true => {
                    let (sequence, error) = (sequence as u64, BackendError::Retriable("it is lost".into()));
                    self.acks.lock().unwrap().push(Ack::Failed { sequence, error, partition: None });
                }
                false => self.stored.lock().unwrap().push(value),
            }
        }
        Ok(())
    }

    fn purge(&self) {}

    fn revoke(&self) {}
}

/// Runs `produce` and returns its error and the lines that were stored anyway.
async fn produce_failing(input: &str) -> (String, Vec<Bytes>) {
    let writer = BufferingWriter::default();
    let error = produce(&writer, "topic", None, &mut input.as_bytes()).await.unwrap_err();
    (format!("{error:#}"), writer.stored.into_inner().unwrap())
}

#[tokio::test]
async fn rejected_line_is_reported_and_earlier_lines_are_stored() {
    let (error, stored) = produce_failing("one\ntwo\nrefused\nfour\n").await;
    assert_eq!(error, "line 3 was not stored: it is too large");
    assert_eq!(stored, ["one", "two"]);
}

#[tokio::test]
async fn first_failed_line_is_reported() {
    let (error, stored) = produce_failing("one\nlost\nthree\nlost\nrefused\n").await;
    assert_eq!(error, "line 2 was not stored: it is lost");
    assert_eq!(stored, ["one", "three"]);
}

#[tokio::test]
async fn crlf_and_byte_order_marks_are_stripped() {
    for (input, lines) in [
        (&b"\xef\xbb\xbfone\r\ntwo\r\n\r\nfour"[..], &["one", "two", "", "four"][..]),
        (b"a\rb\r\n\xef\xbb\xbfc\rd\r", &["a\rb", "c\rd\r"]),
        (b"", &[]),
    ] {
        let writer = BufferingWriter::default();
        produce(&writer, "topic", None, &mut &input[..]).await.unwrap();
        assert_eq!(writer.stored.into_inner().unwrap(), lines, "{input:x?}");
    }
}

#[tokio::test]
async fn non_text_input_error_names_the_format() {
    for (input, kind) in [(&b"\xff\xfeo\0n\0e\0\n\0"[..], "UTF-16"), (b"\x1f\x8b\x08\0\n", "gzip")] {
        let writer = BufferingWriter::default();
        let error = produce(&writer, "topic", None, &mut &input[..]).await.unwrap_err();
        assert!(format!("{error:#}").contains(kind), "{error:#}");
        assert!(writer.stored.into_inner().unwrap().is_empty());
    }
}

/// Parses a command line.
fn parsed(line: &str) -> Arguments {
    let matches = Arguments::augment_args(clap::Command::new("topics")).try_get_matches_from(line.split(' '));
    Arguments::from_arg_matches(&matches.unwrap()).unwrap()
}

/// If the file took precedence, the command would silently read or change the wrong cluster.
#[test]
fn command_line_servers_override_config_file() {
    let servers = |line: &str, file_servers: &str| {
        let mut arguments = parsed(line);
        arguments.default_servers_from(&BTreeMap::from([("bootstrap.servers".to_owned(), file_servers.to_owned())]));
        arguments.servers().to_owned()
    };
    assert_eq!(servers("topics ls --bootstrap-server a:1", "b:1"), "a:1");
    assert_eq!(servers("topics ls", "b:1"), "b:1");
    assert_eq!(servers("topics ls", " "), QUICKSTART_SERVERS);
    let missing = parsed("topics ls --bootstrap-servers embedded:/no/such").check().unwrap_err().to_string();
    assert!(missing.contains("embedded:/no/such; set --bootstrap-servers"), "{missing}");
}

/// Runs a command line with worker settings whose status topic is `states`.
async fn command(backend: &Arc<dyn Backend>, line: &str) -> Result<()> {
    let arguments = parsed(line);
    let settings = BTreeMap::from([("status.storage.topic".to_owned(), "states".to_owned())]);
    execute(backend, &arguments, &internal_topics_in(&settings)).await
}

#[tokio::test]
async fn internal_topics_require_internal_flag() {
    let backend = memory::open("topics-of-workers");
    for (name, policy) in [("configs", "compact"), ("states", "compact"), ("latest", "compact"), ("all", "delete")] {
        let config = [("cleanup.policy".to_owned(), policy.to_owned())].into();
        let topic = NewTopic { name: name.to_owned(), partitions: 1, replication_factor: 1, config };
        backend.admin().create_topic(&topic).await.unwrap();
    }
    let writer = backend.writer(&ClientSettings::new(), MAX_IN_FLIGHT_BYTES).unwrap();
    let connectors = ["lines", "orders"].map(|name| ConfigRecord::Connector(name.to_owned(), Some(RawConfig::new())));
    let mut records: Vec<_> = connectors.iter().map(|record| record.encode("configs")).collect();
    records.extend(["latest", "all"].map(|topic| ProducerRecord::keyed(topic, "orders", Some("{}".into()))));
    assert_eq!(writer.send(&records).unwrap(), records.len());
    writer.flush(REQUEST_TIMEOUT).await.unwrap();

    for (line, expected_text) in [
        ("topics delete configs", "connector configurations (lines, orders)"),
        ("topics --delete --topic configs --if-exists", "Add --internal to delete it"),
        ("topics alter configs --config cleanup.policy=delete", "Add --internal to change it"),
        ("topics alter configs --partitions 2", "--internal"),
        ("topics delete states", "connector and task statuses (currently none)"),
    ] {
        let message = format!("{:#}", command(&backend, line).await.expect_err(line));
        assert!(message.contains(expected_text), "{line}: {message}");
    }
    for line in [
        "topics alter configs --config min.compaction.lag.ms=60000",
        "topics delete configs --internal",
        "topics delete latest",
        "topics delete all",
    ] {
        command(&backend, line).await.unwrap_or_else(|error| panic!("{line}: {error:#}"));
    }
    let remaining = backend.admin().list_topics().await.unwrap();
    assert_eq!(remaining.into_keys().collect::<Vec<_>>(), ["states"]);
}

#[test]
fn topics_have_a_heading_only_on_a_terminal() {
    let topics = BTreeMap::from([("orders".to_owned(), 3)]);
    assert_eq!(format_topics(&topics, true), "TOPIC   PARTITIONS\norders           3\n");
    assert_eq!(format_topics(&topics, false), "orders\t3\n");
}
