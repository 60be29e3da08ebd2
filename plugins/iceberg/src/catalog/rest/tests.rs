mod mock;

use iceberg::spec::{NestedField, PrimitiveType};

use self::mock::{DISCONNECT, ETAG, Mock};
use super::*;
use crate::settings::{CREDENTIAL, LOWERCASE_NAMES, TOKEN, URI, WAREHOUSE};

const CONFIG: &str = "GET /v1/config";
const ISSUE_TOKEN: &str = "POST /v1/oauth/tokens";
const LIST: &str = "GET /v1/namespaces";
const CREATE: &str = "POST /v1/namespaces/shop/tables";
const LOAD: &str = "GET /v1/namespaces/shop/tables/orders";
const COMMIT: &str = "POST /v1/namespaces/shop/tables/orders";
const PURGE: &str = "DELETE /v1/namespaces/shop/tables/orders?purgeRequested=true";
const DROP: &str = "DELETE /v1/namespaces/shop/tables/orders?purgeRequested=false";
const RENAME_TABLE: &str = "POST /v1/tables/rename";
const LIST_FILES: &str = "GET /lake?list-type=2&prefix=shop%2Forders%2Fmetadata%2F";
const LOCATION: &str = "s3://lake/shop/orders";
const OWN_KEYS: [(&str, &str); 2] = [("s3.access-key-id", "OWN"), ("s3.secret-access-key", "own-secret")];

/// The names of the settings lack `iceberg.catalog.`.
fn open(mock: &Mock, settings: &[(&str, &str)]) -> RestCatalog {
    let defaults = [("uri", &*mock.url), ("s3.endpoint", &*mock.url), ("client.region", "eu-west-1")];
    let props = defaults.iter().chain(settings).map(|&(name, value)| (format!("iceberg.catalog.{name}"), value.into()));

    RestCatalog::new(&Settings::parse(&props.collect()).unwrap()).unwrap()
}

async fn start(settings: &[(&str, &str)]) -> (Mock, RestCatalog) {
    let mock = Mock::start().await;
    mock.on(CONFIG, 200, json!({"defaults": {}, "overrides": null}));

    let catalog = open(&mock, settings);
    (mock, catalog)
}

fn name(namespace: &str, table: &str) -> TargetName {
    TargetName { schema: Some(namespace.into()), name: table.into() }
}

fn orders() -> TargetName {
    name("shop", "orders")
}

fn error(error_type: &str, message: &str) -> Value {
    json!({"error": {"type": error_type, "message": message}})
}

fn keys(id: &str) -> Value {
    json!({"s3.access-key-id": id, "s3.secret-access-key": "secret"})
}

fn table_body(key_id: &str) -> Value {
    json!({
        "metadata-location": format!("{LOCATION}/metadata/1.metadata.json"),
        "metadata": {
            "format-version": 2, "table-uuid": Uuid::from_u128(1), "location": LOCATION, "last-sequence-number": 0,
            "last-updated-ms": 1, "last-column-id": 0, "last-partition-id": 999,
            "current-schema-id": 0, "schemas": [{"type": "struct", "schema-id": 0, "fields": []}],
            "default-spec-id": 0, "partition-specs": [{"spec-id": 0, "fields": []}],
            "default-sort-order-id": 0, "sort-orders": [{"order-id": 0, "fields": []}],
        },
        "storage-credentials": [{"prefix": LOCATION, "config": keys(key_id)}],
    })
}

async fn load(mock: &Mock, catalog: &RestCatalog, key_id: &str) -> Table {
    mock.on(LOAD, 200, table_body(key_id));

    catalog.load(&orders()).await.unwrap().unwrap()
}

/// Returns the request with which the table's storage reads a file.
async fn read_file(mock: &Mock, table: &Table, status: u16) -> String {
    mock.on("GET /lake/shop/orders/file", status, Value::Null);

    let file = table.storage.io().new_input(format!("{LOCATION}/file")).unwrap();
    assert_eq!(file.read().await.is_ok(), status == 200);

    mock.last_request()
}

#[tokio::test]
async fn settings_rank_between_defaults_and_overrides() {
    let (mock, other) = (Mock::start().await, Mock::start().await);

    for (config, prefix, base) in [
        (json!({"defaults": {"prefix": "main%7Clake"}}), "", "/v1/main%7Clake"),
        (json!({"defaults": {"prefix": "main"}}), "own", "/v1/own"),
        (json!({"overrides": {"prefix": "catalogs/1"}}), "own", "/v1/catalogs/1"),
        (json!({"overrides": {"uri": format!("{}/moved/", mock.url)}}), "", "/moved/v1"),
        (json!({"overrides": {"uri": other.url}}), "", "/v1"),
    ] {
        mock.on("GET /v1/config?warehouse=arn%3Abucket%2Fa%20b", 200, config);
        mock.on(&format!("GET {base}/namespaces"), 200, json!({}));

        open(&mock, &[("warehouse", "arn:bucket/a b"), ("prefix", prefix)]).check().await.unwrap();
    }
}

#[tokio::test]
async fn errors_name_the_setting_and_no_secret() {
    let mock = Mock::start().await;
    let catalog = open(&mock, &[("token", "hunter2-token"), ("header.X-Key", "hunter2-header")]);

    for (status, body, kind, setting) in [
        (401, error("NotAuthorizedException", "bad hunter2-token"), ErrorKind::Denied, Some(TOKEN)),
        (403, json!({"message": "bad hunter2-header"}), ErrorKind::Denied, None),
        (404, error("NotFoundException", "Unable to find warehouse"), ErrorKind::Other, Some(WAREHOUSE)),
        (404, json!("<html>"), ErrorKind::Other, Some(URI)),
        (302, Value::Null, ErrorKind::Other, Some(URI)),
        (200, json!("hunter2"), ErrorKind::Other, Some(URI)),
        (429, Value::Null, ErrorKind::Unreachable, None),
        (DISCONNECT, Value::Null, ErrorKind::Unreachable, Some(URI)),
    ] {
        mock.on(CONFIG, status, body);
        let error = catalog.check().await.unwrap_err();

        assert_eq!((error.kind, error.setting), (kind, setting), "{error}");
        assert!(error.message.contains(&mock.url) && !error.message.contains("hunter2"), "{error}");
    }

    let request = mock.last_request();
    assert!(request.contains("authorization: Bearer hunter2-token") && request.contains("x-key: hunter2-header"));
}

#[tokio::test]
async fn slow_catalog_times_out() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let uri = format!("http://{}", silent.local_addr().unwrap());
    let catalog = open(&Mock::start().await, &[("uri", &uri), ("rest.client.socket-timeout-ms", "20")]);

    let error = catalog.check().await.unwrap_err();
    assert!(error.kind == ErrorKind::Unreachable && error.message.contains("timed out"), "{error}");
}

#[tokio::test]
async fn rejected_token_is_replaced_once() {
    let mock = Mock::start().await;
    let catalog = open(&mock, &[("credential", "id:hunter2&x"), ("header.Polaris-Realm", "north")]);

    mock.on(ISSUE_TOKEN, 401, json!({"error": "invalid_client", "error_description": "hunter2&x"}));
    let error = catalog.check().await.unwrap_err();
    assert!(error.setting == Some(CREDENTIAL) && !error.message.contains("hunter2"), "{error}");

    let request = mock.last_request();
    assert!(request.ends_with("grant_type=client_credentials&client_id=id&client_secret=hunter2%26x&scope=catalog"));
    assert!(request.contains("polaris-realm: north"));

    mock.on(ISSUE_TOKEN, 200, json!({"access_token": "first", "expires_in": u64::MAX}));
    mock.on(CONFIG, 200, json!({}));

    for (token, status) in [("second", 200), ("third", 401)] {
        mock.on(LIST, 419, Value::Null);
        mock.on(ISSUE_TOKEN, 200, json!({"access_token": token}));
        mock.on(LIST, status, json!({}));

        assert_eq!(catalog.check().await.is_ok(), status == 200);
        assert!(mock.last_request().contains(&format!("Bearer {token}")));
    }
}

#[tokio::test]
async fn separate_issuer_does_not_get_the_catalogs_headers() {
    let issuer = Mock::start().await;
    let (mock, catalog) =
        start(&[("credential", "a:b"), ("oauth2-server-uri", &issuer.url), ("header.X-Key", "k")]).await;

    issuer.on("POST /", 200, json!({"access_token": "token"}));
    mock.on(LIST, 200, json!({}));
    catalog.check().await.unwrap();

    assert!(mock.last_request().contains("x-key") && !issuer.last_request().contains("x-key"));
}

#[tokio::test]
async fn sigv4_signs_for_the_service() {
    let (mock, catalog) =
        start(&[OWN_KEYS, [("rest.auth.type", "sigv4"), ("rest.signing-name", "glue")]].concat()).await;
    load(&mock, &catalog, "VENDED").await;

    let request = mock.last_request();
    assert!(request.contains("Credential=OWN/") && request.contains("/eu-west-1/glue/aws4_request"), "{request}");
}

#[tokio::test]
async fn only_the_catalog_can_report_a_missing_table() {
    let (mock, catalog) = start(&[]).await;

    for error_type in ["NoSuchTableException", "NoSuchNamespaceException"] {
        mock.on(LOAD, 404, error(error_type, ""));
        assert!(catalog.load(&orders()).await.unwrap().is_none());
    }

    for body in [json!({"message": "no route"}), error("NotFoundException", ""), error("NoSuchWarehouseException", "")]
    {
        mock.on(LOAD, 404, body);
        assert!(catalog.load(&orders()).await.is_err());
    }
}

#[tokio::test]
async fn version_is_requested_without_the_history_and_then_conditionally() {
    let (mock, catalog) = start(&[]).await;
    let loaded = TableVersion::of(&load(&mock, &catalog, "VENDED").await);

    let check = async |known: &TableVersion, status: u16, body: Value| {
        mock.on(&format!("{LOAD}?snapshots=refs"), status, body);

        catalog.version(&orders(), known).await
    };

    let checked = check(&loaded, 200, table_body("VENDED")).await.unwrap().unwrap();
    assert!(checked.is_same(&loaded) && !mock.last_request().contains("if-none-match"));
    assert!(!mock.last_request().contains("delegation"));

    let unchanged = check(&checked, 304, Value::Null).await.unwrap().unwrap();
    assert!(unchanged.is_same(&loaded) && unchanged.etag == checked.etag);
    assert!(mock.last_request().contains(&format!("if-none-match: {ETAG}")));

    for (pointer, value) in [("/metadata-location", json!("next")), ("/metadata/table-uuid", json!(Uuid::from_u128(2)))]
    {
        let mut changed = table_body("VENDED");
        *changed.pointer_mut(pointer).unwrap() = value;

        assert!(!check(&checked, 200, changed).await.unwrap().unwrap().is_same(&loaded), "{pointer}");
    }

    for (status, error_type) in [(404, "NoSuchTableException"), (400, "BadRequestException")] {
        assert!(check(&checked, status, error(error_type, "")).await.unwrap().is_none());
    }
    assert_eq!(check(&checked, 429, Value::Null).await.unwrap_err().kind, ErrorKind::Unreachable);
}

#[tokio::test]
async fn rejected_name_suggests_lower_case_if_that_would_change_it() {
    let (mock, catalog) = start(&[]).await;
    let invalid = || error("BadRequestException", "not valid");

    for (namespace, table, status, expected) in [
        ("shop", "User", 400, Some(LOWERCASE_NAMES)),
        ("my-shop", "user", 400, Some(LOWERCASE_NAMES)),
        ("shop", "user", 400, None),
        ("shop", "User", 403, None),
    ] {
        mock.on(&format!("GET /v1/namespaces/{namespace}/tables/{table}"), status, invalid());

        assert_eq!(catalog.load(&name(namespace, table)).await.err().unwrap().setting, expected);
    }

    for (column, expected) in [("createdAt", Some(LOWERCASE_NAMES)), ("_id", None)] {
        mock.on("GET /v1/namespaces/shop", 200, json!({}));
        mock.on(CREATE, 400, invalid());

        let field = NestedField::optional(1, column, PrimitiveType::Int.into());
        let schema = Schema::builder().with_fields([Arc::new(field)]).build().unwrap();

        assert_eq!(catalog.create(&orders(), schema, HashMap::new()).await.err().unwrap().setting, expected);
    }
}

#[test]
fn names_cannot_change_the_path() {
    assert_eq!(table_path(&name("a/b", "c d+?%")).unwrap(), "namespaces/a%2Fb/tables/c%20d%2B%3F%25");

    for (namespace, table) in [("shop", ".."), (".", "orders"), ("shop", ""), ("a\u{1f}b", "orders")] {
        assert!(table_path(&name(namespace, table)).is_err());
    }
}

#[tokio::test]
async fn creates_the_namespace_and_chooses_a_location_if_required() {
    let (mock, catalog) = start(&[]).await;
    let namespace = json!({"properties": {"location": "s3://lake/shop/"}});

    mock.on("GET /v1/namespaces/shop", 404, error("NoSuchNamespaceException", ""));
    mock.on("POST /v1/namespaces", 409, error("AlreadyExistsException", ""));
    mock.on("GET /v1/namespaces/shop", 200, namespace.clone());
    mock.on(CREATE, 400, error("InvalidInputException", "Location information cannot be null"));
    mock.on("GET /v1/namespaces/shop", 200, namespace);
    mock.on(CREATE, 200, table_body("VENDED"));

    catalog.create(&orders(), Schema::builder().build().unwrap(), HashMap::new()).await.unwrap();

    let request = mock.last_request();
    assert!(request.contains(r#""location":"s3://lake/shop/orders-"#) && request.contains(r#""format-version":"2""#));
}

#[tokio::test]
async fn commit_is_sent_once() {
    let (mock, catalog) = start(&[]).await;
    let table = load(&mock, &catalog, "VENDED").await;

    for (status, body, kind) in [
        (DISCONNECT, Value::Null, Some(ErrorKind::Unreachable)),
        (500, error("CommitStateUnknownException", ""), Some(ErrorKind::Unreachable)),
        (409, error("CommitFailedException", ""), Some(ErrorKind::Conflict)),
        (404, error("NoSuchTableException", ""), Some(ErrorKind::Conflict)),
        (200, table_body("VENDED"), None),
    ] {
        mock.on(COMMIT, status, body);

        let requirement = TableRequirement::RefSnapshotIdMatch { r#ref: "main".into(), snapshot_id: None };
        let result = catalog.commit(&table, vec![requirement], Vec::new()).await;

        assert_eq!(result.err().map(|error| error.kind), kind);
        assert!(mock.last_request().contains(r#"{"type":"assert-ref-snapshot-id","ref":"main","snapshot-id":null}"#));
    }
}

#[tokio::test]
async fn drops_with_a_purge_where_that_is_allowed() {
    let (mock, catalog) = start(&[]).await;
    let table = load(&mock, &catalog, "VENDED").await;

    for (statuses, kind) in [
        (&[200][..], None),
        (&[400, 200], None),
        (&[403, 200], None),
        (&[403, 400], Some(ErrorKind::Denied)),
        (&[503], Some(ErrorKind::Unreachable)),
    ] {
        mock.on(LOAD, 200, table_body("VENDED"));
        mock.on(LIST_FILES, 400, Value::Null);
        for (request, status) in [PURGE, DROP].into_iter().zip(statuses) {
            mock.on(request, *status, Value::Null);
        }

        assert_eq!(catalog.drop_table(&table).await.err().map(|error| error.kind), kind);
    }

    // A new table with the same name stays.
    let mut replacement = table_body("VENDED");
    replacement["metadata"]["table-uuid"] = json!(Uuid::from_u128(2));

    mock.on(LOAD, 200, replacement);
    catalog.drop_table(&table).await.unwrap();
}

#[tokio::test]
async fn refused_rename_is_told_from_a_failed_one() {
    let (mock, catalog) = start(&[]).await;
    let table = load(&mock, &catalog, "VENDED").await;

    for (status, expected) in [(200, Ok(true)), (403, Ok(false)), (406, Ok(false)), (503, Err(ErrorKind::Unreachable))]
    {
        mock.on("GET /v1/namespaces/eu", 200, json!({}));
        mock.on(RENAME_TABLE, status, Value::Null);

        assert_eq!(catalog.rename_table(&table, &name("eu", "sales")).await.map_err(|error| error.kind), expected);
    }

    let body: Value = serde_json::from_str(mock.last_request().lines().last().unwrap()).unwrap();
    assert_eq!(body["source"], json!({"namespace": ["shop"], "name": "orders"}));
    assert_eq!(body["destination"], json!({"namespace": ["eu"], "name": "sales"}));
}

#[tokio::test]
async fn lists_all_pages_up_to_a_limit() {
    let (mock, catalog) = start(&[]).await;

    mock.on(LIST, 200, json!({"namespaces": [["hr"]], "next-page-token": "a+b"}));
    mock.on("GET /v1/namespaces?pageToken=a%2Bb", 200, json!({"namespaces": [["shop"]], "next-page-token": null}));
    mock.on("GET /v1/namespaces/hr/tables", 403, Value::Null);
    mock.on("GET /v1/namespaces/shop/tables", 200, json!({"identifiers": [], "next-page-token": "2"}));
    mock.on("GET /v1/namespaces/shop/tables?pageToken=2", 200, json!({"identifiers": [{"name": "orders"}]}));
    assert_eq!(catalog.list_tables().await.unwrap(), [orders()]);

    mock.on(LIST, 200, json!({"namespaces": vec![["a"]; MAX_LISTED_NAMES + 1]}));
    assert_eq!(catalog.list_tables().await.unwrap_err().message, too_many_names().message);
}

#[tokio::test]
async fn vended_keys_are_replaced_by_a_load_or_after_a_denial() {
    let (mock, catalog) = start(&[]).await;

    let table = load(&mock, &catalog, "FIRST").await;
    assert!(mock.last_request().contains("x-iceberg-access-delegation: vended-credentials"));
    assert!(read_file(&mock, &table, 200).await.contains("Credential=FIRST/"));

    load(&mock, &catalog, "SECOND").await;
    assert!(read_file(&mock, &table, 403).await.contains("Credential=SECOND/"));

    mock.on(&format!("{LOAD}?snapshots=refs"), 200, table_body("THIRD"));
    assert!(read_file(&mock, &table, 200).await.contains("Credential=THIRD/"));
}

#[tokio::test]
async fn own_keys_or_an_empty_header_turn_vending_off() {
    let (mock, catalog) = start(&OWN_KEYS).await;

    let table = load(&mock, &catalog, "VENDED").await;
    assert!(!mock.last_request().contains("delegation"));
    assert!(read_file(&mock, &table, 200).await.contains("Credential=OWN/"));

    assert!(!open(&mock, &[("header.X-Iceberg-Access-Delegation", "")]).client.wants_vended_keys());
}

#[test]
fn most_specific_store_properties_win() {
    let catalog = Props::from([("client.region".into(), "far".into()), ("s3.sse.type".into(), "kms".into())]);
    let table = json!({
        "config": {"client.region": "near", "s3.sse.key": "alias", "s3.session-token": "other", "s3.endpoint": null},
        "storage-credentials": [
            {"prefix": "s3://lake/shop/orders/", "config": keys("TABLE")},
            {"prefix": "s3://lake/shop/orders-archive", "config": keys("OTHER")},
            {"prefix": "s3", "config": keys("ANY")},
        ],
    });
    let config = StoreConfig::new(&catalog, &serde_json::from_value(table).unwrap(), LOCATION);

    let settings = json!({"s3.region": "near", "s3.ssea.name": "aws:kms", "s3.sse.kms.key.id": "alias"});
    assert_eq!(json!(config.settings()), settings);
    assert_eq!(config.keys().map(|keys| (keys.id, keys.session)), Some(("TABLE".into(), None)));
}
