//! Checks where credentials come from, and that they are renewed. Every token endpoint is a mock.

use std::process::Command;
use std::sync::Arc;

use serde_json::json;

use super::mock::{Mock, Request, Response};
use super::props;
use super::servers::{ACCOUNT, service_account_key};
use crate::store::Store;
use crate::store::StoreErrorKind::{Permanent, Transient};

const NO_AWS_KEYS: [(&str, &str); 2] = [("aws.access.key.id", ""), ("aws.secret.access.key", "")];

/// Plays STS and the token endpoints of all clouds. It issues `issued1`, `issued2` and so on, which last for years.
fn issuer() -> Mock {
    let mut count = 0;
    Mock::start(move |request| {
        if request.url.path().ends_with("/api/token") || request.url.path().ends_with("/security-credentials/") {
            return Response::new(200, "name");
        }
        count += 1;
        let token = format!("issued{count}");
        if request.url.path() == "/" {
            let keys = format!("<AccessKeyId>{token}</AccessKeyId><SecretAccessKey>s</SecretAccessKey>");
            return Response::new(200, format!("<Credentials>{keys}<SessionToken>t</SessionToken></Credentials>"));
        }
        let body = json!({
            "AccessKeyId": token, "SecretAccessKey": "s", "Token": "t", "Expiration": "2100-01-01T00:00:00Z",
            "access_token": token, "expires_in": 100_000_000, "expires_on": "4102444800",
        });
        Response::new(200, body.to_string())
    })
}

/// Opens a store in an environment whose token endpoints all lead to `issuer`.
fn open(mock: &Mock, issuer: &Mock, scheme: &str, changes: &[(&str, &str)], more: &[(&str, &str)]) -> Arc<dyn Store> {
    let (identity, authority) = (format!("{}/identity", issuer.url), format!("{}/", issuer.url));
    let endpoints = [
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &*issuer.url),
        ("AWS_ENDPOINT_URL_STS", &issuer.url),
        ("IDENTITY_ENDPOINT", &identity),
        ("AZURE_AUTHORITY_HOST", &authority),
    ];
    mock.store_settings(scheme, changes).open_with(props(&[&endpoints, more].concat()))
}

async fn authorization(mock: &Mock, store: &dyn Store) -> String {
    store.put("file", "x".into()).await.unwrap();
    mock.last_request().header("authorization").to_owned()
}

fn summary(request: &Request) -> String {
    format!("{} {}", request.url, request.text())
}

#[tokio::test]
async fn s3_uses_the_default_chain() {
    let (mock, home) = (Mock::replying([Response::ok()]), tempfile::tempdir().unwrap());
    let (profiles, token) = (home.path().join("credentials"), home.path().join("token"));
    std::fs::write(&profiles, "[default]\naws_access_key_id=profile\naws_secret_access_key=s\n").unwrap();
    std::fs::write(&token, "web-token").unwrap();
    let issuer = issuer();
    let container = format!("{}/container", issuer.url);
    let sources: [(&[(&str, &str)], _, _); 6] = [
        (&[], "issued1", "/security-credentials/name"),
        (&[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &container)], "issued2", "/container"),
        (&[("AWS_SHARED_CREDENTIALS_FILE", profiles.to_str().unwrap())], "profile", "/container"),
        (&[("AWS_WEB_IDENTITY_TOKEN_FILE", token.to_str().unwrap()), ("AWS_ROLE_ARN", "r")], "issued3", "web-token"),
        (&[("AWS_ACCESS_KEY_ID", "variable"), ("AWS_SECRET_ACCESS_KEY", "s")], "variable", "web-token"),
        (&[("KAFKA_OPTS", "-Daws.accessKeyId=property -Daws.secretAccessKey=s")], "property", "web-token"),
    ];
    // Each source takes precedence over those before it.
    let (mut variables, mut stores) = (vec![("AWS_REGION", "eu-north-1")], Vec::new());
    for (source, key, last_login) in sources {
        variables.extend(source);
        let store = open(&mock, &issuer, "s3", &NO_AWS_KEYS, &variables);
        let header = authorization(&mock, &*store).await;
        assert!(header.contains(&format!("Credential={key}/")) && header.contains("/eu-north-1/s3/"), "{header}");
        assert!(summary(&issuer.last_request()).contains(last_login), "{key}");
        // This keeps the shared HTTP client, which is slow to create.
        stores.push(store);
    }
    let header = authorization(&mock, &*open(&mock, &issuer, "s3", &[], &variables)).await;
    assert!(header.contains(&format!("Credential={ACCOUNT}/")), "{header}");
}

#[tokio::test]
async fn s3_uses_the_endpoint_of_the_worker_unless_it_has_its_own() {
    let (own, workers) = (Mock::replying([Response::ok()]), Mock::replying([Response::ok()]));
    let option = format!("-Daws.endpointUrlS3={}", workers.url);
    // A request to any other server would end here.
    let proxy = ("store.proxy.url", &*workers.url);

    for variable in [("AWS_ENDPOINT_URL_S3", &*workers.url), ("JAVA_TOOL_OPTIONS", &option)] {
        for changes in [&[("store.endpoint", ""), proxy][..], &[]] {
            open(&own, &issuer(), "s3", changes, &[variable]).put("file", "x".into()).await.unwrap();
        }
    }

    assert_eq!((own.requests().len(), workers.requests().len()), (2, 2));
    assert!(workers.requests().iter().all(|request| request.url.as_str().starts_with(&workers.url)));
}

#[tokio::test]
async fn s3_assumes_a_role_once() {
    let (mock, issuer) = (Mock::replying([Response::ok()]), issuer());
    let store = open(&mock, &issuer, "s3", &[("aws.sts.role.arn", "role"), ("aws.sts.role.external.id", "id")], &[]);
    for _ in 0..2 {
        assert!(authorization(&mock, &*store).await.contains("Credential=issued1/"));
    }
    assert_eq!(mock.last_request().header("x-amz-security-token"), "t");
    let parameters = ["RoleArn", "ExternalId"].map(|name| issuer.last_request().parameter(name).unwrap());
    assert_eq!(parameters, ["role", "id"]);
}

#[tokio::test]
async fn azure_uses_the_identity_of_the_worker() {
    let (mock, issuer, token) = (Mock::replying([Response::ok()]), issuer(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&token, "federated").unwrap();
    let sources = [
        (("AZURE_TENANT_ID", "tenant"), "/identity?"),
        (("AZURE_CLIENT_SECRET", "secret"), "invalid/tenant/oauth2/v2.0/token client_id=client&client_secret=secret"),
        (("AZURE_FEDERATED_TOKEN_FILE", token.path().to_str().unwrap()), "client_assertion=federated"),
    ];
    let (mut variables, mut stores) = (vec![("AZURE_CLIENT_ID", "client")], Vec::new());
    for ((variable, login), number) in sources.into_iter().zip(1..) {
        variables.push(variable);
        let store = open(&mock, &issuer, "az", &[("azblob.account.key", "")], &variables);
        assert_eq!(authorization(&mock, &*store).await, format!("Bearer issued{number}"));
        assert!(summary(&issuer.last_request()).contains(login), "{}", summary(&issuer.last_request()));
        stores.push(store);
    }
}

#[tokio::test]
async fn gcs_uses_the_key_file_of_the_worker() {
    let (mock, file) = (Mock::replying([Response::ok()]), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, service_account_key()).unwrap();
    let variables = props(&[("GOOGLE_APPLICATION_CREDENTIALS", file.path().to_str().unwrap())]);
    let store = mock.store_settings("gs", &[("gcs.credentials.json", "")]).open_with(variables);
    let header = authorization(&mock, &*store).await;
    let mut claims = header.split('.').nth(1).unwrap().replace('-', "+").replace('_', "/");
    claims += &"=".repeat(claims.len().next_multiple_of(4) - claims.len());
    let claims: serde_json::Value = serde_json::from_slice(&openssl::base64::decode_block(&claims).unwrap()).unwrap();
    assert_eq!(claims["iss"], "tester@example.invalid");
}

/// The client reads the address of the metadata server from the real environment, so the test runs in a child process.
#[tokio::test]
async fn gcs_uses_and_renews_the_token_of_the_metadata_server() {
    const IS_CHILD: &str = "CONNECT_NODE_MOCK_METADATA";
    if std::env::var_os(IS_CHILD).is_some() {
        let mock = Mock::replying([Response::ok(), Response::error(401, "AuthenticationRequired", ""), Response::ok()]);
        return renews(&mock, &*mock.store("gs", &[("gcs.credentials.json", "")])).await;
    }
    let (issuer, home) = (issuer(), tempfile::tempdir().unwrap());
    let address = issuer.url.trim_start_matches("http://");
    let mut child = Command::new(std::env::current_exe().unwrap());
    child.arg("gcs_uses_and_renews_the_token_of_the_metadata_server").env(IS_CHILD, "1").env("HOME", home.path());
    let output = child.env("GCE_METADATA_HOST", address).env("GCE_METADATA_IP", address).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    assert_eq!(issuer.requests().len(), 2);
}

/// Expects the server to reject the second request only.
async fn renews(mock: &Mock, store: &dyn Store) {
    assert!(authorization(mock, store).await.contains("issued1"));
    assert_eq!(store.put("file", "x".into()).await.unwrap_err().kind, Transient);
    assert!(authorization(mock, store).await.contains("issued2"));
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn expired_credentials_are_renewed() {
    for (scheme, changes, expired) in [
        ("s3", &NO_AWS_KEYS[..], Response::error(400, "ExpiredToken", "")),
        ("az", &[("azblob.account.key", "")], Response::error(401, "InvalidAuthenticationInfo", "")),
    ] {
        let mock = Mock::replying([Response::ok(), expired, Response::ok()]);
        renews(&mock, &*open(&mock, &issuer(), scheme, changes, &[])).await;
    }
}

#[tokio::test]
async fn revoked_credentials_fail_after_one_renewal() {
    let mock = Mock::replying([Response::ok(), Response::error(403, "InvalidAccessKeyId", "")]);
    let store = open(&mock, &issuer(), "s3", &NO_AWS_KEYS, &[]);
    store.put("file", "x".into()).await.unwrap();
    for kind in [Transient, Permanent] {
        assert_eq!(store.put("file", "x".into()).await.unwrap_err().kind, kind);
    }
}
