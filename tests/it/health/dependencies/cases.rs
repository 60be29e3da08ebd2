//! Defines the table: each connector with each way in which its dependency can break.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use connect_backend::{ProducerRecord, TopicPartition};
use connect_object_store::store::{StoreFamily, StoreSettings};

use super::gate::{Gate, Mode};
use crate::acl;
use crate::support::broker::{Broker, BrokerOptions};
use crate::support::mariadb::{MariaDb, logging_server};
use crate::support::node::Setup;
use crate::support::object_stores::{ObjectStoreServer, ServerKind};
use crate::support::postgres::{Postgres, dedicated_postgres};
use crate::support::process::free_port;

const CDC: &str = "io.debezium.connector.postgresql.PostgresConnector";
const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";

/// The topic that gets a record every second, for the sinks.
const ORDERS: &str = "orders";

/// A plugin may fail if it is denied access or cannot start, as in Kafka Connect. It then needs a restart policy to
/// recover by itself.
const RESTARTS: [(&str, &str); 3] =
    [("restart.policy", "on-failure"), ("restart.backoff.max.ms", "5000"), ("restart.max.attempts", "1000")];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The dependency is fine, and the connector is idle.
    None,
    Down,
    /// The dependency is down before the connector is created.
    DownAtStart,
    Hangs,
    Denies,
    Rejects,
}

/// Turns a fault on and off.
pub enum Switch {
    None,
    Gate(Gate, Mode),
    /// The statements for on and for off.
    Postgres(Arc<Postgres>, [String; 2]),
    MariaDb(Arc<MariaDb>, [String; 2]),
    /// Denies access to this topic.
    Acl(Arc<Broker>, String),
    /// A symbolic link, with its targets for on and for off.
    Link(PathBuf, [PathBuf; 2]),
    /// A named pipe, which has no reader until the fault is turned off.
    Pipe(PathBuf),
}

impl Switch {
    pub async fn set(&self, is_on: bool) {
        let index = usize::from(!is_on);

        match self {
            Switch::None => {}
            Switch::Pipe(pipe) if is_on => assert!(Command::new("mkfifo").arg(pipe).status().unwrap().success()),
            Switch::Pipe(pipe) => {
                let pipe = pipe.clone();
                std::thread::spawn(move || std::io::copy(&mut File::open(pipe)?, &mut std::io::sink()));
            }
            Switch::Gate(gate, mode) => gate.set_mode([*mode, Mode::Open][index]),
            Switch::Postgres(server, sql) => _ = tokio::task::block_in_place(|| server.run(&sql[index])),
            Switch::MariaDb(server, sql) => _ = tokio::task::block_in_place(|| server.run(&sql[index])),
            Switch::Acl(broker, topic) => {
                let arguments = ["--operation", "All", "--topic", topic, "--force"];
                acl::change(broker, ["--add", "--remove"][index], "deny", "ANONYMOUS", &arguments).await;
            }
            Switch::Link(link, targets) => {
                let new_link = link.with_extension("new");
                std::os::unix::fs::symlink(&targets[index], &new_link).unwrap();
                std::fs::rename(new_link, link).unwrap();
            }
        }
    }
}

pub struct Case {
    pub name: String,
    pub config: Vec<(String, String)>,
    pub fault: Fault,
    pub switch: Switch,
    /// The reason of the health must contain one of these.
    pub causes: Vec<String>,
    /// Whether the connector is created after its fault has been turned on.
    pub starts_late: bool,
}

impl Case {
    fn new(connector: &str, class: &str, fault: Fault) -> Case {
        let (name, starts_late) = (format!("{connector}_{fault:?}").to_lowercase(), fault == Fault::DownAtStart);
        let case = Case { name, config: Vec::new(), fault, switch: Switch::None, causes: Vec::new(), starts_late };
        let case = case.with(&[("connector.class", class), ("value.converter", JSON)]);

        if matches!(fault, Fault::Denies | Fault::DownAtStart) { case.with(&RESTARTS) } else { case }
    }

    /// Returns a sink that has records to write, unless it has no fault.
    fn sink(connector: &str, class: &str, fault: Fault) -> Case {
        Case::new(connector, class, fault).with(&[("topics", if fault == Fault::None { "empty" } else { ORDERS })])
    }

    fn with(mut self, settings: &[(&str, &str)]) -> Case {
        self.config.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        self
    }

    fn broken_by(self, switch: Switch, causes: &[&str]) -> Case {
        Case { switch, causes: causes.iter().map(|cause| (*cause).to_owned()).collect(), ..self }
    }

    /// Lets the gate cause a fault of the network. The reason must then name the gate's address.
    fn behind(self, gate: &Gate) -> Case {
        let mode = match self.fault {
            Fault::Down | Fault::DownAtStart => Mode::Down,
            Fault::Hangs => Mode::Frozen,
            Fault::None | Fault::Denies | Fault::Rejects => return self,
        };

        self.broken_by(Switch::Gate(gate.clone(), mode), &[&gate.port.to_string()])
    }
}

/// The servers that the connectors depend on.
pub struct Servers {
    /// The worker's cluster, which is also the source cluster of the mirrors.
    pub broker: Arc<Broker>,
    /// The gates of the broker's listeners for [`Fault::Down`] and [`Fault::Hangs`].
    broker_gates: [Gate; 2],
    postgres: Arc<Postgres>,
    mariadb: Arc<MariaDb>,
    store: ObjectStoreServer,
}

impl Servers {
    pub async fn start() -> Servers {
        let (names, broker_gates) = (["DOWN", "HANGS"], [Gate::start(0), Gate::start(0)]);
        let properties = [
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned(),
            "allow.everyone.if.no.acl.found=true".to_owned(),
        ];
        let options = BrokerOptions {
            listeners: names.map(|name| (name, "PLAINTEXT")).into(),
            advertised: names.into_iter().zip(broker_gates.iter().map(|gate| gate.port)).collect(),
            properties: properties.into(),
            ..BrokerOptions::default()
        };

        let start =
            || (dedicated_postgres(), logging_server(&[]), ObjectStoreServer::start(ServerKind::SeaweedFs, free_port));
        let (broker, others) = tokio::join!(Broker::start_with(options), tokio::task::spawn_blocking(start));
        let (postgres, mariadb, store) = others.unwrap();

        names.iter().zip(&broker_gates).for_each(|(name, gate)| gate.set_target(broker.listener_port(name)));
        Servers { broker: broker.into(), broker_gates, postgres: postgres.into(), mariadb: mariadb.into(), store }
    }

    /// Creates the tables, users, topics and files of all cases, and returns the cases.
    pub async fn cases(&self, directory: &Path) -> Vec<Case> {
        use Fault::{Denies, Down, DownAtStart, Hangs, Rejects};

        let setup = Setup::on(self.broker.bootstrap());
        setup.create_topic("empty", 1).await;
        setup.create_topic(ORDERS, 1).await;

        let mut cases = without_dependency(self.broker.bootstrap());
        cases.extend(files(directory));

        for fault in [Fault::None, Down, DownAtStart, Hangs, Denies] {
            cases.extend([self.cdc("cdc", "native", fault), self.mariadb_cdc(fault)]);
            cases.extend([self.postgres_source(fault), self.mariadb_source(fault), self.store_source(fault).await]);
        }

        for fault in [Fault::None, Down, DownAtStart, Hangs, Denies, Rejects] {
            cases.extend([self.postgres_sink(fault), self.mariadb_sink(fault), self.store_sink(fault)]);
        }

        for fault in [Fault::None, Down, Hangs, Denies] {
            cases.extend(self.mirror(&setup, fault).await);
            // Debezium's validation logs in, so it cannot be created while its database is down.
            cases.push(self.cdc("debezium", "java", fault));
        }

        cases
    }

    /// Creates a user and a table that have the name of the case, and returns the gate to connect through.
    fn on_postgres(&self, case: Case) -> (Case, Gate) {
        let (name, gate) = (&case.name, Gate::start(self.postgres.port));
        self.postgres.run(&format!(
            "CREATE ROLE {name} LOGIN SUPERUSER; CREATE TABLE {name} (id serial PRIMARY KEY, item text); \
             INSERT INTO {name} (item) VALUES ('')"
        ));

        let (statements, cause) = match case.fault {
            Fault::Denies => {
                let end = format!("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{name}'");
                let deny = format!("BEGIN; ALTER ROLE {name} NOLOGIN; COMMIT; {end}");
                ([deny, format!("ALTER ROLE {name} LOGIN")], "not permitted to log in")
            }
            Fault::Rejects => {
                let add = format!("ALTER TABLE {name} ADD CONSTRAINT never CHECK (false) NOT VALID");
                ([add, format!("ALTER TABLE {name} DROP CONSTRAINT never")], "rejects 100%")
            }
            _ => return (case.behind(&gate), gate),
        };

        (case.broken_by(Switch::Postgres(self.postgres.clone(), statements), &[cause]), gate)
    }

    /// Like [`Servers::on_postgres`], with a database of that name too.
    fn on_mariadb(&self, case: Case) -> (Case, Gate) {
        let (name, gate) = (case.name.clone(), Gate::start(self.mariadb.port));
        self.mariadb.run(&format!(
            "CREATE DATABASE {name}; CREATE USER {name}; GRANT ALL ON {name}.* TO {name}; \
             CREATE TABLE {name}.{name} (id int NOT NULL AUTO_INCREMENT PRIMARY KEY, item text); \
             INSERT INTO {name}.{name} (item) VALUES ('')"
        ));

        let (statements, cause) = match case.fault {
            Fault::Denies => {
                let deny = format!("ALTER USER {name} ACCOUNT LOCK; KILL USER {name}");
                ([deny, format!("ALTER USER {name} ACCOUNT UNLOCK")], "locked")
            }
            Fault::Rejects => {
                let alter = format!("ALTER TABLE {name}.{name}");
                let add = format!("SET check_constraint_checks = 0; {alter} ADD CONSTRAINT never CHECK (item = '')");
                ([add, format!("{alter} DROP CONSTRAINT never")], "rejects 100%")
            }
            _ => return (case.behind(&gate), gate),
        };

        (case.broken_by(Switch::MariaDb(self.mariadb.clone(), statements), &[cause]), gate)
    }

    fn mariadb_cdc(&self, fault: Fault) -> Case {
        let (case, gate) = self.on_mariadb(Case::new("maria_cdc", "connect.node.MySqlCdcSourceConnector", fault));
        let name = case.name.clone();
        self.mariadb.run(&format!("GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO {name}"));

        case.with(&[
            ("key.converter", JSON),
            ("database.hostname", "127.0.0.1"),
            ("database.port", &gate.port.to_string()),
            ("database.user", &name),
            ("database.include.list", &name),
            ("topic.prefix", &name),
        ])
    }

    fn cdc(&self, connector: &str, runtime: &str, fault: Fault) -> Case {
        let (case, gate) = self.on_postgres(Case::new(connector, CDC, fault));
        let name = case.name.clone();

        let case = case.with(&[
            ("plugin.runtime", runtime),
            ("database.hostname", "127.0.0.1"),
            ("database.port", &gate.port.to_string()),
            ("database.user", &name),
            ("database.password", "unchecked"),
            ("database.dbname", "postgres"),
            ("plugin.name", "pgoutput"),
            ("slot.name", &name),
            ("publication.name", &name),
            ("publication.autocreate.mode", "filtered"),
            ("table.include.list", &format!("public.{name}")),
            ("topic.prefix", &name),
        ]);

        // Debezium gives up when its own retries are exhausted.
        if runtime == "java" { case.with(&RESTARTS) } else { case }
    }

    fn with_postgres_url(&self, case: Case) -> Case {
        let (case, gate) = self.on_postgres(case);
        let url = format!("jdbc:postgresql://127.0.0.1:{}/postgres?user={}", gate.port, case.name);

        case.with(&[("connection.url", &url)])
    }

    fn with_mariadb_url(&self, case: Case) -> Case {
        let (case, gate) = self.on_mariadb(case);
        let url = format!("jdbc:mariadb://127.0.0.1:{}/{name}?user={name}", gate.port, name = case.name);

        case.with(&[("connection.url", &url)])
    }

    fn postgres_source(&self, fault: Fault) -> Case {
        self.with_postgres_url(jdbc_source("postgres_source", fault))
    }

    fn mariadb_source(&self, fault: Fault) -> Case {
        self.with_mariadb_url(jdbc_source("maria_source", fault))
    }

    fn postgres_sink(&self, fault: Fault) -> Case {
        self.with_postgres_url(jdbc_sink("postgres_sink", fault))
    }

    fn mariadb_sink(&self, fault: Fault) -> Case {
        self.with_mariadb_url(jdbc_sink("maria_sink", fault))
    }

    fn on_store(&self, mut case: Case) -> Case {
        let gate = Gate::start(self.store.port);
        case.config.extend(self.store.settings(&case.name));
        let case = case.with(&[("store.endpoint", &format!("http://127.0.0.1:{}", gate.port))]);

        let (status, code) = match case.fault {
            Fault::Down | Fault::DownAtStart => {
                return case.broken_by(Switch::Gate(gate, Mode::Down), &["Connection refused"]);
            }
            Fault::Hangs => return case.broken_by(Switch::Gate(gate, Mode::Frozen), &["no response from s3://"]),
            Fault::Denies => (403, "AccessDenied"),
            Fault::Rejects => (503, "SlowDown"),
            Fault::None => return case,
        };

        case.broken_by(Switch::Gate(gate, Mode::HttpError(status, code)), &[code, &status.to_string(), "denied"])
    }

    async fn store_source(&self, fault: Fault) -> Case {
        let case = Case::new("store_source", "ObjectStoreSource", fault).with(&[("topic", "rows")]);

        let store = StoreSettings::parse(StoreFamily::Native, &self.store.settings(&case.name)).unwrap();
        store.open().unwrap().put("rows.jsonl", "{}\n".into()).await.unwrap();

        self.on_store(case)
    }

    /// The sink only buffers its records, because its files are an hour long.
    fn store_sink(&self, fault: Fault) -> Case {
        let settings = [("format", "jsonl"), ("file.max.age.ms", "3600000")];
        self.on_store(Case::sink("store_sink", "ObjectStoreSink", fault).with(&settings))
    }

    /// Returns a mirror's source and checkpoint connectors.
    async fn mirror(&self, setup: &Setup, fault: Fault) -> Vec<Case> {
        let name = format!("{fault:?}").to_lowercase();
        let (topic, group, target) = (format!("events-{name}"), format!("readers-{name}"), format!("to-{name}"));

        setup.create_topic(&topic, 1).await;
        setup.write(&[ProducerRecord::keyed(&*topic, "key", Some("1".into()))]).await;
        setup.backend().committed_offsets().commit(&group, &[(TopicPartition::new(&*topic, 0), 1)]).await.unwrap();

        let gate = [Fault::Down, Fault::Hangs].iter().zip(&self.broker_gates).find(|(known, _)| **known == fault);
        let source = gate.map_or(self.broker.bootstrap().to_owned(), |(_, gate)| format!("127.0.0.1:{}", gate.port));

        let case = |(kind, needed_topic): (&str, String)| {
            let class = format!("org.apache.kafka.connect.mirror.Mirror{kind}Connector");
            let case = Case::new(&format!("mirror_{kind}"), &class, fault).with(&[
                ("plugin.runtime", "native"),
                ("value.converter", "org.apache.kafka.connect.converters.ByteArrayConverter"),
                ("source.cluster.alias", &format!("from-{name}")),
                ("target.cluster.alias", &target),
                ("source.cluster.bootstrap.servers", &source),
                ("target.cluster.bootstrap.servers", self.broker.bootstrap()),
                ("topics", &topic),
                ("groups", &group),
                ("heartbeats.replication.enabled", "false"),
                ("sync.topic.acls.enabled", "false"),
                ("replication.factor", "1"),
                ("offset-syncs.topic.replication.factor", "1"),
                ("checkpoints.topic.replication.factor", "1"),
            ]);

            match (gate, fault) {
                (Some((_, gate)), _) => case.behind(gate),
                (None, Fault::Denies) => case.broken_by(Switch::Acl(self.broker.clone(), needed_topic), &["uthoriz"]),
                (None, _) => case,
            }
        };

        let needs = [("Source", topic.clone()), ("Checkpoint", format!("mm2-offset-syncs.{target}.internal"))];
        needs.map(case).into()
    }
}

fn jdbc_source(connector: &str, fault: Fault) -> Case {
    let case = Case::new(connector, "JdbcSourceConnector", fault);
    let table = case.name.clone();

    case.with(&[("mode", "incrementing"), ("incrementing.column.name", "id"), ("table.whitelist", &table)])
}

fn jdbc_sink(connector: &str, fault: Fault) -> Case {
    let case = Case::sink(connector, "JdbcSinkConnector", fault);
    let table = case.name.clone();
    let tolerance = [("errors.tolerance", "all"), ("errors.log.enable", "true")];

    let case = case.with(&[("table.name.format", &table), ("fields.whitelist", "item")]);
    if fault == Fault::Rejects { case.with(&tolerance) } else { case }
}

/// Copies the table of an idle source into a directory. `tests/iceberg-rest` has the faults of a REST catalog.
fn iceberg_sink(fault: Fault) -> Case {
    Case::new("iceberg", "connect.node.IcebergCopySinkConnector", fault).with(&[
        ("topics", "maria_cdc_none.maria_cdc_none.maria_cdc_none"),
        ("key.converter", JSON),
        ("iceberg.control.commit.interval-ms", "1000"),
    ])
}

/// Returns the connectors that depend on nothing but the worker's own cluster.
fn without_dependency(bootstrap: &str) -> Vec<Case> {
    let heartbeats = [
        ("plugin.runtime", "native"),
        ("value.converter", "org.apache.kafka.connect.converters.ByteArrayConverter"),
        ("source.cluster.alias", "a"),
        ("target.cluster.alias", "b"),
        ("source.cluster.bootstrap.servers", bootstrap),
        ("target.cluster.bootstrap.servers", bootstrap),
        ("heartbeats.topic.replication.factor", "1"),
    ];

    vec![
        Case::new("datagen", "DatagenSource", Fault::None).with(&[
            ("topic", ORDERS),
            ("template", "orders"),
            ("rate", "1"),
        ]),
        Case::new("numbers", "VerifiableSourceConnector", Fault::None)
            .with(&[("topic", "numbers"), ("throughput", "1")]),
        Case::sink("verifier", "VerifiableSinkConnector", Fault::None),
        Case::new("heartbeats", "org.apache.kafka.connect.mirror.MirrorHeartbeatConnector", Fault::None)
            .with(&heartbeats),
    ]
}

/// Returns the connectors of local files. They keep their files open, so a fault has to be there before they start.
/// Permissions are not among the faults, because the tests may run as root.
fn files(directory: &Path) -> Vec<Case> {
    let input = directory.join("input");
    std::fs::create_dir(&input).unwrap();
    std::fs::write(input.join("lines"), "one\n").unwrap();

    let linked = |case: Case, setting: &str, fine: PathBuf| {
        let link = directory.join(&case.name);
        std::os::unix::fs::symlink(&fine, &link).unwrap();
        let case = case.with(&[(setting, &link.display().to_string())]);

        if case.fault == Fault::None {
            return case;
        }

        let cause = case.name.clone();
        case.broken_by(Switch::Link(link, [directory.join("missing/file"), fine]), &[&cause])
    };

    let mut cases = Vec::new();

    for fault in [Fault::None, Fault::DownAtStart] {
        let source = |connector, class| Case::new(connector, class, fault).with(&[("topic", "lines")]);
        cases.push(linked(source("file_source", "FileStreamSource"), "file", input.join("lines")));
        cases.push(linked(source("directory", "DirectorySource"), "directory", input.clone()));
        cases.push(linked(Case::sink("file_sink", "FileStreamSink", fault), "file", "/dev/null".into()));

        let warehouse = directory.join(format!("warehouse-{fault:?}"));
        std::fs::create_dir(&warehouse).unwrap();
        cases.push(linked(iceberg_sink(fault), "iceberg.catalog.warehouse", warehouse));
    }

    let pipe = directory.join("pipe");
    let hanging = Case::sink("file_sink", "FileStreamSink", Fault::Hangs).with(&[("file", pipe.to_str().unwrap())]);
    cases.push(Case { starts_late: true, ..hanging.broken_by(Switch::Pipe(pipe), &["pipe to accept data"]) });

    cases
}
