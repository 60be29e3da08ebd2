use connect_api::Type;

use super::mock::{Mock, Response};
use super::props;
use super::servers::SECRET;
use crate::store::StoreFamily::{self, AivenS3, ConfluentAzure, ConfluentGcs, ConfluentHdfs, ConfluentS3, Native};
use crate::store::{SettingError, StoreSettings};

/// Parses `a=b|c=d`, in which `~` stands for a secret.
fn parse(family: StoreFamily, settings: &str) -> Result<StoreSettings, SettingError> {
    let settings = settings.replace('~', SECRET);
    StoreSettings::parse(
        family,
        &props(&settings.split('|').filter_map(|pair| pair.split_once('=')).collect::<Vec<_>>()),
    )
}

#[test]
fn every_family_finds_its_store() {
    for (family, settings, url) in [
        (Native, "store.url=/data//a b/", "file:///data/a b/f"),
        (Native, "store.url=file://localhost/data", "file:///data/f"),
        (Native, "store.url=S3://bucket/a%20b/", "s3://bucket/a%20b/f"),
        (Native, "store.url=gs://bucket", "gs://bucket/f"),
        (Native, "store.url=abfss://c@a.dfs.core.windows.net/p", "abfss://c@a.dfs.core.windows.net/p/f"),
        (Native, "store.url=hdfs://node:9000/p", "hdfs://node:9000/p/f"),
        (ConfluentS3, "s3.bucket.name=bucket|store.url=http://s3.invalid", "s3://bucket/f"),
        (AivenS3, "aws_s3_bucket=bucket", "s3://bucket/f"),
        (ConfluentGcs, "gcs.bucket.name=bucket", "gs://bucket/f"),
        (ConfluentAzure, "azblob.account.name=a|azblob.account.key=~", "az://default/f"),
        (ConfluentHdfs, "hdfs.url=file:/data", "file:///data/f"),
    ] {
        let settings = parse(family, settings).unwrap();
        assert_eq!(settings.open_with(props(&[])).url("f"), url);
        assert_eq!(settings.is_file_system(), url.starts_with("file") || url.starts_with("hdfs"));
    }
}

#[test]
fn credentials_in_urls_are_rejected_and_not_repeated() {
    let urls = "s3://id:~@bucket s3://id:a/~@bucket gs://~@bucket az://container/p?sig=~ az://a:~@host hdfs://a:~@host \
        abfss://c@a.dfs.core.windows.net?sig=~ https://a.blob.core.windows.net/c?sig=~ file://a:~@host/p";
    let endpoints = ["https://a:~@host", "https://host/?sig=~"].map(|url| format!("s3://bucket|store.endpoint={url}"));
    for url in urls.split(' ').chain(endpoints.iter().map(String::as_str)) {
        let error = parse(Native, &format!("store.url={url}")).err().expect(url);
        assert!(error.setting.starts_with("store.") && !format!("{error:?}").contains(SECRET), "{error}");
    }
}

#[test]
fn invalid_settings_are_reported_by_name() {
    for (settings, name) in [
        ("data", "store.url"),
        ("/data/../etc", "store.url"),
        ("/data|s3.region=us-east-1", "s3.region"),
        ("s3://b|aws.access.key.id=a", "aws.secret.access.key"),
        ("s3://b|s3.sse.customer.key=~", "s3.sse.customer.key"),
        ("s3://b|s3.ssl.truststore=a", "s3.ssl.truststore"),
        ("gs://b|gcs.credentials.json=~", "gcs.credentials.json"),
        ("az://c", "azblob.account.name"),
        ("az://c@a|azblob.account.name=b", "azblob.account.name"),
        ("az://c@a|azblob.account.key=~|azblob.sas.token=sig=~", "azblob.sas.token"),
        ("az://c@a|azblob.connection.string=~", "azblob.connection.string"),
        ("hdfs://node|connect.hdfs.keytab=/k", "connect.hdfs.principal"),
    ] {
        let error = parse(Native, &format!("store.url={settings}")).err().expect(settings);
        assert!(error.setting == name && !error.reason.contains(SECRET), "{settings}: {error}");
    }
}

#[test]
fn secrets_are_passwords() {
    let secrets = "aws.access.key.id aws.secret.access.key aws_secret_access_key aws.session.token s3.sse.customer.key \
        aws.sts.role.external.id gcs.credentials.json azblob.account.key azblob.sas.token azblob.connection.string \
        store.proxy.password s3.proxy.password gcs.proxy.password azblob.proxy.password";
    for name in secrets.split(' ') {
        let families = [Native, ConfluentS3, ConfluentGcs, ConfluentAzure, ConfluentHdfs, AivenS3];
        let types: Vec<_> = families.iter().filter_map(|family| family.type_of(name)).collect();
        assert!(!types.is_empty() && types.iter().all(|found| *found == Type::Password), "{name}");
    }
}

#[tokio::test]
async fn s3_options_reach_the_requests_that_create_objects() {
    let (mock, _) = super::bucket::start();
    let options = [("s3.acl.canned", "private"), ("s3.sse.kms.key.id", "key"), ("s3.storage.class", "STANDARD_IA")];
    let upload = mock.store("s3", &options).start_upload("file", "staging").await.unwrap();
    upload.write_part(0, "x".into()).await.unwrap();
    let names = ["x-amz-acl", "x-amz-server-side-encryption-aws-kms-key-id", "x-amz-storage-class"];
    let requests = mock.requests();
    let headers: Vec<_> = requests.iter().map(|request| names.map(|name| request.header(name))).collect();
    assert_eq!(headers, [["private", "key", "STANDARD_IA"], ["private", "key", ""], ["", "", ""]]);
}

#[tokio::test]
async fn directory_markers_are_not_listed() {
    let object = |(key, size)| {
        format!(
            "<Contents><Key>root/{key}</Key><Size>{size}</Size><LastModified>2030-01-01T00:00:00Z</LastModified></Contents>"
        )
    };
    let objects = [("", 0), ("a/", 0), ("a/empty", 0), ("a/file", 1)].map(object).concat();
    let mock = Mock::replying([Response::new(200, format!("<ListBucketResult>{objects}</ListBucketResult>"))]);
    let files = mock.store("s3", &[]).list("", None).await.unwrap();
    assert_eq!(files.iter().map(|file| &*file.path).collect::<Vec<_>>(), ["a/empty", "a/file"]);
}
