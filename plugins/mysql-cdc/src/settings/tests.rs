use connect_api::testing::props;
use connect_sql::url::TlsMode;

use super::*;
use crate::table::TableName;

fn with(settings: &[(&str, &str)]) -> Props {
    let mut all = props([("database.hostname", "db1"), ("database.user", "me"), ("topic.prefix", "copy")]);

    all.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
    all
}

pub(crate) fn parsed(settings: &[(&str, &str)]) -> Settings {
    Settings::parse(&with(settings)).unwrap()
}

#[test]
fn tls_settings_override_driver_parameters() {
    let weaker = ("driver.sslMode", "required");
    let server = parsed(&[weaker, (DATABASE_SSL_MODE, "verify_identity"), ("database.ssl.truststore", "/a&b")]).server;

    assert_eq!(server.tls.mode, TlsMode::VerifyFull);
    assert_eq!((server.tls.roots, server.ignored_tls), (Some("/a&b".into()), None));
    assert_eq!(parsed(&[weaker]).server.tls.mode, TlsMode::Required);
}

#[test]
fn errors_name_their_setting_and_tell_whether_debezium_is_needed() {
    for (name, value, needs_debezium) in [
        ("decimal.handling.mode", "double", true),
        ("message.key.columns", "a.b:c", true),
        ("snapshot.mode", "initial_only", true),
        ("database.server.id", "0", false),
        ("database.server.id", "4294967296", false),
        ("database.ssl.mode", "maybe", false),
        ("database.include.list", "a(", false),
        ("provide.positions", "true", false),
        ("record.format", "blocks", false),
        ("column.mask.with.x.chars", "a", false),
    ] {
        let props = with(&[(name, value), ("include.schema.changes", "false")]);
        let invalid: Vec<String> =
            validate(&props).into_iter().filter(|it| !it.errors.is_empty()).map(|it| it.name).collect();

        assert_eq!(invalid, [name]);
        assert_eq!(unsupported_settings(&props), Vec::from_iter(needs_debezium.then_some(name)));
    }
}

#[test]
fn only_a_copy_needs_debezium_for_signed_bigints() {
    let long = (BIGINT_UNSIGNED_MODE, "long");
    let of_copy = with(&[long, (PROVIDE_TABLE_DEFINITIONS, "true")]);

    assert_eq!(parsed(&[long]).records.integers.bigint, Some(BigintMode::Long));
    assert!(Settings::parse(&of_copy).is_err());
    assert_eq!(unsupported_settings(&of_copy), [BIGINT_UNSIGNED_MODE]);
}

#[test]
fn system_tables_and_those_of_a_sink_are_never_captured() {
    let tables = parsed(&[(TABLE_INCLUDE_LIST, ".*"), (DATABASE_EXCLUDE_LIST, "hr")]).tables;

    assert!(tables.includes(&TableName::new("shop", "user")));
    for (database, name) in [("mysql", "user"), ("shop", "__connect_positions"), ("hr", "user")] {
        assert!(!tables.includes(&TableName::new(database, name)), "{database}.{name}");
    }
}

#[test]
fn shadow_tables_are_recognized() {
    let is_shadow = |name| is_shadow_table(&TableName::new("shop", name));

    assert!(["_t_new", "__t_old", "_t_20240131100000_del"].into_iter().all(is_shadow));
    assert!(!["t_new", "_new", "_t_news"].into_iter().any(is_shadow));
}
