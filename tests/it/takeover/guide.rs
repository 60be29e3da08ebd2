//! Tests that the commands in docs/guides/migrate.md work when run in order, as an operator would run them.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use connect_backend::NewTopic;
use tokio::process::Command;

use super::phase;
use super::topics::InternalTopics;
use crate::support::docs::{SHELL_PREAMBLE, path_with_wrappers, shell_blocks};
use crate::support::java_worker::SwitchableWorker;
use crate::support::process::binary;
use crate::support::{broker, kafka_lib, unique};

/// The timeout for the whole guide. The Java worker and Kafka's tools each start twice, and each start can take most of
/// a minute on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(300);
/// Sets up the guide's starting point: a running Java worker with a source and a sink.
const SETUP: &str = r#"
connect-distributed.sh "$WORKER" > java.log 2>&1 &
JAVA_PID=$!
until curl -sf "$REST/connectors" > /dev/null; do kill -0 "$JAVA_PID"; sleep 0.2; done
put() { curl -sf -X PUT "$REST/connectors/$1/config" -H 'Content-Type: application/json' -d "$2" > /dev/null; }
put source '{"connector.class":"org.apache.kafka.connect.file.FileStreamSourceConnector",
    "file":"'"$PWD"'/in","topic":"'"$TOPIC"'"}'
put "$NAME" '{"connector.class":"org.apache.kafka.connect.file.FileStreamSinkConnector",
    "file":"'"$PWD"'/out","topics":"'"$TOPIC"'"}'
arrived() {
    for _ in $(seq 450); do if cmp -s in out; then return; fi; sleep 0.2; done
    echo "timed out waiting for the line copied $1" >&2; exit 1
}
echo one >> in; arrived "by Java"
# Let the consumer group commit offsets, so that the tools have something to show.
sleep 1
"#;

/// Checks to run after the shell block with the given index. Connectors start within a second or two.
const CHECKS: [(usize, &str); 3] = [
    (
        4,
        r#"until curl -sf "$REST/connectors?expand=status" | grep '"state":"RUNNING"' > /dev/null; do sleep 0.2; done"#,
    ),
    (5, "echo two >> in; arrived 'by connect-node'"),
    (6, "echo three >> in; arrived 'by Java again'"),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn migration_guide_works_as_written() {
    let _phase = phase("the guide");
    let blocks = shell_blocks("docs/guides/migrate.md");
    assert!(
        blocks.len() == 8 && blocks[0].starts_with("WORKER="),
        "the guide's shell blocks have changed: {blocks:#?}"
    );
    let mut script = [SHELL_PREAMBLE, SETUP].concat();
    // Skip the first block, which sets the variables that this test passes through the environment.
    for (block_index, block) in blocks.iter().enumerate().skip(1) {
        script.push_str(block);
        let checks = CHECKS.iter().filter(|(index, _)| *index == block_index).map(|(_, check)| format!("{check}\n"));
        script.extend(checks);
    }
    script.push_str("kill -TERM \"$JAVA_PID\"; wait \"$JAVA_PID\" || true\necho finished\n");

    let bootstrap = broker().await.bootstrap();
    let cluster = SwitchableWorker::new(bootstrap, &[]);
    let (worker, directory) = (&cluster.worker, cluster.worker.directory());
    let topic = unique("guide");
    let new_topic = NewTopic { name: topic.clone(), partitions: 1, replication_factor: 1, config: Default::default() };
    InternalTopics::of(worker).backend.admin().create_topic(&new_topic).await.unwrap();
    let lib = kafka_lib::jars().unwrap();
    let java = |class: &str| format!("java -Xmx512m -XX:TieredStopAtLevel=1 -cp '{}/*' {class}", lib.display());
    let programs = [
        ("connect-node", binary()),
        ("connect-distributed.sh", java("org.apache.kafka.connect.cli.ConnectDistributed")),
        ("kafka-consumer-groups.sh", java("org.apache.kafka.tools.consumer.group.ConsumerGroupCommand")),
    ];
    let path = path_with_wrappers(&directory.join("bin"), &programs);
    let mut command = Command::new("bash");
    command.args(["-c", &script]).current_dir(directory).env("PATH", path).env("TOPIC", &topic);
    command.env("WORKER", worker.properties()).env("REST", worker.url()).env("BROKER", bootstrap);
    command.env("NAME", unique("guide-sink")).stdin(Stdio::null()).process_group(0).kill_on_drop(true);
    let output =
        tokio::time::timeout(TIMEOUT, command.output()).await.expect("the guide should finish in time").unwrap();
    let printed = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    println!("{printed}");
    let read = |name: &str| fs::read_to_string(directory.join(name)).unwrap_or_default();
    let logs = || format!("{printed}\n--- connect-node\n{}\n--- Java\n{}", read("connect-node.log"), read("java.log"));
    assert!(output.status.success() && printed.contains("finished"), "{}: {}", output.status, logs());
    assert!(printed.contains("checked: ") && printed.contains("FileStreamSinkConnector"), "{}", logs());
    assert!(read("lag-before.txt").contains(&topic), "lag tools: {}", read("lag-before.txt"));
}
