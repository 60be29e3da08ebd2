use connect_api::testing::props;

use super::*;

const MIRROR: &str = "org.apache.kafka.connect.mirror.MirrorSourceConnector";

/// Returns a worker with an access file and the team `a`, with further settings.
pub fn worker(settings: &[(&str, &str)]) -> WorkerConfig {
    let mut all = props([
        ("bootstrap.servers", "b:1"),
        ("key.converter", "a.B"),
        ("value.converter", "a.B"),
        ("config.providers", "env"),
        ("config.providers.env.class", "org.apache.kafka.common.config.provider.EnvVarConfigProvider"),
        ("access.file", "access.properties"),
        ("access.team.a.connectors", "a-*"),
        ("access.team.a.topics", "a.*"),
        ("access.team.a.readonly.topics", "public.*"),
        ("access.team.a.groups", "a.*"),
        ("access.team.a.references", "env:A_*"),
        ("access.team.a.tasks.max", "4"),
    ]);
    all.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));

    WorkerConfig::from_props(all).unwrap()
}

async fn is_allowed(config: &WorkerConfig, name: &str, setting: &str, value: &str) -> bool {
    let settings = props([("name", name), (setting, value)]);

    !matches!(resolve_part(config, name, settings, |_| true).await, Err(ResolveError::Forbidden(_)))
}

#[tokio::test]
async fn group_member_of_a_team_needs_listed_topics() {
    let config = worker(&[]);

    for (setting, is_forbidden) in [("topics", false), ("topics.regex", true)] {
        let settings = props([("name", "a-1"), ("consumer.group.member", "true"), (setting, "a.orders")]);
        let resolved = resolve_part(&config, "a-1", settings, |_| true).await;

        assert_eq!(matches!(resolved, Err(ResolveError::Forbidden(_))), is_forbidden, "{setting}");
    }
}

#[test]
fn a_team_is_limited_to_its_topics_and_internal_topics_are_protected() {
    let config = worker(&[("access.team.b.connectors", "b-*"), ("access.team.b.topics", "*,connect-status")]);
    let allows = |name, topic, usage| TopicLimits::of(&config, name).into_filter(usage).allows(topic);

    assert!(allows("a-1", "a.orders", TopicUse::Write) && !allows("a-1", "b.orders", TopicUse::Read));
    assert!(allows("a-1", "public.rates", TopicUse::Read) && !allows("a-1", "public.rates", TopicUse::Write));
    assert!(allows("other", "a.orders", TopicUse::Write));

    for topic in internal_topics(&config) {
        assert!(!allows("other", topic, TopicUse::Read) && !allows("other", topic, TopicUse::Write), "{topic}");
        assert_eq!(allows("b-1", topic, TopicUse::Read), topic == "connect-status");
    }

    let without_roles = worker(&[("access.file", "")]);
    assert!(TopicLimits::of(&without_roles, "other").allows("connect-configs", TopicUse::Write));
}

#[tokio::test]
async fn inherited_login_does_not_reach_the_internal_topics() {
    let jaas = |user| {
        format!(r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="{user}" password="p";"#)
    };
    let (own, other) = (jaas("worker"), jaas("sink"));
    let login = [
        ("access.file", ""),
        ("security.protocol", "SASL_SSL"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.jaas.config", &own),
    ];
    let lending = worker(&login);

    assert!(is_allowed(&lending, "s", "topics", "orders").await);
    assert!(!is_allowed(&lending, "s", "topics", "orders,connect-configs").await);
    for usage in [TopicUse::Read, TopicUse::Write] {
        assert!(!TopicLimits::of(&lending, "s").into_filter(usage).allows("connect-configs"));
    }

    // The brokers decide about a login that is meant for the connector.
    let explicit = worker(&[&login[..], &[("consumer.sasl.jaas.config", own.as_str())]].concat());
    assert!(is_allowed(&explicit, "s", "topics", "connect-configs").await);

    let backup = props([("name", "s"), ("topics", "connect-configs"), ("consumer.override.sasl.jaas.config", &other)]);
    assert!(resolve_part(&lending, "s", backup, |_| true).await.is_ok());
}

#[tokio::test]
async fn stored_settings_must_fit_the_binding() {
    let config = worker(&[("access.team.a.kafka.security.protocol", "SSL")]);

    for (setting, allowed, forbidden) in [
        ("topics", "a.1, public.1", "a.1, b.1"),
        ("errors.deadletterqueue.topic.name", "a.dlq", "public.dlq"),
        ("offsets.storage.topic", "connect-offsets", "connect-configs"),
        ("consumer.override.group.id", "a.shared", "connect-b-1"),
        ("consumer.override.group.id", "connect-a-1", ""),
        ("password", "${env:A_KEY} ${topic}", "${env:A_KEY}${env:B_KEY}"),
        ("tasks.max", "4", "5"),
        ("tasks.max", "1", "${env:A_TASKS}"),
        ("tasks.max.enforce", "true", "FALSE"),
        ("name", "a-1", "other"),
    ] {
        assert!(is_allowed(&config, "a-1", setting, allowed).await, "{setting}={allowed}");
        assert!(!is_allowed(&config, "a-1", setting, forbidden).await, "{setting}={forbidden}");
    }

    for setting in ["producer.override.bootstrap.servers", "admin.override.security.protocol"] {
        assert!(!is_allowed(&config, "a-1", setting, "x").await && is_allowed(&config, "other", setting, "x").await);
    }
}

#[tokio::test]
async fn an_internal_topic_can_only_be_listed_for_reading_outside_a_team() {
    let config = worker(&[]);

    assert!(is_allowed(&config, "other", "topics", "connect-configs").await);
    assert!(!is_allowed(&config, "a-1", "topics", "connect-configs").await);
    assert!(!is_allowed(&config, "other", "errors.deadletterqueue.topic.name", "connect-offsets").await);
    assert!(!is_allowed(&config, "other", "errors.deadletterqueue.topic.name", "\u{1}connect-configs").await);
    assert!(!lists_topics_literally(&config, &props([("topics", "t,${env:TOPIC}")])));
}

#[test]
fn mirror_maker_needs_the_consent_of_an_administrator() {
    for (enable, is_allowed) in [("false", false), ("true", true)] {
        let config = worker(&[("access.team.a.mirror.enable", enable)]);
        let purpose = Purpose { class: MIRROR, is_sink: false, has_trusted_topics: true };

        assert_eq!(check_settings(&config, config.teams.of("a-1"), &Props::new(), purpose).is_ok(), is_allowed);
    }
}
