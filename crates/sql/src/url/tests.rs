//! Tests for parsing PostgreSQL, MySQL, MariaDB and SQLite JDBC URLs.

use connect_api::testing::props;
use connect_api::{ConfigKey, Importance, Type};

use super::*;
use crate::error::ErrorReason;

fn parse(url: &str) -> JdbcUrl {
    JdbcUrl::parse(url, Some("ann"), Some(&Password::new("secret1"))).unwrap()
}

fn server(url: &str) -> ServerConfig {
    match parse(url) {
        JdbcUrl::Postgres(server) | JdbcUrl::MySql(server) => server,
        JdbcUrl::Sqlite(file) => panic!("{file:?} is not a server URL"),
    }
}

fn host(name: &str, port: u16) -> Host {
    Host { name: name.into(), port }
}

#[test]
fn postgres_short_and_long_urls_are_parsed() {
    for (url, hosts, database) in [
        ("jdbc:postgresql://db1:5433/shop", vec![host("db1", 5433)], Some("shop")),
        ("jdbc:postgresql://db1,db2:5433/shop", vec![host("db1", 5432), host("db2", 5433)], Some("shop")),
        ("jdbc:postgresql://[::1]:5433/my%20shop", vec![host("::1", 5433)], Some("my shop")),
        ("jdbc:postgresql:shop", vec![host("localhost", 5432)], Some("shop")),
        ("jdbc:postgresql:/", vec![host("localhost", 5432)], None),
        ("jdbc:postgresql://db1/", vec![host("db1", 5432)], None),
    ] {
        let server = server(url);
        assert_eq!((server.hosts, server.database.as_deref()), (hosts, database), "{url}");
    }
}

#[test]
fn credentials_come_from_url_or_settings() {
    let credentials = |url: &str| {
        let server = server(url);
        (server.user.unwrap(), server.password.unwrap().value().to_owned())
    };
    let pair = |user: &str, password: &str| (user.to_owned(), password.to_owned());
    assert_eq!(credentials("jdbc:postgresql://db1/shop"), pair("ann", "secret1"));
    assert_eq!(credentials("jdbc:postgresql://db1/shop?user=bob&password=a%26b+c"), pair("bob", "a&b c"));
    assert_eq!(credentials("jdbc:mysql://bob:other@db1/shop?user=eve"), pair("ann", "secret1"));
    let empty = Password::new("");
    for (user, password) in [(None, None), (Some(""), Some(&empty))] {
        let url = JdbcUrl::parse("jdbc:mysql://bob:o%3At+her@db1/shop", user, password).unwrap();
        let JdbcUrl::MySql(server) = url else { panic!("{url:?} is not a MySQL URL") };
        let found = (server.user.as_deref(), server.password.as_ref().map(Password::value));
        assert_eq!(found, (Some("bob"), Some("o:t+her")), "{user:?}");
        assert_eq!(server.hosts, [host("db1", 3306)]);
    }
}

#[test]
fn mysql_hosts_can_share_credentials() {
    for (url, hosts) in [
        ("jdbc:mysql://bob:other@[db1:3307,db2]/shop", [host("db1", 3307), host("db2", 3306)]),
        ("jdbc:mysql://bob:other@[::1],[::2]:3307/shop", [host("::1", 3306), host("::2", 3307)]),
        ("jdbc:mysql://[::1],[::2]/shop", [host("::1", 3306), host("::2", 3306)]),
    ] {
        assert_eq!(server(url).hosts, hosts, "{url}");
    }
}

#[test]
fn tls_mode_matches_java_drivers() {
    for (url, mode) in [
        ("jdbc:postgresql://db1/shop", TlsMode::Preferred),
        ("jdbc:postgresql://db1/shop?ssl=true", TlsMode::VerifyFull),
        ("jdbc:postgresql://db1/shop?ssl", TlsMode::VerifyFull),
        ("jdbc:postgresql://db1/shop?ssl=true&sslmode=require", TlsMode::Required),
        ("jdbc:postgresql://db1/shop?ssl=true&sslfactory=org.postgresql.ssl.NonValidatingFactory", TlsMode::Required),
        ("jdbc:postgresql://db1/shop?sslmode=disable", TlsMode::Disabled),
        ("jdbc:postgresql://db1/shop?sslmode=VERIFY-CA", TlsMode::VerifyCa),
        ("jdbc:postgresql://db1/shop?ssl=require", TlsMode::Required),
        ("jdbc:postgresql://db1/shop?ssl=REQUIRED&sslmode=verify-ca", TlsMode::VerifyCa),
        ("jdbc:mysql://db1/shop", TlsMode::Preferred),
        ("jdbc:mysql://db1/shop?sslmode=require", TlsMode::Required),
        ("jdbc:mysql://db1/shop?ssl-mode=REQUIRED", TlsMode::Required),
        ("jdbc:mysql://db1/shop?ssl=required", TlsMode::Required),
        ("jdbc:mysql://db1/shop?useSSL=false", TlsMode::Disabled),
        ("jdbc:mysql://db1/shop?useSSL=true&requireSSL=true", TlsMode::Required),
        ("jdbc:mysql://db1/shop?sslMode=VERIFY_IDENTITY", TlsMode::VerifyFull),
        ("jdbc:mariadb://db1/shop?useSsl=true", TlsMode::VerifyFull),
        ("jdbc:mariadb://db1/shop?useSsl=true&trustServerCertificate=true", TlsMode::Required),
    ] {
        assert_eq!(server(url).tls.mode, mode, "{url}");
    }
    let tls = server("jdbc:postgresql://db1/shop?sslmode=verify-ca&sslrootcert=/etc/ca.pem").tls;
    assert_eq!(tls.roots, Some(PathBuf::from("/etc/ca.pem")));
    let truststore_params = "trustCertificateKeyStoreUrl=file:/etc/trust.jks&trustCertificateKeyStorePassword=secret1";
    let tls = server(&format!("jdbc:mysql://db1/shop?{truststore_params}")).tls;
    assert_eq!(tls.roots, Some(PathBuf::from("/etc/trust.jks")));
    assert_eq!(tls.roots_password, Some(Password::new("secret1")));
}

#[test]
fn other_parameters_are_read_or_ignored() {
    let postgres = server("jdbc:postgresql://db1/shop?currentSchema=a,b&connectTimeout=3&reWriteBatchedInserts=true");
    assert_eq!((postgres.search_path.as_deref(), postgres.connect_timeout), (Some("a,b"), Duration::from_secs(3)));
    let mysql = server("jdbc:mysql://db1/shop?serverTimezone=UTC&connectTimeout=1500&sessionVariables=sql_mode=ANSI");
    assert_eq!(
        (mysql.session_options.as_deref(), mysql.connect_timeout),
        (Some("sql_mode=ANSI"), Duration::from_millis(1500))
    );
}

#[test]
fn mysql_boolean_mapping_follows_url_parameters() {
    for (params, expected) in [
        ("", false),
        ("transformedBitIsBoolean=true", true),
        ("tinyInt1isBit=true&transformedBitIsBoolean=true", true),
        ("tinyInt1isBit=false&transformedBitIsBoolean=true", false),
        ("zeroDateTimeBehavior=CONVERT_TO_NULL&yearIsDateType=true", false),
    ] {
        assert_eq!(server(&format!("jdbc:mysql://db1/shop?{params}")).tinyint1_is_boolean, expected, "{params}");
    }
}

#[test]
fn connection_settings_become_url_parameters() {
    let settings = ["connection.url", "connection.user"];
    let key = |name: &str| ConfigKey::new(name, Type::String, Importance::High, "").optional();
    let settings = settings.into_iter().map(key).fold(ConfigDef::new(), ConfigDef::define);
    let connector_props = props([
        ("connection.user", "eve"),
        ("connection.sslmode", "verify-full"),
        ("connection.options", "-c a=b&c"),
        ("topic.prefix", "a"),
    ]);
    let server = |url: &str| server(&with_parameters(url, &connector_props, &settings));
    let found = server("jdbc:postgresql://db1/shop");
    assert_eq!((found.tls.mode, found.session_options.as_deref()), (TlsMode::VerifyFull, Some("-c a=b&c")));
    assert_eq!(found.user.as_deref(), Some("ann"));
    assert_eq!(server("jdbc:postgresql://db1/shop?sslmode=require").tls.mode, TlsMode::Required);
    assert_eq!(with_parameters("jdbc:sqlite:a.db", &props([("mode", "bulk")]), &settings), "jdbc:sqlite:a.db");
}

#[test]
fn the_name_of_a_setting_cannot_add_a_parameter() {
    for name in ["connection.a&sslkey=/key&b", "connection.sslkey=/key"] {
        let url = with_parameters("jdbc:postgresql://db1/shop", &props([(name, "")]), &ConfigDef::new());

        assert_eq!(server(&url).tls.key, None, "{name}");
    }
}

#[test]
fn sqlite_url_parameters_become_pragmas() {
    let file = |path: &str, pragmas: &[(&str, &str)]| {
        let pragmas = pragmas.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        JdbcUrl::Sqlite(SqliteFile { path: path.into(), pragmas })
    };
    assert_eq!(parse("jdbc:sqlite:/data/a.db"), file("/data/a.db", &[]));
    assert_eq!(parse("jdbc:sqlite:a.db?journal_mode=WAL"), file("a.db", &[("journal_mode", "WAL")]));
    let java_url = "jdbc:sqlite:a.db?PAGE_SIZE=512&transaction_mode=DEFERRED";
    assert_eq!(parse(java_url), file("a.db", &[("PAGE_SIZE", "512")]));
    assert_eq!(
        parse("jdbc:sqlite:file:a.db?mode=ro&busy_timeout=9"),
        file("file:a.db?mode=ro", &[("busy_timeout", "9")])
    );
}

#[test]
fn errors_name_the_parameter_without_leaking_secrets() {
    for (url, expected_text) in [
        ("postgresql://db1/shop", "must start with jdbc:"),
        ("jdbc:oracle:thin:@db1:1521/shop", "unsupported JDBC URL `jdbc:oracle:`"),
        ("jdbc:sqlserver://db1;password=secret1", "java.process=connector"),
        ("jdbc:postgresql://db1:port/shop", "invalid port"),
        ("jdbc:postgresql://ann:secret1@db1/shop", "use the user and password settings"),
        ("jdbc:mysql://ann:secret1/2@db1/shop", "invalid port"),
        ("jdbc:postgresql://db1/shop?password=secret1&sslmode=none", "sslmode"),
        ("jdbc:postgresql://db1/shop?password=%ff%fesecret1", "password"),
        ("jdbc:postgresql://db1/shop?password=secret1&socketFactory=a.B", "socketFactory"),
        ("jdbc:postgresql://db1/shop?password=secret1&gssEncMode=require", "gssEncMode"),
        ("jdbc:mysql:db1", "jdbc:mysql://HOST"),
        ("jdbc:mysql://address=(host=db1)/shop", "HOST:PORT"),
        ("jdbc:mysql://db1/shop?yearIsDateType=false", "yearIsDateType"),
        ("jdbc:mysql://db1/shop?zeroDateTimeBehavior=round", "zeroDateTimeBehavior"),
        ("jdbc:sqlite::memory:", "in memory"),
        ("jdbc:sqlite:a.db?journal_mode=a;b", "journal_mode"),
        ("jdbc:sqlite:a.db?x=1", "parameter x"),
    ] {
        let error = JdbcUrl::parse(url, None, None).unwrap_err();
        assert_eq!(error.reason(), ErrorReason::Settings, "{url}");
        let message = error.to_string();
        assert!(message.contains(expected_text) && !message.contains("secret1"), "{url}: {message}");
    }
}

#[test]
fn display_and_debug_omit_passwords() {
    let stores = "keyStorePassword=secret1&trustStorePassword=secret1";
    let url = parse(&format!("jdbc:mysql://bob:secret1@db1:3307,db2/shop?password=secret1&{stores}"));
    assert_eq!(url.to_string(), "MySQL at db1:3307,db2:3306/shop");
    assert!(!format!("{url:?}").contains("secret1"));
}

#[test]
fn mariadb_urls_read_booleans_by_default() {
    for (params, expected) in
        [("", (true, true)), ("tinyInt1isBit=false", (false, true)), ("transformedBitIsBoolean=false", (false, false))]
    {
        let server = server(&format!("jdbc:mariadb://db1/shop?{params}"));
        assert_eq!((server.tinyint1_is_boolean, server.bit1_is_boolean), expected, "{params}");
    }
}

#[test]
fn sqlite_cache_size_is_capped() {
    for (size, expected) in [("-2000", "-2000"), ("-2147483647", "-1048576"), ("2147483647", "262144")] {
        let JdbcUrl::Sqlite(file) = parse(&format!("jdbc:sqlite:a.db?cache_size={size}")) else { panic!("not SQLite") };
        assert_eq!(file.pragmas, [("cache_size".to_owned(), expected.to_owned())]);
    }
}

#[test]
fn other_clients_demands_for_tls_are_obeyed() {
    for (url, mode) in [
        ("jdbc:mysql://db1/shop?ssl-ca=/ca", TlsMode::VerifyCa),
        ("jdbc:mariadb://db1/shop?ssl_ca=/ca&sslMode=verify-full", TlsMode::VerifyFull),
        ("jdbc:mysql://db1/shop?sslaccept=strict", TlsMode::VerifyFull),
        ("jdbc:mysql://db1/shop?ssl=true", TlsMode::Required),
        ("jdbc:mysql://db1/shop?ssl=true&ssl-ca=/ca", TlsMode::VerifyCa),
        ("jdbc:postgresql://db1/shop?ssl-mode=REQUIRED", TlsMode::Required),
        ("jdbc:mysql://db1/shop?tls=none", TlsMode::Preferred),
        ("jdbc:mysql://db1/shop?ssl=false&tls=preferred", TlsMode::Preferred),
        ("jdbc:mysql://db1/shop?useSSL=false", TlsMode::Disabled),
        ("jdbc:postgresql://db1/shop?useSSL=true", TlsMode::Required),
    ] {
        let server = server(url);

        assert_eq!((server.tls.mode, server.ignored_tls), (mode, None), "{url}");
    }

    assert_eq!(server("jdbc:mysql://db1/shop?ssl-ca=/a%20b").tls.roots, Some("/a b".into()));
    assert!(server("jdbc:postgresql://db1/shop?channel_binding=require").require_channel_binding);
}

#[test]
fn explicit_mode_keeps_its_meaning_and_unknown_tls_parameters_are_named() {
    for (url, mode, expected) in [
        ("jdbc:postgresql://db1/shop?sslmode=require&sslrootcert=/ca", TlsMode::Required, "not verified"),
        ("jdbc:mysql://db1/shop?ssl-mode=REQUIRED&ssl-ca=/ca", TlsMode::Required, "not verified"),
        ("jdbc:postgresql://db1/shop?sslmode=disable&useSSL=true", TlsMode::Disabled, "useSSL."),
        ("jdbc:mysql://db1/shop?enabledTLSProtocols=TLSv1.2", TlsMode::Preferred, "enabledTLSProtocols."),
    ] {
        let server = server(url);

        assert_eq!(server.tls.mode, mode, "{url}");
        assert!(server.ignored_tls.unwrap().contains(expected), "{url}");
    }

    assert_eq!(server("jdbc:postgresql://db1/shop?sslmode=verify-ca&sslrootcert=/ca&a=b").ignored_tls, None);
}
