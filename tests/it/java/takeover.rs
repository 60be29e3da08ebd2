//! Tests that a Java worker's cluster can be migrated to connect-node in place and back, with plugins from several
//! jars: Debezium, all MirrorMaker connectors, the file source, and our test source with three transformations.

use std::fs::File;
use std::io::Write;
use std::path::Path;

use connect_backend::ProducerRecord;

use super::debezium::{self, Table};
use super::kafka::{mirror_config, plugin_dir, wait_for_checkpoint};
use super::{jars, numbers, rows};
use crate::support::java_plugins::{self, SOURCE, TRANSFORMATION, children};
use crate::support::java_worker::{SwitchableWorker, WorkerKind};
use crate::support::node::Setup;
use crate::support::{broker, unique};

/// Minimum number of records transferred under each worker.
const RECORDS_PER_PHASE: usize = 50;

/// The cluster and its connectors' destinations.
struct Migration {
    cluster: SwitchableWorker,
    /// The file source's topic.
    file_topic: String,
    /// The test source's topic after routing.
    routed_topic: String,
    /// MirrorMaker's source cluster alias, used in heartbeats and in the mirrored topic's name.
    alias: String,
    /// The topic that MirrorMaker copies.
    source_topic: String,
    /// The table that Debezium captures.
    table: Table,
    /// Number of lines in the file, which is also the number of records in the topic that MirrorMaker copies.
    lines: usize,
}

impl Migration {
    async fn create_connectors(&self) {
        let worker = &self.cluster.worker;
        let path = worker.directory().join("lines").display().to_string();
        let (file_topic, routed_topic) = (&self.file_topic, &self.routed_topic);
        let file = [
            ("connector.class", "org.apache.kafka.connect.file.FileStreamSourceConnector"),
            ("java.process", "connector"),
            ("file", &path),
            ("topic", file_topic),
        ];
        worker.put_config("file", &file).await;
        let bootstrap = worker.setting("bootstrap.servers");
        Setup::on(&bootstrap).create_topic(&self.source_topic, 1).await;
        for connector in ["Source", "Heartbeat", "Checkpoint"] {
            let class = format!("org.apache.kafka.connect.mirror.Mirror{connector}Connector");
            worker.put_config(connector, &mirror_config(&class, &self.alias, &bootstrap, &self.source_topic)).await;
        }
        let config = self.table.config();
        let config: Vec<_> = config.iter().map(|(name, value)| (*name, value.as_str())).collect();
        worker.put_config("orders", &config).await;
        let counting = [
            ("connector.class", SOURCE),
            ("topic", "somewhere"),
            ("batch", "1"),
            ("transforms", "mark,tell,route"),
            ("transforms.mark.type", TRANSFORMATION),
            ("transforms.mark.suffix", "."),
            ("transforms.tell.type", "org.apache.kafka.connect.transforms.InsertHeader"),
            ("transforms.tell.header", "from"),
            ("transforms.tell.value.literal", "java"),
            ("transforms.route.type", "org.apache.kafka.connect.transforms.RegexRouter"),
            ("transforms.route.regex", ".*"),
            ("transforms.route.replacement", routed_topic),
        ];
        worker.put_config("counting", &counting).await;
    }

    async fn heartbeat_count(&self) -> usize {
        let setup = Setup::on(&self.cluster.worker.setting("bootstrap.servers"));
        let is_own = |key: &[u8]| String::from_utf8_lossy(key).contains(&self.alias);
        setup.records("heartbeats").await.iter().filter(|(key, _)| key.as_deref().is_some_and(is_own)).count()
    }

    /// Returns the number of records that the test source has produced, or 0 if its topic does not exist yet.
    async fn test_source_count(&self) -> usize {
        Setup::on(&self.cluster.worker.setting("bootstrap.servers")).values(&self.routed_topic).await.len()
    }

    /// Returns the name of the topic that MirrorMaker creates.
    fn mirrored_topic(&self) -> String {
        format!("{}.{}", self.alias, self.source_topic)
    }

    /// Checks that every connector makes progress under the current worker.
    async fn check_progress(&mut self) {
        let mut input =
            File::options().create(true).append(true).open(self.cluster.worker.directory().join("lines")).unwrap();
        let text: String = (self.lines..self.lines + RECORDS_PER_PHASE).map(|number| format!("{number}\n")).collect();
        input.write_all(text.as_bytes()).unwrap();
        let record = |line: &str| ProducerRecord::keyed(self.source_topic.clone(), "key", Some(line.to_owned().into()));
        let records: Vec<_> = text.lines().map(record).collect();
        Setup::on(&self.cluster.worker.setting("bootstrap.servers")).write(&records).await;
        self.lines += RECORDS_PER_PHASE;
        let worker = &self.cluster.worker;
        let (heartbeats_before, test_source_count_before) =
            (self.heartbeat_count().await, self.test_source_count().await);
        let has_all_lines = async || numbers(worker, &self.file_topic).await.len() >= self.lines;
        worker.eventually("all lines arrive", has_all_lines).await;
        worker
            .eventually("the test source makes progress", async || {
                self.test_source_count().await > test_source_count_before + RECORDS_PER_PHASE
            })
            .await;
        worker.eventually("new heartbeats arrive", async || self.heartbeat_count().await > heartbeats_before).await;
        let copied = async || numbers(worker, &self.mirrored_topic()).await.len() >= self.lines;
        worker.eventually("MirrorMaker copies all records", copied).await;
        wait_for_checkpoint(worker, &self.alias, &self.source_topic, self.lines as i64).await;
        self.table.insert();
        assert_eq!(self.table.wait_until_copied(worker).await as u64, self.table.rows, "a row was duplicated");
    }

    /// Checks that no record was lost or duplicated.
    async fn check_no_loss_or_duplicates(&self) {
        let worker = &self.cluster.worker;
        for topic in [&self.file_topic, &self.mirrored_topic()] {
            assert_eq!(numbers(worker, topic).await, (0..self.lines).collect::<Vec<_>>(), "{topic}");
        }
        let counted = rows(worker, &self.routed_topic).await;
        for (number, (key, value, headers)) in counted.iter().enumerate() {
            assert_eq!((key.as_str(), value), ("counting", &format!("{number}.")));
            assert!(headers.contains(&("from".to_owned(), "java".to_owned())), "{headers:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn java_cluster_migrates_and_rolls_back_with_its_plugins() {
    let jars = jars().await;
    let (postgres, debezium) = debezium::prerequisites().await;
    let table = Table::new(postgres);
    let kafka_plugins = plugin_dir().await;
    let plugin_paths: [&Path; 3] = [&jars.probe, &kafka_plugins, &debezium];
    let settings = java_plugins::settings(&plugin_paths);
    let settings: Vec<_> = settings.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let cluster = SwitchableWorker::new(broker().await.bootstrap(), &settings);
    let (file_topic, routed_topic) = (unique("lines"), unique("counted"));
    let mut migration = Migration {
        cluster,
        file_topic,
        routed_topic,
        alias: unique("alias"),
        source_topic: unique("copied"),
        table,
        lines: 0,
    };
    for (step, kind) in [WorkerKind::Java, WorkerKind::ConnectNode, WorkerKind::Java].into_iter().enumerate() {
        migration.cluster.start(kind).await;
        if step == 0 {
            migration.create_connectors().await;
        }
        migration.check_progress().await;
        if kind == WorkerKind::ConnectNode {
            assert!(!children(migration.cluster.worker.pid()).is_empty(), "the plugins should run in JVMs");
        }
        migration.cluster.stop(kind).await;
        migration.check_no_loss_or_duplicates().await;
        if kind == WorkerKind::ConnectNode {
            let output = migration.cluster.hand_back().await;
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        }
    }
}
