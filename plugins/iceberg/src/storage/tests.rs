use std::fs;

use bytes::Bytes;
use connect_api::Props;

use super::writer::{PART_BYTES, marker_of};
use super::*;
use crate::settings::{Settings, URI, WAREHOUSE};

type Pairs<'a> = &'a [(&'a str, &'a str)];

/// No test sends a request.
const ENDPOINT: (&str, &str) = ("store.endpoint", "http://127.0.0.1:1");

fn props(pairs: Pairs<'_>) -> Props {
    pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn stores(own: Pairs<'_>) -> Stores {
    let props = props(&[&[("name", "lake"), (URI, ENDPOINT.1)], own].concat());

    Stores::new(&Settings::parse(&props).unwrap())
}

/// Returns a warehouse, its path, and the storage of its table `orders`.
fn local_table() -> (tempfile::TempDir, String, TableStorage) {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().display().to_string();
    let storage = stores(&[(WAREHOUSE, &root)]).table(&format!("file:{root}/orders"), &Props::new(), None).unwrap();

    (directory, root, storage)
}

#[test]
fn catalog_reaches_file_systems_only_inside_the_warehouse() {
    for (warehouse, location, is_allowed) in [
        ("/lake", "file:/lake/orders", true),
        ("file:///lake/", "/lake//orders/", true),
        ("hdfs://node/lake", "hdfs://node/lake/orders", true),
        ("lake", "/lake/orders", false),
        ("/lake", "/lake-2/orders", false),
        ("/lake", "/lake/../orders", false),
        ("/lake", "lake/orders", false),
        ("/lake", "hdfs:///lake/orders", false),
        ("hdfs://node/lake", "hdfs://other/lake/orders", false),
    ] {
        let result = stores(&[(WAREHOUSE, warehouse)]).table(location, &Props::new(), None);

        assert_eq!(result.err().and_then(|error| error.message.find(location)).is_none(), is_allowed, "{location}");
    }
}

#[test]
fn catalog_cannot_redirect_the_login_of_the_worker() {
    let check = |own: Pairs<'_>, location: &str, defaults: Pairs<'_>| {
        stores(own).table(location, &props(defaults), None).err().and_then(|error| error.setting)
    };
    let keys = [("aws.access.key.id", "id"), ("aws.secret.access.key", "secret")];

    assert_eq!(check(&[], "s3://b/t", &[ENDPOINT]), Some("store.endpoint"));
    assert_eq!(check(&[], "s3://b/t", &[ENDPOINT, keys[0], keys[1]]), Some("store.endpoint"));
    assert_eq!(check(&[], "s3://b/t", &[("s3.region", "a.b")]), Some("s3.region"));
    assert_eq!(check(&[ENDPOINT], "gs://b/t", &[]), Some("gcs.credentials.json"));
    assert_eq!(check(&[], "abfss://c@a.invalid/t", &[]), Some("azblob.account.key"));

    assert_eq!(check(&keys, "s3://b/t", &[ENDPOINT]), None);
    assert_eq!(check(&[ENDPOINT], "s3://b/t", &[]), None);
}

#[test]
fn settings_of_the_connector_win_over_the_catalog() {
    let stores = stores(&[("s3.ssea.name", "AES256")]);
    let defaults = props(&[ENDPOINT, ("s3.sse.kms.key.id", "key"), ("aws.sts.role.arn", "role")]);
    let settings = |url| stores.settings_for(&Location::parse(url).unwrap(), &defaults).unwrap();

    assert_eq!(settings("s3a://b"), props(&[("store.url", "s3://b/"), ENDPOINT, ("s3.ssea.name", "AES256")]));
    assert_eq!(settings("gs://b"), props(&[("store.url", "gs://b/")]));
}

#[tokio::test]
async fn table_changes_only_its_own_files() {
    let (_directory, root, storage) = local_table();
    let (own, other) = (format!("file://{root}/orders/data/a"), format!("{root}/orders-2"));
    let write = async |url: &str| storage.io().new_output(url).unwrap().write("new".into()).await;
    fs::write(&other, "old").unwrap();

    write(&own).await.unwrap();
    assert!(Error::from(write(&other).await.unwrap_err()).message.starts_with("the table's file"));
    assert!(storage.io().exists(format!("{root}-2/a")).await.is_err());
    assert_eq!(storage.list(&format!("file://{root}/orders/")).await.unwrap()[0].path, own);

    storage.delete(&[own.clone(), other.clone(), format!("{root}/orders/../orders-2")]).await.unwrap();
    assert!(!storage.io().exists(own).await.unwrap());
    assert_eq!(storage.io().new_input(other).unwrap().read().await.unwrap(), "old");
}

#[tokio::test]
async fn file_is_complete_whatever_its_number_of_parts() {
    let (_directory, root, storage) = local_table();
    let contents = Bytes::from(b"1234567".repeat(PART_BYTES / 6));

    for size in [0, PART_BYTES, contents.len()] {
        let path = format!("{root}/orders/{size}");
        let mut writer = storage.io().new_output(&path).unwrap().writer().await.unwrap();

        for chunk in contents[..size].chunks(3_000_000) {
            writer.write(contents.slice_ref(chunk)).await.unwrap();
        }

        assert_eq!(writer.close().await.unwrap().size, size as u64);
        assert!(fs::read(path).unwrap() == contents[..size]);
    }
}

#[test]
fn upload_marker_has_the_extension_of_a_data_file() {
    let marker = marker_of("data/cn-1-data.parquet").unwrap();

    assert_eq!(marker, "data/cn-1-data.upload.parquet");
    assert_eq!(marker_of("metadata/1-m0.avro"), None);

    assert!(is_marker(&marker) && is_marker("data/cn-1-data.parquet.upload"));
    assert!(!is_marker("data/cn-1-data.parquet"));
}
