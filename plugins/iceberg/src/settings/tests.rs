use connect_api::Type;

use super::*;

/// Parses `a=b|c=d`, in which `@` stands for the catalog's prefix at the start of a name.
fn props(settings: &str) -> Props {
    let pairs = settings.split('|').filter_map(|setting| setting.split_once('='));

    pairs.map(|(name, value)| (name.replace('@', CATALOG_PREFIX), value.to_owned())).collect()
}

#[test]
fn invalid_settings_are_named_without_their_values() {
    for (valid, wrong) in [
        ("", "@warehouse=s3://hunter2"),
        ("", "@warehouse=/a/b /"),
        ("", "@warehouse=/a/../hunter2"),
        ("@warehouse=/a", "@type=hive"),
        ("@warehouse=/a|@type=hadoop", "@uri=https://a"),
        ("@warehouse=/a", "iceberg.tables.default-partition-by=day"),
        ("@warehouse=/a", "iceberg.tables.auto-create-props.format-version=3"),
        ("@warehouse=/a", "iceberg.tables.auto-create-props.write.data.path=/b"),
        ("@warehouse=/a", "table.name.format=a.b.${source.table}"),
        ("@warehouse=/a", "table.name.format=${table}"),
        ("@warehouse=/a", "iceberg.tables.auto-create-props.write.parquet.compression-codec=zip"),
        ("@warehouse=/a", "iceberg.tables.auto-create-props.history.expire.max-snapshot-age-ms=1d"),
        ("@uri=https://a", "@s3.endpoint=https://id:hunter2@b"),
        ("", "@uri=https://id:hunter2@a"),
        ("@uri=https://a", "@token=hunter2\nb"),
        ("@uri=https://a", "@header.Host=hunter2"),
        ("@uri=https://a|@credential=a:b", "@token=hunter2"),
        ("@uri=https://a|@rest.sigv4-enabled=true", "@credential=hunter2"),
        ("@uri=https://a|aws.secret.access.key=a", "@s3.secret-access-key=hunter2"),
        ("@uri=https://a", "s3.sse.key=hunter2"),
    ] {
        let mut values = Settings::validate(&props(&format!("{valid}|{wrong}")));
        values.retain(|value| !value.errors.is_empty());

        assert!(values.iter().map(|value| &value.name).eq(props(wrong).keys()), "{wrong}: {values:?}");
        assert!(!values[0].errors[0].contains("hunter2"), "{values:?}");
    }
}

#[test]
fn apache_store_settings_are_translated_and_stay_passwords() {
    let settings = Settings::parse(&props("@uri=https://a|@client.region=r|s3.acl.canned=private")).unwrap();
    assert_eq!(settings.store, props("s3.region=r|s3.acl.canned=private"));

    assert_eq!(definition().key("iceberg.catalog.s3.secret-access-key").unwrap().setting_type, Type::Password);
}

#[test]
fn valid_table_properties_are_passed_on() {
    let given = "@warehouse=/a|#format-version=2|#write.parquet.compression-codec=snappy|#owner= ann";
    let settings = Settings::parse(&props(&given.replace('#', TABLE_PROPERTY_PREFIX))).unwrap();

    assert_eq!(Props::from_iter(settings.table_properties), props("owner=ann|write.parquet.compression-codec=snappy"));
}

#[test]
fn only_a_local_warehouse_allows_local_files() {
    for (warehouse, root) in [("lake", None), ("s3://a/b", None), ("file://a/b", None), ("file:///a/", Some("/a"))] {
        let settings = Settings::parse(&props(&format!("@uri=https://a|@warehouse={warehouse}"))).unwrap();

        assert_eq!(settings.local_root(), root.map(PathBuf::from));
    }
}
