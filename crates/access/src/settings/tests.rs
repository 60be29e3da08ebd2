use std::fs;
use std::os::unix::fs::symlink;

use super::catalogs::ICEBERG_SINK;
use super::*;

const SOURCE: &str = "org.apache.kafka.connect.file.FileStreamSourceConnector";
const SINK: &str = "org.apache.kafka.connect.file.FileStreamSinkConnector";
const DIRECTORY: &str = "connect.node.DirectorySourceConnector";
const STORE_SINK: &str = "connect.node.ObjectStoreSinkConnector";
const STORE_SOURCE: &str = "connect.node.ObjectStoreSourceConnector";
const HDFS: &str = "io.confluent.connect.hdfs3.Hdfs3SinkConnector";
const GCS: &str = "io.confluent.connect.gcs.GcsSinkConnector";

/// A directory in which `open` is allowed and `shut` is not.
struct Fixture {
    root: tempfile::TempDir,
    allowed_paths: AllowedPaths,
}

impl Fixture {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        ["open", "shut"].iter().for_each(|name| fs::create_dir(path(name)).unwrap());
        symlink(path("shut"), path("open/out")).unwrap();
        symlink(path("shut/new"), path("open/dangling")).unwrap();
        symlink(path("open"), path("alias")).unwrap();
        Fixture { allowed_paths: AllowedPaths(vec![path("alias")]), root }
    }

    /// Parses `a=b|c=d`, in which `~` stands for the directory.
    fn config(&self, class: &str, settings: &str) -> Config {
        let settings = format!("connector.class={class}|{settings}").replace('~', self.root.path().to_str().unwrap());
        settings.split('|').filter_map(|setting| setting.split_once('=')).map(|(k, v)| (k.into(), v.into())).collect()
    }

    fn check(&self, class: &str, settings: &str, stored: Option<&Config>) -> Result<(), Forbidden> {
        let config = &self.config(class, settings);
        let submission =
            Submission { config, stored, class, allowed_paths: &self.allowed_paths, team_paths_setting: None };
        submission.check_unresolved(&[]).and_then(|()| submission.check_resolved(config))
    }

    /// Checks a complete configuration. `is_kept` makes it the stored one too.
    fn check_to_run(&self, class: &str, settings: &str, team: Option<&str>, is_kept: bool) -> Result<(), Forbidden> {
        let config = &self.config(class, settings);
        let stored = is_kept.then_some(config);
        let submission =
            Submission { config, stored, class, allowed_paths: &self.allowed_paths, team_paths_setting: team };

        submission.check_resolved(config).and_then(|()| submission.check_standard_streams(config))
    }
}

#[test]
fn jvm_settings_logins_files_and_classes_need_admin() {
    let fixture = Fixture::new();
    let restricted = "java.options java.process producer.override.sasl.jaas.config consumer.override.sasl.mechanism \
        admin.override.ssl.truststore.location consumer.override.interceptor.classes producer.override.metric.reporters \
        consumer.override.value.deserializer schema.history.internal.producer.sasl.jaas.config \
        iceberg.kafka.sasl.login.callback.handler.class value.converter.schema.registry.ssl.keystore.location \
        config.providers transforms.a.config.providers consumer.group.member";
    for name in restricted.split(' ') {
        let error = fixture.check("x", &format!("{name}=a"), None).unwrap_err().0;
        assert!(error.contains(name) && error.contains("the role admin"), "{error}");
    }
    let free = "producer.override.linger.ms consumer.override.max.poll.records partitioner.class file directory";
    for name in free.split(' ') {
        assert_eq!(fixture.check("x", &format!("{name}=/a"), None), Ok(()));
    }
}

#[test]
fn mirror_maker_clients_are_limited_like_overrides() {
    let (fixture, class) = (Fixture::new(), "org.apache.kafka.connect.mirror.MirrorSourceConnector");
    for name in ["source.cluster.sasl.mechanism", "target.admin.ssl.truststore.location", "consumer.sasl.mechanism"] {
        assert!(fixture.check(class, &format!("{name}=a"), None).unwrap_err().0.contains("the role admin"), "{name}");
        assert_eq!(fixture.check("x", &format!("{name}=a"), None), Ok(()));
    }
    for name in ["source.cluster.bootstrap.servers", "replication.policy.class", "offset-syncs.topic.location"] {
        assert_eq!(fixture.check(class, &format!("{name}=a"), None), Ok(()));
    }
}

#[test]
fn files_must_be_in_the_allowed_paths() {
    let fixture = Fixture::new();
    let users = [
        (SOURCE, "file="),
        (SINK, "file= "),
        (DIRECTORY, "directory="),
        (STORE_SINK, "store.url="),
        (STORE_SINK, "store.url= FILE://"),
        (STORE_SOURCE, "store.url=file://localhost"),
        (HDFS, "store.url=file:"),
        (HDFS, "store.url=|hdfs.url=file://"),
        ("x", "url=jdbc:sqlite:"),
        ("x", "url=JDBC:SQLite:file://"),
    ];
    for (class, setting) in users {
        for path in ["~/open", "~/open/new/a.txt", "~/alias/./a"] {
            assert_eq!(fixture.check(class, &format!("{setting}{path}"), None), Ok(()), "{setting}{path}");
        }
        let outside =
            ["~/shut/a", "~/open-not", "~/open/../shut", "~/open/..\u{1}", "~/open/out/a", "~/open/dangling", "a"];
        for path in outside {
            let error = fixture.check(class, &format!("{setting}{path}"), None).unwrap_err().0;
            assert!(error.contains("access.allowed.paths"), "{error}");
        }
    }
    assert!(!AllowedPaths::default().contains("/"));
}

#[test]
fn embedded_databases_cannot_open_other_files() {
    let fixture = Fixture::new();
    assert_eq!(
        fixture.check("x", "url=jdbc:sqlite:~/open/a?journal_mode=wal|query=select attach_id from a", None),
        Ok(())
    );
    for settings in [
        "url=jdbc:sqlite:file:~/open/%2E%2E/shut/a",
        "url=jdbc:sqlite:~/open/a|query=/**/VACUUM into 'a'",
        "url=jdbc:sqlite:~/open/a|query.masked=attach'a' as a",
        "url=jdbc:h2:mem:a",
    ] {
        assert!(fixture.check("x", settings, None).is_err(), "{settings}");
    }
}

#[test]
fn settings_of_an_administrator_can_be_kept_but_not_reused() {
    let fixture = Fixture::new();
    let stored = fixture.config(SOURCE, "file=~/shut/a|java.options=-Xmx1g");
    let check = |class, settings| fixture.check(class, settings, Some(&stored)).is_ok();
    assert!(check(SOURCE, "file=~/shut/a|java.options=-Xmx1g|topic=b") && check(SOURCE, "file=~/shut/a"));
    assert!(!check(SOURCE, "file=~/shut/b") && !check(SOURCE, "java.options=-Xmx2g") && !check(SINK, "file=~/shut/a"));
    let stored = fixture.config(DIRECTORY, "directory=~/shut|file.pattern=*.log");
    assert!(fixture.check(DIRECTORY, "directory=~/shut|file.pattern=*.log|topic=b", Some(&stored)).is_ok());
    assert!(fixture.check(DIRECTORY, "directory=~/shut", Some(&stored)).is_err());
}

#[test]
fn references_are_checked_before_and_after_resolution() {
    let fixture = Fixture::new();
    let config = &fixture.config(SOURCE, "file=${env:FILE}");
    let submission = Submission {
        config,
        stored: None,
        class: SOURCE,
        allowed_paths: &fixture.allowed_paths,
        team_paths_setting: None,
    };
    let is_allowed = |setting, path: &str, is_restricted| {
        let path = fixture.root.path().join(path);
        submission.check_unresolved(&[FileReference { setting, path: path.to_str().unwrap(), is_restricted }]).is_ok()
    };
    assert!(is_allowed("password", "open/a", false) && is_allowed("connection.url", "shut/a", true));
    assert!(!is_allowed("password", "shut/a", false));
    assert!(!is_allowed("file", "open/a", true) && !is_allowed("connection.url", "open/a", false));

    assert!(submission.check_resolved(&fixture.config(SOURCE, "file=~/open/a")).is_ok());
    let error = submission.check_resolved(&fixture.config(SOURCE, "file=~/shut/a")).unwrap_err().0;
    assert!(error.contains("${env:FILE}") && !error.contains("shut"), "{error}");
}

#[test]
fn a_local_store_of_an_administrator_keeps_its_files() {
    let fixture = Fixture::new();
    let stored = fixture.config(STORE_SOURCE, "store.url=~/shut|file.name.regex=a");
    let check = |settings| fixture.check(STORE_SOURCE, settings, Some(&stored)).is_ok();
    assert!(check("store.url=~/shut|file.name.regex=a|topic=b") && !check("store.url=~/shut|file.name.regex=.*"));
    let stored = fixture.config(HDFS, "hdfs.url=file:///|topics.dir=data");
    assert!(fixture.check(HDFS, "hdfs.url=file:///|topics.dir=etc", Some(&stored)).is_err());
}

#[test]
fn the_login_files_and_tokens_of_the_worker_need_admin() {
    let fixture = Fixture::new();
    for (class, settings, name) in [
        (STORE_SINK, "store.url=gs://b|gcs.credentials.path=~/open/a", "gcs.credentials.path"),
        (HDFS, "hdfs.url=hdfs://a|connect.hdfs.keytab=/a", "connect.hdfs.keytab"),
        (HDFS, "hdfs.url=hdfs://a|hadoop.conf.dir=/a", "hadoop.conf.dir"),
        (STORE_SOURCE, "store.url=GS://b|store.endpoint=a.invalid|gcs.credentials.json= ", "store.endpoint"),
        (STORE_SINK, "store.url=az://c|store.endpoint=a.invalid", "store.endpoint"),
        (STORE_SINK, "store.url=abfss://c@a.invalid/.dfs.core.windows.net", "store.url"),
        (GCS, "store.url=a.invalid|azblob.account.key=k", "store.url"),
    ] {
        let error = fixture.check(class, settings, None).unwrap_err().0;
        assert!(error.contains(&format!("{name:?} needs the role admin")), "{error}");
        assert_eq!(fixture.check(class, settings, Some(&fixture.config(class, settings))), Ok(()));
    }
    let own_key = "store.url=gs://b|store.endpoint=a.invalid|gcs.credentials.json=k";
    let free = "gs://b s3://b|store.endpoint=a.invalid abfss://c@a.dfs.core.windows.net/p hdfs://a|hadoop.conf.dir=";
    for settings in free.split(' ').map(|url| format!("store.url={url}")).chain([own_key.to_owned()]) {
        assert_eq!(fixture.check(STORE_SINK, &settings, None), Ok(()), "{settings}");
    }

    // The key cannot be removed later, either from the configuration or from a file.
    let config = &fixture.config(STORE_SINK, own_key);
    assert!(fixture.check(STORE_SINK, "store.url=gs://b|store.endpoint=a.invalid", Some(config)).is_err());
    let submission = Submission {
        config,
        stored: None,
        class: STORE_SINK,
        allowed_paths: &fixture.allowed_paths,
        team_paths_setting: None,
    };
    let path = fixture.root.path().join("open/a");
    let reference =
        FileReference { setting: "gcs.credentials.json", path: path.to_str().unwrap(), is_restricted: true };
    assert!(submission.check_unresolved(&[reference]).is_err());
}

const TEAM: Option<&str> = Some("access.team.a.paths");

#[test]
fn standard_input_and_output_need_admin_and_are_closed_to_teams() {
    let fixture = Fixture::new();

    for (class, settings) in [(SINK, ""), (SINK, "file= "), (SOURCE, "file="), (VERIFIABLE_SINK, "")] {
        let error = fixture.check_to_run(class, settings, None, false).unwrap_err().0;
        assert!(error.contains("needs the role admin") && error.contains("standard"), "{error}");

        assert_eq!(fixture.check_to_run(class, settings, None, true), Ok(()));
        assert!(fixture.check_to_run(class, settings, TEAM, true).is_err());
    }
}

#[test]
fn the_paths_of_a_team_also_bind_stored_settings() {
    let fixture = Fixture::new();

    for (class, setting) in
        [(SINK, "file="), (DIRECTORY, "directory="), (STORE_SINK, "store.url="), ("x", "url=jdbc:sqlite:")]
    {
        let error = fixture.check_to_run(class, &format!("{setting}~/shut/a"), TEAM, true).unwrap_err().0;
        assert!(error.contains("access.team.a.paths"), "{error}");

        assert_eq!(fixture.check_to_run(class, &format!("{setting}~/open/a"), TEAM, false), Ok(()));
    }
}

#[test]
fn a_team_uses_only_its_own_key_files() {
    let fixture = Fixture::new();

    for setting in [
        "database.sslkey=",
        "driver.SSLCert=",
        "database.ssl.keystore=",
        "database.ssl.truststore=",
        "value.converter.schema.registry.ssl.truststore.location=",
        "connection.url=jdbc:postgresql://h/a=b?sslkey=",
        "connection.url=\u{1}jdbc:postgresql://h/d?sslkey=",
        "connection.url=jdbc:mysql://h/d?a=b&clientCertificateKeyStoreUrl=file://",
    ] {
        let check = |path: &str, team, is_kept| fixture.check_to_run("x", &format!("{setting}{path}"), team, is_kept);

        for path in ["~/shut/a", "~/open/%2e%2e/shut/a", "~/open/a?/../../shut/a"] {
            assert!(check(path, TEAM, false).is_err(), "{setting}{path}");
        }

        assert_eq!(check("~/open/a", TEAM, false), Ok(()));
        assert_eq!(check("~/shut/a", TEAM, true), Ok(()));
        assert_eq!(check("~/shut/a", None, false), Ok(()));
    }
}

#[test]
fn a_reference_cannot_add_a_key_file_to_a_stored_setting() {
    let fixture = Fixture::new();
    let url =
        |password: &str| fixture.config("x", &format!("url=jdbc:postgresql://h/d?sslkey=~/shut/a&password={password}"));

    let config = &url("${env:PASSWORD}");
    let allowed_paths = &fixture.allowed_paths;
    let submission = Submission { config, stored: Some(config), class: "x", allowed_paths, team_paths_setting: TEAM };

    assert_eq!(submission.check_resolved(&url("secret")), Ok(()));
    assert!(submission.check_resolved(&url("secret&sslkey=~/shut/b")).is_err());
}

#[test]
fn a_team_may_trust_the_authorities_of_the_system() {
    let fixture = Fixture::new();

    assert_eq!(fixture.check_to_run("x", "database.sslrootcert=system", TEAM, false), Ok(()));

    for setting in ["database.ssl-ca=/other/ca", "connection.url=jdbc:mysql://a/b?SSL_CA=/other/ca"] {
        assert!(fixture.check_to_run("x", setting, TEAM, false).is_err(), "{setting}");
    }
    assert!(fixture.check_to_run("x", "database.sslkey=system", TEAM, false).is_err());
}

#[test]
fn only_an_administrator_chooses_the_login_through_a_socket() {
    let fixture = Fixture::new();

    for prefix in ["connection", "database"] {
        let socket = format!("{prefix}.unix.socket=~/open");
        let login = format!("{socket}|{prefix}.user=app");
        let stored = fixture.config("x", &login);

        assert!(fixture.check("x", &login, None).is_err());
        assert!(fixture.check("x", &socket, Some(&stored)).is_err());
        assert!(fixture.check("x", &format!("{login}|driver.USER=root"), Some(&stored)).is_err());
        assert_eq!(fixture.check("x", &format!("{login}|tasks.max=2"), Some(&stored)), Ok(()));
    }
}

/// Returns settings for [`Fixture::config`], in which `@` stands for the prefix of an Iceberg catalog.
fn catalog(settings: &str) -> String {
    settings.replace('@', "iceberg.catalog.")
}

#[test]
fn iceberg_sink_needs_an_allowed_warehouse_and_its_own_login() {
    let fixture = Fixture::new();

    for (settings, is_allowed) in [
        ("@warehouse=~/open/lake", true),
        ("@warehouse=file://~/open/lake", true),
        ("@warehouse= ~/shut", false),
        ("@warehouse=~/open/out/lake", false),
        ("@uri=https://a|@warehouse=file:~/shut", false),
        ("@uri=https://a|@warehouse=lake|@token=t", true),
        ("@uri=https://a|gcs.credentials.path=~/open/key", false),
        ("@uri=https://a|@rest.auth.type=SigV4", false),
        ("@uri=https://a|@rest.sigv4-enabled=true|aws.access.key.id= ", false),
        ("@uri=https://a|@rest.sigv4-enabled=true|@s3.access-key-id=k", true),
    ] {
        assert_eq!(fixture.check(ICEBERG_SINK, &catalog(settings), None).is_ok(), is_allowed, "{settings}");
    }
}

#[test]
fn editor_keeps_but_cannot_redirect_an_administrators_catalog() {
    let fixture = Fixture::new();

    for settings in ["@warehouse=~/shut", "@uri=https://a|@rest.auth.type=sigv4"] {
        let stored = fixture.config(ICEBERG_SINK, &catalog(settings));
        let check =
            |change: &str| fixture.check(ICEBERG_SINK, &catalog(&format!("{settings}|{change}")), Some(&stored));

        assert!(check("schema.follow=true").is_ok(), "{settings}");
        assert!(check("table.name.format=hr.people").is_err(), "{settings}");
        assert!(check("@uri=https://b").is_err(), "{settings}");
    }

    let in_team = fixture.check_to_run(ICEBERG_SINK, &catalog("@warehouse=~/shut"), Some("teams.a.paths"), true);
    assert!(in_team.is_err_and(|error| error.0.contains("teams.a.paths")));
}

#[test]
fn catalog_cannot_come_from_a_file_that_an_editor_can_rewrite() {
    let fixture = Fixture::new();
    let path = fixture.root.path().join("open/values");

    for (name, is_allowed) in [("@warehouse", false), ("@rest.auth.type", false), ("@token", true)] {
        let setting = &catalog(name);
        let config = &fixture.config(ICEBERG_SINK, &format!("{setting}=${{file:~/open/values:a}}"));
        let allowed_paths = &fixture.allowed_paths;

        let submission =
            Submission { config, stored: None, class: ICEBERG_SINK, allowed_paths, team_paths_setting: None };
        let reference = FileReference { setting, path: path.to_str().unwrap(), is_restricted: false };
        assert_eq!(submission.check_unresolved(&[reference]).is_ok(), is_allowed, "{setting}");
    }
}
