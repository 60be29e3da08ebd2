//! Checks which failures the callers are told to retry, and what the messages say.

use std::net::TcpListener;

use super::mock::{CLOUDS, Mock, Response};
use super::servers::SECRET;
use crate::store::StoreErrorKind::{NotFound, Permanent, Transient, UploadLost};
use crate::store::{Fault, Progress, StagedFile, Store, StoreError};

async fn write_error(store: &dyn Store) -> StoreError {
    store.put("file", "x".into()).await.unwrap_err()
}

fn staged() -> StagedFile {
    StagedFile {
        path: "file".into(),
        staging: "staging".into(),
        size: 0,
        receipt: vec!["1".into(), "0".repeat(32)],
        exclusive: false,
    }
}

#[tokio::test]
async fn throttling_and_outages_are_transient() {
    let failures = [(503, "SlowDown"), (429, ""), (503, "ServerBusy"), (500, ""), (400, "RequestTimeout")];
    for scheme in CLOUDS {
        let errors = failures.map(|(status, code)| Response::error(status, code, ""));
        let mock = Mock::replying([&errors[..], &[Response::ok()]].concat());
        let store = mock.store(scheme, &[]);
        for (status, _) in failures {
            let error = write_error(&*store).await;
            assert!(error.kind == Transient && error.message.contains(&format!("status {status}")), "{error}");
        }
        store.put("file", "x".into()).await.unwrap();
        assert_eq!(mock.requests().len(), failures.len() + 1, "only the caller should retry");
    }
}

#[tokio::test]
async fn a_missing_bucket_and_a_denied_write_name_the_remedy() {
    for (scheme, code, creation, permission) in [
        ("s3", "NoSuchBucket", "create the bucket", "grant s3:PutObject"),
        ("gs", "NoSuchBucket", "create the bucket", "grant storage.objects.create"),
        ("az", "ContainerNotFound", "create the container", "grant the role Storage Blob Data Contributor"),
    ] {
        let missing = Response::error(404, code, "");
        let mock = Mock::replying([missing.clone(), missing.clone(), missing, Response::error(403, "Denied", "")]);
        let store = mock.store(scheme, &[]);
        for (error, remedy) in [
            (write_error(&*store).await, creation),
            (store.get("file", None).await.unwrap_err(), creation),
            (store.list("file", None).await.unwrap_err(), creation),
            (write_error(&*store).await, permission),
        ] {
            assert!(error.kind == Permanent && error.message.contains(remedy), "{error}");
            assert!(error.message.contains(&format!("{scheme}://archive/root/file")), "{error}");
        }
    }
}

#[tokio::test]
async fn a_wrong_region_is_reported_with_the_right_one() {
    let mock = Mock::replying([Response::new(301, "").header("x-amz-bucket-region", "eu-north-1")]);
    let error = write_error(&*mock.store("s3", &[])).await;
    assert!(error.kind == Permanent && error.message.contains("to eu-north-1"), "{error}");
}

#[tokio::test]
async fn an_error_after_status_200_fails_the_publication() {
    let mock = Mock::replying([Response::error(200, "InternalError", "")]);
    assert_eq!(mock.store("s3", &[]).publish(&staged()).await.unwrap_err().kind, Transient);
}

#[tokio::test]
async fn without_metadata_a_published_file_is_recognized_by_its_etag() {
    let gone = Response::error(404, "NoSuchUpload", "");
    // The MD5 hash of 16 zero bytes.
    let own = Response::ok().header("etag", "\"4ae71336e44bf9bf79d2752e234818a5-1\"");
    let store = Mock::replying([gone.clone(), own, gone, Response::ok()]).store("s3", &[]);
    store.publish(&staged()).await.unwrap();
    assert_eq!(store.publish(&staged()).await.unwrap_err().kind, NotFound);
}

#[tokio::test]
async fn a_throttled_bulk_delete_is_not_split_into_more_requests() {
    let mock = Mock::replying([Response::error(503, "SlowDown", ""), Response::new(500, ""), Response::ok()]);
    let (store, paths) = (mock.store("s3", &[]), ["a", "b"].map(str::to_owned));
    assert_eq!(store.delete(&paths).await.unwrap_err().kind, Transient);
    store.delete(&paths).await.unwrap();
    let methods: Vec<_> = mock.requests().into_iter().map(|request| request.method).collect();
    assert_eq!(methods, ["POST", "POST", "DELETE", "DELETE"]);
}

#[tokio::test]
async fn errors_contain_no_secrets() {
    let sas = format!("sv=2024-11-04&sig={SECRET}");
    let with_sas = [("azblob.account.key", ""), ("azblob.sas.token", &*sas)];
    let connection = format!("AccountKey={SECRET}");
    let with_connection = [("azblob.account.key", ""), ("azblob.connection.string", &*connection)];
    let broken = TcpListener::bind("127.0.0.1:0").unwrap();
    let broken_url = format!("http://{}", broken.local_addr().unwrap());
    std::thread::spawn(move || broken.incoming().for_each(drop));

    let mock = Mock::replying([Response::error(403, "AuthenticationFailed", &format!("{SECRET} is wrong"))]);
    for (scheme, changes) in [("s3", &[][..]), ("az", &[]), ("az", &with_sas), ("az", &with_connection)] {
        let error = write_error(&*mock.store(scheme, changes)).await;
        assert!(error.kind == Permanent && error.message.contains("[hidden] is wrong; check"), "{error}");
        let error = write_error(&*mock.store(scheme, &[changes, &[("store.endpoint", &broken_url)]].concat())).await;
        assert!(error.kind == Transient && !format!("{error:?}").contains(SECRET), "{error}");
    }
}

#[tokio::test]
async fn a_proxy_gets_its_password_and_errors_do_not() {
    let (mock, proxy) = (Mock::replying([Response::ok()]), Mock::replying([Response::new(407, "")]));
    let settings = [("store.proxy.url", &*proxy.url), ("store.proxy.user", "ann"), ("store.proxy.password", "p@ss/%")];
    let error = write_error(&*mock.store("s3", &settings)).await;
    assert!(error.message.contains("password of the proxy") && !error.message.contains("ss/"), "{error}");
    let expected = format!("Basic {}", openssl::base64::encode_block(b"ann:p@ss/%"));
    assert_eq!(proxy.last_request().header("proxy-authorization"), expected);
    assert!(mock.requests().is_empty());
}

#[tokio::test]
async fn a_file_that_is_not_a_google_key_is_not_quoted() {
    let (mock, file) = (Mock::replying([Response::ok()]), tempfile::NamedTempFile::new().unwrap());
    let settings = [("gcs.credentials.json", ""), ("gcs.credentials.path", file.path().to_str().unwrap())];
    for contents in [r#"{"type": "~"}"#, r#"{"type": "service_account", "disable_oauth": "~"}"#] {
        std::fs::write(&file, contents.replace('~', SECRET)).unwrap();
        let error = write_error(&*mock.store("gs", &settings)).await;
        assert!(error.kind == Permanent && error.message.contains("gcs.credentials.path"), "{error}");
        assert!(!error.message.contains(SECRET), "{error}");
    }
}

#[tokio::test]
async fn a_large_upload_reports_progress_and_arrives_unchanged() {
    let (mock, progress) = (Mock::replying([Response::ok()]), Progress::default());
    let contents: Vec<u8> = (0..300_000u32).map(|number| (number % 251) as u8).collect();

    progress.observe(mock.store("s3", &[]).put("file", contents.clone().into())).await.unwrap();

    assert!(progress.take());
    assert!(mock.last_request().body == contents);
}

#[tokio::test]
async fn a_service_that_rejects_preconditions_gets_none() {
    let mock = Mock::start(|request| match request.header("if-none-match") {
        "" => Response::ok(),
        _ => Response::error(501, "NotImplemented", ""),
    });
    let store = mock.store("s3", &[]);

    for path in ["a", "b"] {
        store.create(path, "x".into()).await.unwrap();
    }

    let conditions: Vec<_> = mock.requests().iter().map(|request| request.header("if-none-match").to_owned()).collect();
    assert_eq!(conditions, ["*", "", ""]);
}

#[tokio::test]
async fn a_bucket_with_object_lock_gets_signed_digests() {
    let mock = Mock::start(|request| match request.header("content-md5") {
        "" => Response::error(400, "InvalidRequest", "Content-MD5 OR x-amz-checksum- HTTP header is required"),
        _ => Response::ok(),
    });
    let store = mock.store("s3", &[]);

    for path in ["a", "b"] {
        store.put(path, "x".into()).await.unwrap();
    }

    assert_eq!((mock.requests().len(), mock.last_request().header("content-md5")), (3, "ndTkYSaMgDT1yFZOFVxnpg=="));

    let requests = mock.requests();
    assert!(requests[1..].iter().all(|request| request.header("authorization").contains("content-md5;")));
    assert_eq!(requests[2].header("x-amz-content-sha256"), requests[0].header("x-amz-content-sha256"));
}

#[tokio::test]
async fn an_upload_is_lost_only_if_it_does_not_survive_a_conflict() {
    let conflict = Response::error(409, "ConditionalRequestConflict", "");
    let gone = Response::error(404, "NoSuchUpload", "");
    let completed = Response::new(200, "<CompleteMultipartUploadResult><ETag>1</ETag></CompleteMultipartUploadResult>");

    for (second, expected) in
        [(completed, None), (gone.clone(), Some(UploadLost)), (conflict.clone(), Some(UploadLost))]
    {
        let mock = Mock::replying([conflict.clone(), second, gone.clone()]);
        let result = mock.store("s3", &[]).publish(&staged()).await;

        assert_eq!(result.err().map(|error| error.kind), expected);
    }
}

#[tokio::test]
async fn an_upload_can_have_no_metadata() {
    let (mock, _) = super::bucket::start();
    let store = mock.store("s3", &[]);

    store.start_upload("a", "marker-a").await.unwrap();
    store.start_upload_without_metadata("b", "marker-b").await.unwrap();

    let starts = mock.requests().into_iter().filter(|request| request.method == "POST");
    let has_metadata: Vec<_> = starts.map(|it| it.headers.contains_key("x-amz-meta-connect-upload")).collect();
    assert_eq!(has_metadata, [true, false]);
}

#[tokio::test]
async fn a_customer_key_is_signed_when_an_upload_is_completed() {
    let mock = Mock::replying([Response::new(
        200,
        "<CompleteMultipartUploadResult><ETag>1</ETag></CompleteMultipartUploadResult>",
    )]);
    let key = openssl::base64::encode_block(&[7; 32]);

    mock.store("s3", &[("s3.sse.customer.key", &key)]).publish(&staged()).await.unwrap();

    let request = mock.last_request();
    assert_eq!(request.header("x-amz-server-side-encryption-customer-key"), key);
    assert!(request.header("authorization").contains("x-amz-server-side-encryption-customer-key-md5"));
}

#[tokio::test]
async fn an_archived_object_is_a_fault_of_that_file() {
    for (scheme, response) in
        [("s3", Response::error(403, "InvalidObjectState", "")), ("az", Response::error(409, "BlobArchived", ""))]
    {
        let error = Mock::replying([response]).store(scheme, &[]).get("file", None).await.unwrap_err();
        assert!(error.fault == Fault::File && error.message.contains("restore the object"), "{error}");
    }
}

#[tokio::test]
async fn gcs_is_asked_for_the_stored_bytes() {
    let mock = Mock::replying([Response::ok()]);
    let store = mock.store("gs", &[]);

    store.get("file", None).await.unwrap();
    store.stat("file").await.unwrap();

    assert!(mock.requests().iter().all(|request| request.header("accept-encoding") == "gzip"));
}

#[tokio::test]
async fn unusual_names_do_not_fail_a_listing() {
    let object = |key| {
        format!(
            "<Contents><Key>root/{key}</Key><Size>1</Size><LastModified>2030-01-01T00:00:00Z</LastModified></Contents>"
        )
    };
    let objects = ["/a&amp;b//c", "d/../e", "f&#x1;", "g//", "h&#34;"].map(object).concat();
    let mock =
        Mock::replying([Response::new(200, format!("<ListBucketResult>{objects}</ListBucketResult>")), Response::ok()]);
    let store = mock.store("s3", &[]);

    let paths: Vec<_> = store.list("", None).await.unwrap().into_iter().map(|file| file.path).collect();
    assert_eq!(paths, ["/a&b//c", "d/../e", "f\u{1}", "h\""]);

    store.get(&paths[0], None).await.unwrap();
    assert_eq!(mock.last_request().url.path(), "/archive/root//a%26b//c");
    for path in &paths[1..3] {
        assert_eq!(store.get(path, None).await.unwrap_err().fault, Fault::File);
    }
}
