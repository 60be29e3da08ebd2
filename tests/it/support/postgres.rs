//! Runs a PostgreSQL server on loopback, with logical decoding enabled, shared by all tests.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;

use super::debian::ServerDir;
use super::process::free_port;
use super::run;

/// The variable that names the `bin` directory of the version to test.
const BIN_DIR_VARIABLE: &str = "CONNECT_NODE_TEST_POSTGRES";
/// The directory in which Debian installs the binaries of each version.
const INSTALL_DIR: &str = "/usr/lib/postgresql";
/// The system user created by Debian's package, also used as the database user.
const USER: &str = "postgres";
const SETTINGS: &[&str] =
    &["-c", "wal_level=logical", "-c", "fsync=off", "-c", "max_replication_slots=20", "-c", "max_wal_senders=20"];

/// A running server.
pub struct Postgres {
    pub port: u16,
    bin_dir: PathBuf,
    /// Stops the server when dropped. `None` for the shared server.
    watchdog: Option<Child>,
}

/// Returns the server that all tests of the run share, and starts it on first use.
pub fn postgres() -> &'static Postgres {
    static SHARED: OnceLock<Postgres> = OnceLock::new();
    let start = || {
        let server = dedicated_postgres();
        run::keep_alive(server.watchdog.expect("the server was just started"));
        server.port
    };
    SHARED.get_or_init(|| Postgres { port: run::once("postgres", start), bin_dir: require_bin_dir(), watchdog: None })
}

/// Starts a dedicated server, for a test that crashes or reconfigures it.
pub fn dedicated_postgres() -> Postgres {
    dedicated_postgres_with(&[])
}

/// Takes further arguments for the server.
pub fn dedicated_postgres_with(arguments: &[&str]) -> Postgres {
    Postgres::start(require_bin_dir(), arguments).unwrap_or_else(|error| panic!("cannot start PostgreSQL: {error}"))
}

/// Starts a dedicated server of Debian's version, which is older than the one that CI selects.
#[cfg(feature = "slow-tests")]
pub fn debian_postgres() -> Postgres {
    let bin_dir = debian_bin_dir().unwrap_or_else(require_bin_dir);

    Postgres::start(bin_dir, &[]).unwrap_or_else(|error| panic!("cannot start PostgreSQL: {error}"))
}

fn require_bin_dir() -> PathBuf {
    bin_dir().expect("PostgreSQL is not installed; on Debian: apt install postgresql")
}

/// Returns the `bin` directory of the selected version, or else of the newest one from Debian.
fn bin_dir() -> Option<PathBuf> {
    std::env::var_os(BIN_DIR_VARIABLE).map(PathBuf::from).or_else(debian_bin_dir)
}

fn debian_bin_dir() -> Option<PathBuf> {
    let versions = fs::read_dir(INSTALL_DIR).ok()?.filter_map(|entry| Some(entry.ok()?.path().join("bin")));
    versions.filter(|bin_dir| bin_dir.join("initdb").exists()).max()
}

impl Postgres {
    fn start(bin_dir: PathBuf, arguments: &[&str]) -> Result<Postgres, String> {
        let dir = ServerDir::new("postgres", USER)?;
        let data = dir.data();
        let initdb_args = ["-A", "trust", "-U", USER, "-E", "UTF8", "--locale=C.UTF-8", "-N", "-D", &data];
        dir.initialize(&bin_dir.join("initdb"), &initdb_args)?;

        Postgres::serve(bin_dir, &dir, arguments)
    }

    /// Starts a streaming standby, which reaches this server at `port`.
    #[cfg(feature = "slow-tests")]
    pub fn start_standby(&self, port: u16) -> Postgres {
        let dir = ServerDir::new("standby", USER).unwrap();
        let arguments = ["-h", "127.0.0.1", "-p", &port.to_string(), "-U", USER, "-RN", "-cfast", "-D", &dir.data()];
        dir.initialize(&self.bin_dir.join("pg_basebackup"), &arguments).unwrap();

        Postgres::serve(self.bin_dir.clone(), &dir, &[]).unwrap()
    }

    fn serve(bin_dir: PathBuf, dir: &ServerDir, arguments: &[&str]) -> Result<Postgres, String> {
        let (data, socket_dir) = (dir.data(), dir.directory.display().to_string());
        let port = free_port();
        let port_text = port.to_string();
        let location_args = ["-D", &data, "-k", &socket_dir, "-h", "127.0.0.1", "-p", &port_text];
        let arguments = [&location_args[..], SETTINGS, arguments].concat();
        let watchdog = dir.start("QUIT", &bin_dir.join("postgres"), &arguments)?;
        let postgres = Postgres { port, bin_dir, watchdog: Some(watchdog) };
        dir.wait(port, || postgres.try_run("SELECT 1").is_ok())?;
        Ok(postgres)
    }

    /// Returns the major version, such as 18.
    pub fn version(&self) -> u32 {
        let version = self.run("SELECT current_setting('server_version_num')::int / 10000");

        version.parse().expect("the version is a number")
    }

    /// Runs each statement in its own transaction and returns the output.
    pub fn run(&self, sql: &str) -> String {
        self.try_run(sql).unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// Like `run`, but returns the error instead of panicking.
    pub fn try_run(&self, sql: &str) -> Result<String, String> {
        self.psql("postgres", sql)
    }

    /// Like `run`, in another database.
    pub fn run_in(&self, database: &str, sql: &str) -> String {
        self.psql(database, sql).unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// Returns a command that runs pgbench on a database.
    #[cfg(feature = "slow-tests")]
    pub fn pgbench(&self, database: &str, options: &[&str]) -> Command {
        let mut pgbench = Command::new(self.bin_dir.join("pgbench"));

        pgbench.args(["-h", "127.0.0.1", "-p", &self.port.to_string(), "-U", USER]).args(options).arg(database);
        pgbench
    }

    /// Returns the statements that this version's `pg_dump` prints for a database, without the sink's own schema.
    #[cfg(feature = "slow-tests")]
    pub fn dump_schema(&self, url: &str) -> String {
        let mut dump = Command::new(self.bin_dir.join("pg_dump"));
        let output = dump.args(["--schema-only", "--exclude-schema=__connect", url]).output().unwrap();
        assert!(output.status.success(), "{output:?}");

        let script = String::from_utf8(output.stdout).unwrap();
        script.lines().filter(|line| !line.starts_with(['-', '\\'])).flat_map(|line| [line, "\n"]).collect()
    }

    /// Like `try_run`, in another database.
    pub fn psql(&self, database: &str, sql: &str) -> Result<String, String> {
        self.psql_with(database, sql.split_inclusive(';').flat_map(|statement| ["-c", statement]))
    }

    /// Like `psql`, for a script that may have psql's own commands and quoted semicolons.
    #[cfg(feature = "slow-tests")]
    pub fn run_script(&self, database: &str, script: &str) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, script).unwrap();

        self.psql_with(database, ["-f", file.path().to_str().unwrap()])
    }

    fn psql_with<'a>(&self, database: &str, arguments: impl IntoIterator<Item = &'a str>) -> Result<String, String> {
        let mut psql = Command::new(self.bin_dir.join("psql"));
        psql.args(["-h", "127.0.0.1", "-p", &self.port.to_string(), "-U", USER, "-d", database]);
        psql.args(["-v", "ON_ERROR_STOP=1", "-qAtX"]).args(arguments).stdin(Stdio::null());
        let output = psql.output().map_err(|error| format!("psql: {error}"))?;
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into_owned())
        }
    }
}
