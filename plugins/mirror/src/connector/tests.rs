use connect_api::testing::{ConnectorRequests, MemoryOffsets, SourceRunner, props};

use super::*;
use crate::background::{Discovery, Work};
use crate::definition::IDENTITY_POLICY;
use crate::heartbeat::MirrorHeartbeatTask;
use crate::testing::{TestCluster, config};

fn rejected<const N: usize>(kind: Kind, settings: [(&str, &str); N]) -> Vec<String> {
    let mut settings = props(settings);
    settings.insert("source.cluster.alias".into(), "a".into());
    let values = MirrorConnector::new(kind).validate(&settings);
    values.into_iter().filter(|value| !value.errors.is_empty()).map(|value| value.name).collect()
}

async fn start(kind: Kind, config: Props) -> MirrorConnector {
    let mut connector = MirrorConnector::new(kind);
    connector.start(ConnectorRequests::new(&MemoryOffsets::default()).context(), config).await.unwrap();
    connector
}

async fn assignments(connector: &mut MirrorConnector, tasks_max: usize) -> Vec<String> {
    let configs = connector.task_configs(tasks_max).await.unwrap();
    configs.iter().map(|config| format!("{}:{}", config["task.index"], config[source::ASSIGNED_PARTITIONS])).collect()
}

#[test]
fn invalid_settings_are_reported_under_their_full_names() {
    for (kind, name, value) in [
        (Kind::Source, "replication.policy.class", "x.Policy"),
        (Kind::Source, "config.property.filter.class", "x.Filter"),
        (Kind::Source, "replication.policy.separator", &"-".repeat(250)),
        (Kind::Source, "topics.blacklist", "private"),
        (Kind::Source, "topics", "("),
        (Kind::Source, "source.cluster.bootstrap.servers", "no-port:x"),
        (Kind::Checkpoint, "group.filter.class", "x.Filter"),
        (Kind::Checkpoint, "topics.exclude", "("),
        (Kind::Checkpoint, "emit.checkpoints.enabled", "false"),
        (Kind::Heartbeat, "forwarding.admin.class", "x.Admin"),
    ] {
        assert_eq!(rejected(kind, [(name, value)]), [name]);
    }
    let isolation = "source.consumer.isolation.level";
    assert_eq!(rejected(Kind::Source, [("source.cluster.bootstrap.servers", "a:1"), (isolation, "x")]), [isolation]);

    let exactly_once = ("exactly.once.support", "required");
    assert!(rejected(Kind::Source, [exactly_once]).is_empty());
    assert_eq!(rejected(Kind::Source, [exactly_once, (isolation, "read_uncommitted")]), [exactly_once.0]);
}

#[test]
fn blacklist_is_accepted_only_if_it_is_empty_or_has_the_old_defaults() {
    for (name, value, is_accepted) in [
        ("topics.blacklist", r".*[\-\.]internal, .*\.replica, __consumer_offsets", true),
        ("topics.blacklist", ".*[-.]internal, .*\replica, __consumer_offsets", true),
        ("groups.blacklist", "console-consumer-.*, connect-.*, __.*", true),
        ("config.properties.blacklist", " ", true),
        ("topics.blacklist", "__consumer_offsets, salaries", false),
        ("topics.blacklist", "connect-.*", false),
    ] {
        assert_eq!(rejected(Kind::Source, [(name, value)]).is_empty(), is_accepted, "{name}={value}");
    }
}

#[tokio::test(start_paused = true)]
async fn topics_of_the_worker_and_topics_on_a_cycle_are_skipped_and_reported() {
    let (source, target) = (TestCluster::new(), TestCluster::new());
    for topic in ["connect-offsets", "shared", "t"] {
        source.create(topic, 1).await;
        target.create(topic, 1).await;
    }
    // The two clusters number their topics alike, and equal IDs would mean that they are the same.
    target.backend.admin().delete_topic("t").await.unwrap();
    target.create("t", 1).await;

    let settings = [
        ("replication.policy.class", IDENTITY_POLICY),
        (source::WORKER_TOPICS, "connect-configs,connect-offsets"),
        ("cycle.flow", "a->b"),
        ("cycle.flows.b->a.topics", "shared"),
    ];
    let context = ConnectorRequests::new(&MemoryOffsets::default()).context();
    let (mut connector, health) = (MirrorConnector::new(Kind::Source), context.health());
    connector.start(context, config(&source, &target, settings)).await.unwrap();

    assert_eq!(assignments(&mut connector, 1).await, ["0:t-0"]);
    assert!(!connector.task_configs(1).await.unwrap()[0].contains_key(source::WORKER_TOPICS));
    for expected in ["topic shared is skipped", "topic connect-offsets is skipped"] {
        assert!(crate::testing::conditions(&health).iter().any(|message| message.starts_with(expected)));
    }
}

#[tokio::test]
async fn stored_blacklist_fails_the_connector() {
    let config = config(&TestCluster::new(), &TestCluster::new(), [("topics.blacklist", "private")]);
    let context = ConnectorRequests::new(&MemoryOffsets::default()).context();
    let error = MirrorConnector::new(Kind::Source).start(context, config).await.unwrap_err();
    assert!(error.message().contains("rename it to topics.exclude"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn selected_partitions_are_assigned_in_turn() {
    let (source, target) = (TestCluster::new(), TestCluster::new());
    for (topic, partitions) in [("t", 3), ("heartbeats", 1), ("b.t", 1), ("other", 1)] {
        source.create(topic, partitions).await;
    }
    target.create("a.t", 3).await;
    target.create("a.heartbeats", 1).await;
    let mut connector = start(Kind::Source, config(&source, &target, [("topics", "t,b.t")])).await;
    assert_eq!(assignments(&mut connector, 3).await, ["0:heartbeats-0,t-2", "1:t-0", "2:t-1"]);
    assert!(source.backend.admin().list_topics().await.unwrap().contains_key("mm2-offset-syncs.b.internal"));

    let mut disabled = start(Kind::Source, config(&source, &target, [("enabled", "false")])).await;
    assert!(assignments(&mut disabled, 3).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn remote_topic_keeps_as_much_as_its_source_before_a_task_gets_it() {
    for (setting, expected) in [
        (("check.retention.enabled", "false"), "-1"),
        (("config.properties.exclude", "retention.*"), "1000"),
        (("sync.topic.configs.enabled", "false"), "1000"),
    ] {
        let (source, target) = (TestCluster::new(), TestCluster::new());
        source.create("t", 1).await;
        target.create("a.t", 1).await;
        target.backend.admin().set_topic_setting("a.t", "retention.ms", "1000").await.unwrap();

        let offsets = ConnectorRequests::new(&MemoryOffsets::default()).context().offset_storage_reader();
        let settings = Settings::parse(&definition::SOURCE, config(&source, &target, [setting])).unwrap();
        let work = source::TopicDiscovery::new(&settings, offsets).unwrap().discover().await.unwrap();

        let remote = target.backend.admin().describe_topic("a.t").await.unwrap().unwrap();
        assert_eq!((&*work.items[0], remote.setting("retention.ms")), ("t-0", Some(expected)), "{setting:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn topic_is_not_copied_into_itself() {
    let cluster = TestCluster::new();
    cluster.create("t", 1).await;
    let config = config(&cluster, &cluster, [("replication.policy.class", IDENTITY_POLICY)]);
    let offsets = ConnectorRequests::new(&MemoryOffsets::default()).context().offset_storage_reader();
    let settings = Settings::parse(&definition::SOURCE, config).unwrap();
    let work = source::TopicDiscovery::new(&settings, offsets).unwrap().discover().await.unwrap();
    assert!(work.items.is_empty() && work.problems[0].contains("into itself"), "{work:?}");
}

#[tokio::test(start_paused = true)]
async fn remote_topic_is_not_copied_again_within_one_cluster() {
    let cluster = TestCluster::new();
    for topic in ["t", "a.t", "a.u", "a.a.u"] {
        cluster.create(topic, 1).await;
    }
    let mut connector = start(Kind::Source, config(&cluster, &cluster, [])).await;
    assert_eq!(assignments(&mut connector, 1).await, ["0:a.u-0,t-0"]);
}

#[tokio::test(start_paused = true)]
async fn heartbeats_are_written_at_the_interval_even_if_not_enabled() {
    let (source, target) = (TestCluster::new(), TestCluster::new());
    let config = config(&source, &target, [("enabled", "false"), ("emit.heartbeats.interval.seconds", "5")]);
    let mut configs = start(Kind::Heartbeat, config).await.task_configs(4).await.unwrap();
    assert_eq!(configs.len(), 1);
    let topic = target.backend.admin().describe_topic("heartbeats").await.unwrap().unwrap();
    assert_eq!(topic.setting("cleanup.policy"), Some("compact"));
    let offsets = MemoryOffsets::default();
    let mut runner = SourceRunner::start(MirrorHeartbeatTask::default(), configs.remove(0), &offsets).await.unwrap();
    let mut counts = Vec::new();
    for _ in 0..3 {
        counts.push(runner.poll().await.unwrap().len());
        tokio::time::advance(Duration::from_secs(3)).await;
    }
    assert_eq!(counts, [1, 0, 1]);
    assert_eq!(runner.context().health().report().caught_up.unwrap().1, Duration::from_secs(5));
}

#[tokio::test(start_paused = true)]
async fn connectors_report_an_outage_between_two_discoveries() {
    let (source, target) = (TestCluster::new(), TestCluster::new());

    for (kind, cluster) in
        [(Kind::Source, &source), (Kind::Source, &target), (Kind::Checkpoint, &source), (Kind::Heartbeat, &target)]
    {
        let context = ConnectorRequests::new(&MemoryOffsets::default()).context();
        let (mut connector, health) = (MirrorConnector::new(kind), context.health());
        connector.start(context, config(&source, &target, [])).await.unwrap();

        cluster.assert_outage_is_reported(&health).await;
    }
}

#[tokio::test(start_paused = true)]
async fn idle_connector_confirms_that_it_is_caught_up_until_its_next_discovery() {
    struct NoGroups;

    #[async_trait]
    impl Discovery for NoGroups {
        async fn discover(&mut self) -> Result<Work> {
            Ok(Work { is_idle: true, ..Work::default() })
        }
    }

    let context = ConnectorRequests::new(&MemoryOffsets::default()).context();
    let (health, interval) = (context.health(), Duration::from_secs(600));
    let (_job, mut items) = watch_work(NoGroups, Some(interval), context);

    items.changed().await.unwrap();
    assert_eq!(health.report().caught_up.unwrap().1, interval);
}
