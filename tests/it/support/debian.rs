//! Runs servers that are installed from Debian packages. Each server has its own data directory and runs under a
//! watchdog, a shell script that stops the server when its stdin closes.

use std::fs::{self, File, Permissions};
use std::io;
use std::net::TcpStream;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use super::unique;

/// The startup timeout, which allows for a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between readiness checks.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A shell script that runs the server in the background. When stdin closes, which happens no matter how the test
/// process exits, the script stops the server and removes its data. Each line on stdin kills the server and restarts it
/// with the same data.
const WATCHDOG: &str = r#"
signal=$1 directory=$2; shift 2
exec 3<&0
running=true
while $running; do
    "$@" </dev/null 3<&- &
    server=$!
    read -r word <&3 || running=false
    kill "-$signal" "$server"
    wait "$server"
done
rm -rf "$directory"
"#;

/// A server's temporary directory.
pub struct ServerDir {
    pub directory: PathBuf,
    /// The UID and GID to run the server as when the tests run as root, because the servers do not run as root.
    run_as_ids: Option<(u32, u32)>,
}

impl ServerDir {
    /// Creates the directory for `user`, the system user created by the server's package.
    pub fn new(name: &str, user: &str) -> Result<ServerDir, String> {
        let run_as_ids = run_as_ids(user)?;
        // Use the system temp directory, because the server's user may not have access to the build directory.
        let directory = std::env::temp_dir().join(unique(name));
        create_private_dir(&directory, run_as_ids).map_err(|error| format!("{}: {error}", directory.display()))?;
        Ok(ServerDir { directory, run_as_ids })
    }

    /// Returns the data directory that [`ServerDir::initialize`] populates.
    pub fn data(&self) -> String {
        self.directory.join("data").display().to_string()
    }

    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        if let Some((user, group)) = self.run_as_ids {
            command.gid(group).uid(user);
        }
        command.current_dir(&self.directory).stdin(Stdio::null());
        command
    }

    /// Runs a program that initializes the data directory.
    pub fn initialize(&self, program: &Path, arguments: &[&str]) -> Result<(), String> {
        let output = self.command(program).args(arguments).output();
        let output = output.map_err(|error| format!("{}: {error}", program.display()))?;
        if output.status.success() {
            return Ok(());
        }
        let printed = [output.stdout, output.stderr].concat();
        Err(format!("{}: {}", program.display(), String::from_utf8_lossy(&printed)))
    }

    /// Starts the server and returns its watchdog. `stop_signal` must stop the server immediately.
    pub fn start(&self, stop_signal: &str, program: &Path, arguments: &[&str]) -> Result<Child, String> {
        let to_error = |error: io::Error| format!("{}: {error}", program.display());
        let log = File::create(self.log()).map_err(to_error)?;
        let mut server = self.command(Path::new("sh"));
        server.args(["-c", WATCHDOG, "watchdog", stop_signal]).arg(&self.directory).arg(program).args(arguments);
        // In its own process group, the watchdog survives a signal that ends the test and can still clean up.
        server.process_group(0);
        server.stdin(Stdio::piped()).stdout(log.try_clone().map_err(to_error)?).stderr(log);
        server.spawn().map_err(to_error)
    }

    /// Waits until the server accepts connections and `responds` returns true.
    pub fn wait(&self, port: u16, responds: impl Fn() -> bool) -> Result<(), String> {
        let deadline = Instant::now() + START_TIMEOUT;
        while TcpStream::connect(("127.0.0.1", port)).is_err() || !responds() {
            if Instant::now() > deadline {
                let log = fs::read_to_string(self.log()).unwrap_or_default();
                return Err(format!("the server did not start within {} s:\n{log}", START_TIMEOUT.as_secs()));
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    fn log(&self) -> PathBuf {
        self.directory.join("log")
    }
}

/// Creates a directory that only its owner can access.
fn create_private_dir(directory: &Path, owner: Option<(u32, u32)>) -> io::Result<()> {
    fs::create_dir(directory)?;
    fs::set_permissions(directory, Permissions::from_mode(0o700))?;
    owner.map_or(Ok(()), |(user, group)| chown(directory, Some(user), Some(group)))
}

/// Returns the UID and GID of a user if this process runs as root, and `None` otherwise.
fn run_as_ids(name: &str) -> Result<Option<(u32, u32)>, String> {
    if !rustix::process::geteuid().is_root() {
        return Ok(None);
    }
    let users = fs::read_to_string("/etc/passwd").map_err(|error| format!("cannot read /etc/passwd: {error}"))?;
    let ids = users.lines().find_map(|line| {
        let fields: Vec<&str> = line.split(':').collect();
        let is_match = *fields.first()? == name;
        if is_match { Some((fields.get(2)?.parse().ok()?, fields.get(3)?.parse().ok()?)) } else { None }
    });
    ids.map(Some).ok_or_else(|| format!("the server cannot run as root, and user {name} does not exist"))
}
