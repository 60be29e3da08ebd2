//! Tests that the JDBC and PostgreSQL CDC connectors authenticate with a password over TLS and verify the server
//! certificate.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

use connect_api::testing::{MemoryOffsets, SourceRunner, props, task_configs};
use connect_postgres_cdc::connector::{PostgresConnector, PostgresConnectorTask};
use connect_sql::{Database, JdbcUrl, Settings};
use tempfile::TempDir;

use super::source::{INCREMENTING, next_ids, source};
use crate::secure::certificates::Authority;
use crate::support::mariadb::dedicated_mariadb;
use crate::support::node::until;
use crate::support::postgres::dedicated_postgres;

const PASSWORD: &str = "sesame-4711";
const ORDERS: &str = "CREATE TABLE orders (id serial PRIMARY KEY); INSERT INTO orders VALUES (7)";

/// A directory with `server.pem` (the server's key and certificate), `trusted.pem` (its CA) and `other.pem` (an
/// unrelated CA).
struct CertificateFiles(TempDir);

impl CertificateFiles {
    fn new() -> CertificateFiles {
        let (files, authority) = (CertificateFiles(tempfile::tempdir().unwrap()), Authority::new("shop"));
        // Make the files readable by everyone, because the database server runs as another user.
        fs::set_permissions(files.0.path(), Permissions::from_mode(0o755)).unwrap();
        fs::write(files.path("server"), authority.issue("server").pem()).unwrap();
        fs::set_permissions(files.path("server"), Permissions::from_mode(0o644)).unwrap();
        fs::write(files.path("trusted"), authority.certificate_pem()).unwrap();
        fs::write(files.path("other"), Authority::new("other").certificate_pem()).unwrap();
        files
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}.pem", self.0.path().display())
    }
}

/// Asserts for each `(url, expected)` that connecting fails with an error that contains `expected` but not the
/// password.
async fn assert_rejected(cases: impl IntoIterator<Item = (String, &str)>) {
    for (url, expected) in cases {
        let settings = Settings { attempts: 1, ..Settings::new(JdbcUrl::parse(&url, None, None).unwrap()) };
        let error = Database::new(settings).connect().await.unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains(PASSWORD), "{expected}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn jdbc_and_cdc_sources_verify_postgres_certificate() {
    let server = tokio::task::spawn_blocking(dedicated_postgres).await.unwrap();
    let (files, data_directory) = (CertificateFiles::new(), server.run("SHOW data_directory"));
    let (key, owner) = (Path::new(&data_directory).join("server.pem"), fs::metadata(&data_directory).unwrap());
    fs::copy(files.path("server"), &key).unwrap();
    chown(&key, Some(owner.uid()), Some(owner.gid())).unwrap();
    fs::set_permissions(&key, Permissions::from_mode(0o600)).unwrap();
    let hba_rules = "host all postgres 127.0.0.1/32 trust\nhostssl all shop 127.0.0.1/32 scram-sha-256\n";
    fs::write(Path::new(&data_directory).join("pg_hba.conf"), hba_rules).unwrap();
    server.run(&format!(
        "{ORDERS}; CREATE ROLE shop LOGIN SUPERUSER PASSWORD '{PASSWORD}'; ALTER SYSTEM SET ssl = on; \
         ALTER SYSTEM SET ssl_cert_file = 'server.pem'; ALTER SYSTEM SET ssl_key_file = 'server.pem'; \
         SELECT pg_reload_conf()"
    ));
    until("the server has enabled TLS", async || server.run("SHOW ssl") == "on").await;

    let url = |params: &str| format!("jdbc:postgresql://127.0.0.1:{}/postgres?user=shop&{params}", server.port);
    let verified_url = |authority: &str, password: &str| {
        url(&format!("password={password}&sslmode=verify-full&sslrootcert={}", files.path(authority)))
    };
    let channel_bound = verified_url("trusted", PASSWORD) + "&channelBinding=require";
    assert_eq!(next_ids(&mut source(&channel_bound, INCREMENTING).await, 1).await, [7]);
    assert_rejected([
        (url("user=postgres&channelBinding=require"), "channel binding"),
        (verified_url("other", PASSWORD), "certificate"),
        (verified_url("trusted", "wrong"), "password authentication failed"),
        (url(&format!("password={PASSWORD}&sslmode=disable")), "no encryption"),
    ])
    .await;

    let config = props([
        ("database.hostname", "127.0.0.1"),
        ("database.port", &server.port.to_string()),
        ("database.user", "shop"),
        ("database.password", PASSWORD),
        ("database.dbname", "postgres"),
        ("database.sslmode", "verify-full"),
        ("database.channelBinding", "require"),
        ("database.sslrootcert", &files.path("trusted")),
        ("topic.prefix", "shop"),
    ]);
    let config = task_configs(PostgresConnector::default(), config, 1).await.unwrap().remove(0);
    let mut cdc_source =
        SourceRunner::start(PostgresConnectorTask::default(), config, &MemoryOffsets::default()).await.unwrap();
    cdc_source.poll_until(|records| records.len() == 1).await.unwrap();
    server.run("INSERT INTO orders VALUES (8)");
    let inserted = cdc_source.poll_until(|records| records.len() == 1).await.unwrap();
    assert!(inserted[0].value.value.to_string().contains("after=Struct{id=8}"), "{inserted:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn jdbc_source_verifies_mariadb_certificate() {
    let files = CertificateFiles::new();
    let options = ["cert", "key"].map(|part| format!("--ssl-{part}={}", files.path("server")));
    let server = tokio::task::spawn_blocking(move || dedicated_mariadb(&options)).await.unwrap();
    server.run(&format!(
        "CREATE DATABASE shop; USE shop; {ORDERS}; \
         GRANT SELECT ON shop.* TO shop@'127.0.0.1' IDENTIFIED BY '{PASSWORD}' REQUIRE SSL"
    ));
    let url = |params: &str| format!("jdbc:mariadb://127.0.0.1:{}/shop?user=shop&{params}", server.port);
    let verified_url = |authority: &str, password: &str| {
        url(&format!("password={password}&sslMode=verify-full&serverSslCert={}", files.path(authority)))
    };
    assert_eq!(next_ids(&mut source(&verified_url("trusted", PASSWORD), INCREMENTING).await, 1).await, [7]);
    assert_rejected([
        (verified_url("other", PASSWORD), "certificate"),
        (verified_url("trusted", "wrong"), "Access denied"),
        (url(&format!("password={PASSWORD}&sslMode=disable")), "Access denied"),
    ])
    .await;
}
