use connect_backend::TopicDescription;
use connect_copy::preset::{BLOCK_CONVERTER, reads_blocks, writes_blocks};
use connect_copy::spec::{CopyConfigs, CopySpec, Format};
use connect_rest_model::CopyOptions;

use super::*;
use crate::service::copies::setup::connectors::check_implementation;
use crate::service::copies::setup::explain::configs_of;
use crate::service::copies::setup::private_topics::check_topic;
use crate::service::copies::setup::stored::StoredCopy;
use crate::service::copies::setup::update::plan_update;

const REPORTS: &str = "postgres://app@db/reports";
const LINGER: &str = "producer.override.linger.ms";

fn copy_request() -> ReplicationRequest {
    ReplicationRequest { private_topics: true, ..request(SHOP, REPORTS) }
}

fn created(request: &ReplicationRequest) -> CopyConfigs {
    configs_of(&plan_request(request, &[]).unwrap())
}

fn replicated() -> CopyConfigs {
    created(&request(SHOP, REPORTS))
}

/// Returns a copy as `replicate` of version 0.6 has created it.
fn without_permissions() -> CopyConfigs {
    let mut configs = replicated();

    for name in ["replica.identity.automatic", "provide.table.shapes", "exact.values", "topic.hash.enabled"] {
        configs.source.remove(name).unwrap();
    }
    configs.sink.remove("schema.follow").unwrap();
    configs
}

fn update_on(worker: &WorkerConfig, stored: &CopyConfigs, options: &CopyOptions) -> Result<ReplicationPlan, String> {
    let registry = Registry::built_in();
    let request = request(SHOP, REPORTS);
    let planner = Planner::new(&request, source_for(&registry, SHOP)?, &registry, worker)?;

    plan_update(&StoredCopy::named("shop"), &planner.mapper(), stored, options, worker)
}

fn convert(stored: &CopyConfigs) -> Result<ReplicationPlan, String> {
    update_on(&worker(&[]), stored, &copy_request().options())
}

#[test]
fn new_copies_differ_only_in_their_format() {
    let [blocks, events] = [created(&copy_request()), replicated()];
    let spec = |format| CopySpec { format, may_alter_source: true, may_drop_in_target: true };

    assert_eq!([&blocks, &events].map(CopySpec::of), [Format::Blocks, Format::Events].map(spec));
    assert!(writes_blocks(&blocks.source) && reads_blocks(&blocks.sink));
    assert_eq!([&blocks.source[LINGER], &events.source[LINGER]], ["0", "50"]);

    let is_for_format = |name: &str| {
        name.contains(".override.")
            || name.ends_with(".converter")
            || ["record.format", "snapshot.max.threads"].contains(&name)
    };
    for (mut blocks, mut events) in [(blocks.source, events.source), (blocks.sink, events.sink)] {
        assert!(events.values().all(|value| value != BLOCK_CONVERTER));

        blocks.retain(|name, _| !is_for_format(name));
        events.retain(|name, _| !is_for_format(name));
        assert_eq!(blocks, events);
    }
}

#[test]
fn withheld_permission_outlasts_an_update_until_it_is_granted() {
    let withheld = ReplicationRequest { alter_source: Some(false), drop_in_target: Some(false), ..copy_request() };
    let stored = created(&withheld);
    let update = |options| CopySpec::of(&configs_of(&update_on(&worker(&[]), &stored, &options).unwrap()));

    let spec = CopySpec { format: Format::Blocks, may_alter_source: false, may_drop_in_target: false };
    assert_eq!([CopySpec::of(&stored), update(CopyOptions::default())], [spec; 2]);

    let granted = update(CopyOptions { drop_in_target: Some(true), ..CopyOptions::default() });
    assert_eq!(granted, CopySpec { may_drop_in_target: true, ..spec });
}

#[test]
fn converted_copy_equals_a_new_one() {
    let plan = convert(&replicated()).unwrap();
    let new = created(&copy_request());

    assert_eq!((&plan.source.config, &plan.sink.config), (&new.source, &new.sink));
    assert!(plan.source.changes.iter().any(|change| change.contains("Other consumers")));
}

#[test]
fn update_grants_an_earlier_copy_its_permissions_and_keeps_its_format_values_and_names() {
    let stored = without_permissions();
    let spec = CopySpec { format: Format::Events, may_alter_source: false, may_drop_in_target: false };
    assert_eq!(CopySpec::of(&stored), spec);

    let updated = configs_of(&update_on(&worker(&[]), &stored, &CopyOptions::default()).unwrap());
    assert_eq!(CopySpec::of(&updated), CopySpec { may_alter_source: true, may_drop_in_target: true, ..spec });

    let mut new = replicated();
    new.source.retain(|name, _| name != "exact.values" && name != "topic.hash.enabled");
    assert_eq!(updated, new);

    let repeated = update_on(&worker(&[]), &updated, &CopyOptions::default()).unwrap();
    assert!(repeated.source.changes.is_empty() && repeated.sink.changes.is_empty());
}

#[cfg(feature = "iceberg")]
#[test]
fn only_a_new_copy_gets_lowercase_names_in_iceberg() {
    const LOWERCASE_NAMES: &str = "iceberg.tables.lowercase-names";

    let registry = Registry::built_in();
    let worker = worker(&[]);
    let replicate = request(SHOP, "iceberg:/lake");
    let copy = ReplicationRequest { private_topics: true, ..request(SHOP, "iceberg:/lake") };

    let source = source_for(&registry, SHOP).unwrap();
    let mapper = Planner::new(&copy, source, &registry, &worker).unwrap().mapper();
    let update = |stored: &CopyConfigs| {
        configs_of(&plan_update(&StoredCopy::named("shop"), &mapper, stored, &copy.options(), &worker).unwrap())
    };

    assert_eq!(update(&created(&copy)).sink[LOWERCASE_NAMES], "true");

    let mut earlier = created(&replicate);
    assert_eq!(earlier.sink.remove(LOWERCASE_NAMES).unwrap(), "true");

    let converted = update(&earlier);
    assert!(reads_blocks(&converted.sink) && !converted.sink.contains_key(LOWERCASE_NAMES));
    assert!(!update(&converted).sink.contains_key(LOWERCASE_NAMES));

    let overridden =
        ReplicationRequest { private_topics: true, ..request(SHOP, &format!("iceberg:/lake?{LOWERCASE_NAMES}=false")) };
    assert_eq!(created(&overridden).sink[LOWERCASE_NAMES], "false");
}

#[test]
fn interrupted_conversion_continues_with_the_source() {
    let stored = CopyConfigs { sink: created(&copy_request()).sink, ..replicated() };
    let plan = convert(&stored).unwrap();

    assert!(plan.sink.changes.is_empty() && writes_blocks(&plan.source.config));
}

#[test]
fn conversion_adds_no_override_that_the_worker_forbids() {
    let settings = [("connector.client.config.override.policy", "None")];
    let stored = configs_of(&plan_request(&request(SHOP, REPORTS), &settings).unwrap());
    let plan = update_on(&worker(&settings), &stored, &copy_request().options()).unwrap();

    assert!(plan.source.config.keys().chain(plan.sink.config.keys()).all(|name| !name.contains(".override.")));
}

#[test]
fn other_updates_keep_the_blocks() {
    let stored = created(&copy_request());
    let update = |options| update_on(&worker(&[]), &stored, &options);

    let plan = update(CopyOptions::default()).unwrap();
    assert_eq!((&plan.source.config, &plan.sink.config), (&stored.source, &stored.sink));

    assert!(update(CopyOptions { private_topics: Some(false), ..CopyOptions::default() }).is_err());
}

#[test]
fn transformations_and_converters_are_rejected() {
    let names_remedy = |error: String, setting: &str| error.contains(setting) && error.contains("replicate");

    for (setting, value) in [("transforms", "route"), ("value.converter", "AvroConverter"), ("key.converter", "Other")]
    {
        let mut request = copy_request();
        request.target.settings = props([(setting, value)]);
        assert!(names_remedy(plan_request(&request, &[]).unwrap_err(), setting));

        let mut stored = replicated();
        stored.source.extend(props([(setting, value)]));
        assert!(names_remedy(convert(&stored).unwrap_err(), setting));
    }

    let mut request = copy_request();
    request.source.settings = props([("record.format", "events")]);
    assert!(names_remedy(plan_request(&request, &[]).unwrap_err(), "record.format"));
}

#[test]
fn connectors_from_jars_are_rejected() {
    let mut sink = created(&copy_request()).sink;
    assert_eq!(check_implementation(&Registry::built_in(), &JdbcTarget, &sink), Ok(()));

    sink.extend(props([("connector.class", "io.debezium.connector.jdbc.JdbcSinkConnector")]));
    assert!(check_implementation(&Registry::built_in(), &JdbcTarget, &sink).is_err());
}

#[test]
fn settings_for_partitioned_or_compacted_topics_are_rejected() {
    for (setting, value, is_rejected) in [
        ("topic.creation.default.partitions", "1", false),
        ("topic.creation.default.partitions", "3", true),
        ("topic.creation.large.partitions", "-1", true),
        ("topic.creation.default.cleanup.policy", "delete", false),
        ("topic.creation.default.cleanup.policy", "delete, compact", true),
    ] {
        let mut request = copy_request();
        request.source.settings = props([(setting, value)]);

        let mut stored = replicated();
        stored.source.extend(props([(setting, value)]));

        for result in [plan_request(&request, &[]), convert(&stored)] {
            let names_remedy = result.err().map(|error| error.contains(setting) && error.contains("replicate"));
            assert_eq!(names_remedy, is_rejected.then_some(true), "{setting}={value}");
        }
    }
}

#[test]
fn partitioned_or_compacted_topics_are_rejected() {
    let check = |partitions, policy: &str| {
        let settings = Some([("cleanup.policy".to_owned(), policy.to_owned())].into());

        check_topic(&TopicDescription { name: "shop.a".to_owned(), partitions, settings })
    };

    assert_eq!(check(1, "delete"), Ok(()));
    assert!(check(2, "delete").unwrap_err().contains("shop.a has 2 partitions; use `connect-node replicate`"));
    assert!(check(1, "compact").unwrap_err().contains("shop.a is compacted; use `connect-node replicate`"));
}

#[test]
fn header_converter_of_the_worker_is_overridden_in_a_new_copy_and_prevents_a_conversion() {
    let settings = [("header.converter", "JsonConverter")];
    let update = |stored: &CopyConfigs| update_on(&worker(&settings), stored, &copy_request().options());

    let new = configs_of(&plan_request(&copy_request(), &settings).unwrap());
    assert!([&new.source, &new.sink].iter().all(|it| it["header.converter"].ends_with(".SimpleHeaderConverter")));
    assert!(update(&new).is_ok());

    let error = update(&replicated()).unwrap_err();
    assert!(error.contains("header.converter") && error.contains("replicate"), "{error}");
}
