//! Copies batches from and to Kafka 2.8, which still writes the old message formats.

use std::fs::{self, File};
use std::net::TcpStream;

use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::{AS_BATCHES, Flow, wait_for_path};
use crate::support::broker::broker;
use crate::support::kafka_lib;
use crate::support::node::{Setup, until};
use crate::support::process::{WAIT_TIMEOUT, free_port, holds_within};

/// A broker and its ZooKeeper, which are killed when this is dropped.
struct OldBroker {
    bootstrap: String,
    _processes: Vec<Child>,
    _directory: TempDir,
}

impl OldBroker {
    async fn start() -> OldBroker {
        let fetched = tokio::task::spawn_blocking(|| kafka_lib::fetched("tests/kafka/old.xml", "old-kafka"));
        let class_path = format!("{}/*", fetched.await.unwrap().unwrap().display());
        let directory = tempfile::tempdir().unwrap();
        let [zookeeper_port, port] = [(); 2].map(|()| free_port());

        let zookeeper = format!(
            "dataDir=zookeeper\nclientPort={zookeeper_port}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false"
        );
        let kafka = format!(
            "log.dirs=data\nlisteners=PLAINTEXT://127.0.0.1:{port}\nzookeeper.connect=127.0.0.1:{zookeeper_port}\n\
             offsets.topic.replication.factor=1\nlog.cleaner.enable=false"
        );

        let mut processes = Vec::new();
        for (class, properties, port) in [
            ("org.apache.zookeeper.server.ZooKeeperServerMain", zookeeper, zookeeper_port),
            ("kafka.Kafka", kafka, port),
        ] {
            let [file, log] = ["properties", "log"].map(|suffix| directory.path().join(format!("{port}.{suffix}")));
            fs::write(&file, properties).unwrap();

            let mut java = Command::new("java");
            java.args(["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", &class_path, class]).arg(file);
            java.current_dir(directory.path()).stderr(File::create(&log).unwrap()).kill_on_drop(true);
            processes.push(java.spawn().unwrap());

            let has_started =
                holds_within(WAIT_TIMEOUT, async || TcpStream::connect(("127.0.0.1", port)).is_ok()).await;
            assert!(has_started, "{class} did not start:\n{}", fs::read_to_string(log).unwrap());
        }

        OldBroker { bootstrap: format!("127.0.0.1:{port}"), _processes: processes, _directory: directory }
    }
}

async fn set_format(setup: &Setup, topic: &str, format: &str) {
    const NAME: &str = "message.format.version";
    let admin = setup.backend().admin();
    admin.set_topic_setting(topic, NAME, format).await.unwrap();

    let applies =
        async || admin.describe_topic(topic).await.unwrap().unwrap().setting(NAME).unwrap().starts_with(format);
    until("the topic has the format", applies).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts a broker"]
async fn kafka_2_8_works_as_a_source_and_as_a_target() {
    let old = OldBroker::start().await;
    let new = broker().await.bootstrap();

    let flow = Flow::new(&old.bootstrap, new, 1).await;
    let mut count = 0;
    for format in ["0.9.0", "0.10.2", "2.8"] {
        set_format(&flow.source, &flow.topic, format).await;

        for codec in ["none", "gzip", "snappy", "lz4"] {
            let mut config = ClientConfig::new();
            config.set("bootstrap.servers", &old.bootstrap).set("compression.type", codec).set("linger.ms", "50");
            let producer: BaseProducer = config.create().unwrap();

            for number in count..count + 20 {
                producer.send(BaseRecord::to(&flow.topic).key(&"k".repeat(50)).payload(&number.to_string())).unwrap();
            }
            producer.flush(WAIT_TIMEOUT).unwrap();
            count += 20;
        }
    }

    let worker = flow.start_worker(&[]).await;
    flow.put(&worker, "Source", &[]).await;
    assert_eq!(flow.wait_for_copies(&worker, 0..count).await, Vec::from_iter(0..count));
    wait_for_path(&worker, "Source", AS_BATCHES).await;

    // An old format has no field for the producer ID, so the running task must change its path.
    let flow = Flow::new(new, &old.bootstrap, 1).await;
    flow.write(0..10).await;
    flow.put(
        &worker,
        "Source",
        &[("producer.override.bootstrap.servers", &old.bootstrap), ("sync.topic.configs.enabled", "false")],
    )
    .await;
    flow.wait_for_copies(&worker, 0..10).await;
    wait_for_path(&worker, "Source", AS_BATCHES).await;

    set_format(&flow.target, &flow.remote_topic(), "0.10.2").await;
    flow.write(10..20).await;
    wait_for_path(&worker, "Source", "record by record, because the target rejects the batches").await;

    set_format(&flow.target, &flow.remote_topic(), "2.8").await;
    assert_eq!(flow.wait_for_copies(&worker, 0..20).await, Vec::from_iter(0..20));
}
