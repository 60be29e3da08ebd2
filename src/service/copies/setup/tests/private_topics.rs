use connect_api::Props;
use connect_backend::TopicDescription;
use connect_copy::preset::{BLOCK_CONVERTER, reads_blocks, writes_blocks};
use connect_rest_model::CopyOptions;

use super::*;
use crate::service::copies::setup::explain::configs_of;
use crate::service::copies::setup::older_workers::supports_blocks;
use crate::service::copies::setup::options::CopyConfigs;
use crate::service::copies::setup::private_topics::{check_implementation, check_topic};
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

fn replicated(managed: bool) -> CopyConfigs {
    created(&ReplicationRequest { managed, ..request(SHOP, REPORTS) })
}

fn update_on(worker: &WorkerConfig, stored: &CopyConfigs, options: &CopyOptions) -> Result<ReplicationPlan, String> {
    let registry = Registry::built_in();
    let request = request(SHOP, REPORTS);
    let planner = Planner::new(&request, source_of_class(&registry, SHOP, &Props::new())?, &registry, worker)?;

    plan_update(&StoredCopy::named("shop"), &planner.mapper(), stored, options, worker)
}

fn convert(stored: &CopyConfigs) -> Result<ReplicationPlan, String> {
    update_on(&worker(&[]), stored, &copy_request().options())
}

#[test]
fn new_copy_is_managed_and_has_blocks() {
    let CopyConfigs { source, sink } = created(&copy_request());

    assert!(writes_blocks(&source) && reads_blocks(&sink));
    assert_eq!([&source["value.converter"], &source[LINGER]], [BLOCK_CONVERTER, "0"]);
    assert_eq!([&source["exact.values"], &sink["schema.follow"], &sink["key.after.snapshot"]], ["true"; 3]);
}

#[test]
fn replicate_gets_no_part_of_the_preset() {
    for CopyConfigs { source, sink } in [false, true].map(replicated) {
        assert!(!source.contains_key("record.format") && !sink.contains_key("key.after.snapshot"));
        assert!(source.values().chain(sink.values()).all(|value| value != BLOCK_CONVERTER));
    }
}

#[test]
fn converted_copy_equals_a_new_one() {
    let plan = convert(&replicated(true)).unwrap();
    let new = created(&copy_request());

    assert_eq!((&plan.source.config, &plan.sink.config), (&new.source, &new.sink));
    assert!(plan.source.changes.iter().any(|change| change.contains("Other consumers")));
}

#[test]
fn conversion_of_an_unmanaged_copy_omits_what_would_copy_tables_again() {
    let plan = convert(&replicated(false)).unwrap();
    let mut new = created(&copy_request());
    new.source.remove("exact.values");

    assert_eq!((&plan.source.config, &plan.sink.config), (&new.source, &new.sink));
    assert!(plan.notes[0].contains("set shop-source exact.values=true"));

    let repeated = convert(&configs_of(&plan)).unwrap();
    assert!(repeated.source.changes.is_empty() && repeated.sink.changes.is_empty());
}

#[cfg(feature = "iceberg")]
#[test]
fn only_a_new_copy_gets_lowercase_names_in_iceberg() {
    const LOWERCASE_NAMES: &str = "iceberg.tables.lowercase-names";

    let registry = Registry::built_in();
    let worker = worker(&[]);
    let replicate = ReplicationRequest { managed: true, ..request(SHOP, "iceberg:/lake") };
    let copy = ReplicationRequest { private_topics: true, ..request(SHOP, "iceberg:/lake") };

    let source = source_of_class(&registry, SHOP, &Props::new()).unwrap();
    let mapper = Planner::new(&copy, source, &registry, &worker).unwrap().mapper();
    let update = |stored: &CopyConfigs| {
        configs_of(&plan_update(&StoredCopy::named("shop"), &mapper, stored, &copy.options(), &worker).unwrap())
    };

    assert_eq!(update(&created(&copy)).sink[LOWERCASE_NAMES], "true");

    let converted = update(&created(&replicate));
    assert!(reads_blocks(&converted.sink) && !converted.sink.contains_key(LOWERCASE_NAMES));
    assert!(!update(&converted).sink.contains_key(LOWERCASE_NAMES));

    let overridden =
        ReplicationRequest { private_topics: true, ..request(SHOP, &format!("iceberg:/lake?{LOWERCASE_NAMES}=false")) };
    assert_eq!(created(&overridden).sink[LOWERCASE_NAMES], "false");
}

#[test]
fn interrupted_conversion_continues_with_the_source() {
    let stored = CopyConfigs { sink: created(&copy_request()).sink, ..replicated(true) };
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

    let plan = update(CopyOptions { managed: Some(true), ..CopyOptions::default() }).unwrap();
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

        let mut stored = replicated(true);
        stored.source.extend(props([(setting, value)]));
        assert!(names_remedy(convert(&stored).unwrap_err(), setting));
    }

    let mut request = copy_request();
    request.source.settings = props([("record.format", "events")]);
    assert!(names_remedy(plan_request(&request, &[]).unwrap_err(), "record.format"));
}

#[test]
fn connectors_from_jars_are_rejected() {
    let debezium = ReplicationRequest { private_topics: true, ..request("mysql://app@db/shop", FILE) };
    assert!(plan_request(&debezium, &[]).unwrap_err().contains("`connect-node replicate`"));

    let mut sink = created(&copy_request()).sink;
    assert_eq!(check_implementation(&Registry::built_in(), &JdbcTarget, &sink), Ok(()));

    sink.extend(props([("connector.class", "io.debezium.connector.jdbc.JdbcSinkConnector")]));
    assert!(check_implementation(&Registry::built_in(), &JdbcTarget, &sink).is_err());
}

#[test]
fn only_workers_from_0_6_0_support_blocks() {
    assert_eq!(["", "0.5.0", "0.6.0", "0.10.1", "1.0.0"].map(supports_blocks), [false, false, true, true, true]);
}

#[test]
fn managing_a_converted_copy_does_not_copy_its_tables_again() {
    let stored = configs_of(&convert(&replicated(false)).unwrap());
    let options = CopyOptions { managed: Some(true), ..CopyOptions::default() };
    let plan = update_on(&worker(&[]), &stored, &options).unwrap();

    assert!(!plan.source.config.contains_key("exact.values"));
    assert_eq!((&plan.source.config, &plan.sink.config), (&stored.source, &stored.sink));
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

        let mut stored = replicated(true);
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

    let error = update(&replicated(true)).unwrap_err();
    assert!(error.contains("header.converter") && error.contains("replicate"), "{error}");
}
