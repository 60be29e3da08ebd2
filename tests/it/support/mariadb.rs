//! Runs a MariaDB server from Debian's packages on loopback, shared by all tests, or a MySQL server in its place.

use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;

use super::debian::ServerDir;
use super::process::free_port;
use super::run;

const INSTALL_PROGRAM: &str = "/usr/bin/mariadb-install-db";
const SERVER_PROGRAM: &str = "/usr/sbin/mariadbd";
const CLIENT_PROGRAM: &str = "/usr/bin/mariadb";
/// Names a `mysqld` that [`logging_server`] starts instead of MariaDB.
const MYSQL_VARIABLE: &str = "CONNECT_NODE_TEST_MYSQL";
/// Names a `mysqld` of version 9.6 or later, which logs the rows that foreign keys change.
const NEWEST_MYSQL_VARIABLE: &str = "CONNECT_NODE_TEST_NEWEST_MYSQL";
/// The system user created by Debian's package.
const USER: &str = "mysql";
/// Options that reduce memory use and disable disk syncs, because the data does not have to be durable.
const LIGHTWEIGHT_OPTIONS: &[&str] = &["--innodb-buffer-pool-size=32M", "--key-buffer-size=1M"];
const MARIADB_OPTIONS: &[&str] = &["--innodb-log-file-size=16M", "--aria-pagecache-buffer-size=8M", "--debug-no-sync"];
const MYSQL_OPTIONS: &[&str] = &[
    "--user=root",
    "--innodb-redo-log-capacity=16M",
    "--innodb-flush-method=nosync",
    "--performance-schema=OFF",
    "--mysqlx=OFF",
    "--sync-binlog=0",
    "--gtid-mode=ON",
    "--enforce-gtid-consistency=ON",
];
const LOG_OPTIONS: &[&str] =
    &["--server-id=1", "--log-bin=binlog", "--binlog-format=ROW", "--binlog-row-metadata=FULL"];

/// A running server. `root` needs no password.
pub struct MariaDb {
    pub port: u16,
    socket: String,
    /// The data directory, and the watchdog that stops the server when dropped. `None` for the shared server.
    owned: Option<(ServerDir, Child)>,
}

/// Returns the server that all tests of the run share, and starts it on first use.
pub fn mariadb() -> &'static MariaDb {
    static SHARED: OnceLock<MariaDb> = OnceLock::new();
    let start = || {
        let server = dedicated_mariadb(&[]);
        run::keep_alive(server.owned.expect("the server was just started").1);
        (server.port, server.socket)
    };
    SHARED.get_or_init(|| {
        let (port, socket) = run::once("mariadb", start);
        MariaDb { port, socket, owned: None }
    })
}

/// Starts a dedicated server with additional command-line options.
pub fn dedicated_mariadb(options: &[String]) -> MariaDb {
    let is_installed =
        [INSTALL_PROGRAM, SERVER_PROGRAM, CLIENT_PROGRAM].iter().all(|program| Path::new(program).exists());
    assert!(is_installed, "MariaDB is not installed; on Debian: apt install mariadb-server");
    let options: Vec<&str> = options.iter().map(String::as_str).collect();
    MariaDb::start(None, &options).unwrap_or_else(|error| panic!("cannot start MariaDB: {error}"))
}

/// Returns whether [`logging_server`] starts MySQL.
pub fn is_mysql() -> bool {
    std::env::var_os(MYSQL_VARIABLE).is_some()
}

/// Starts a dedicated server with a full row log and GTIDs. `options` override these defaults.
pub fn logging_server(options: &[&str]) -> MariaDb {
    start_logging(std::env::var(MYSQL_VARIABLE).ok().as_deref(), options)
}

/// Like [`logging_server`], for the newest MySQL. Returns `None` unless this run tests MySQL.
pub fn newest_mysql(options: &[&str]) -> Option<MariaDb> {
    let mysqld = std::env::var(NEWEST_MYSQL_VARIABLE).ok()?;

    Some(start_logging(Some(&mysqld), options))
}

fn start_logging(mysqld: Option<&str>, options: &[&str]) -> MariaDb {
    let server = MariaDb::start(mysqld, &[LOG_OPTIONS, options].concat());

    server.unwrap_or_else(|error| panic!("cannot start the server: {error}"))
}

impl MariaDb {
    fn start(mysqld: Option<&str>, options: &[&str]) -> Result<MariaDb, String> {
        // MySQL may be installed in root's home directory, which other users cannot enter.
        let (user, own_options) = if mysqld.is_some() { ("root", MYSQL_OPTIONS) } else { (USER, MARIADB_OPTIONS) };
        let dir = ServerDir::new("mariadb", user)?;

        let data_option = format!("--datadir={}", dir.data());
        // A starting server deletes the temporary tables in its directory, including those of other servers.
        let temporary_option = format!("--tmpdir={}", dir.directory.display());
        let common = [LIGHTWEIGHT_OPTIONS, own_options, &[&temporary_option]].concat();

        let install = match mysqld {
            Some(_) => &["--initialize-insecure"][..],
            // Disable host name lookups, both here and in the server, because DNS may be unavailable.
            None => &["--force", "--auth-root-authentication-method=normal", "--skip-test-db"],
        };
        let install = [&["--no-defaults", &data_option], install, &common].concat();
        dir.initialize(Path::new(mysqld.unwrap_or(INSTALL_PROGRAM)), &install)?;

        let port = free_port();
        let socket = dir.directory.join("socket").display().to_string();
        let (port_option, socket_option) = (format!("--port={port}"), format!("--socket={socket}"));
        let location = ["--no-defaults", "--bind-address=127.0.0.1", &port_option, &socket_option, &data_option];
        let behaviour = ["--skip-name-resolve", "--character-set-server=utf8mb4"];
        let arguments = [&location[..], &behaviour[..], &common, options].concat();
        let watchdog = dir.start("KILL", Path::new(mysqld.unwrap_or(SERVER_PROGRAM)), &arguments)?;
        let mariadb = MariaDb { port, socket, owned: None };
        dir.wait(port, || mariadb.try_run("SELECT 1").is_ok())?;
        Ok(MariaDb { owned: Some((dir, watchdog)), ..mariadb })
    }

    /// Kills and restarts the server, and waits until crash recovery has finished.
    pub fn kill_and_restart(&mut self) {
        // Change a setting that is lost on restart, so that the new server can be told from the old one.
        self.run("SET GLOBAL max_connections = 77");
        let (dir, watchdog) = self.owned.as_ref().expect("only a dedicated server can be killed");
        writeln!(watchdog.stdin.as_ref().expect("stdin is piped")).unwrap();
        let has_restarted = || self.try_run("SELECT @@max_connections").is_ok_and(|count| count != "77");
        dir.wait(self.port, has_restarted).unwrap_or_else(|error| panic!("cannot restart MariaDB: {error}"));
    }

    /// Runs each statement in its own transaction and returns the output.
    pub fn run(&self, sql: &str) -> String {
        self.try_run(sql).unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// Like `run`, but returns the error instead of panicking.
    pub fn try_run(&self, sql: &str) -> Result<String, String> {
        let mut client = Command::new(CLIENT_PROGRAM);
        // `--no-defaults` only takes effect as the first argument.
        client.args(["--no-defaults", "--user=root", "--socket", &self.socket, "--default-character-set=utf8mb4"]);
        client.args(["--batch", "--skip-column-names", "--execute", sql]).stdin(Stdio::null());
        let output = client.output().map_err(|error| format!("{CLIENT_PROGRAM}: {error}"))?;
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into_owned())
        }
    }
}
