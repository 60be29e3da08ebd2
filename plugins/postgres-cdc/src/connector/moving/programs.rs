//! Finds and runs `pg_dump` and `pg_restore`.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use std::{env, fs, io};

use connect_sql::url::ServerConfig;
use tokio::io::{AsyncReadExt, copy, sink};
use tokio::process::Command;
use tokio::time::timeout;

use super::libpq::{Login, private_directory};

/// Where distributions install each version: a directory, and the prefix of its entries.
const INSTALLATIONS: [(&str, &str); 8] = [
    ("/usr/lib/postgresql", ""),
    ("/usr", "pgsql-"),
    ("/usr/lib", "postgresql"),
    ("/usr/libexec", "postgresql"),
    ("/usr/local", "pgsql"),
    ("/usr/local/opt", "postgresql"),
    ("/opt/homebrew/opt", "postgresql"),
    ("/opt/homebrew/opt", "libpq"),
];

/// From each of these versions on, `pg_restore` sets a parameter that older servers reject.
const INCOMPATIBLE_VERSIONS: [u32; 2] = [12, 17];

const VERSION_TIMEOUT: Duration = Duration::from_secs(5);
const MESSAGE_BYTES_MAX: u64 = 16 << 10;

/// The database's name comes from the environment, where it cannot be taken for a connection string.
const CONNECTION: [&str; 2] = ["--no-password", "--dbname=application_name=connect-node"];

const DUMP_OPTIONS: [&str; 8] = [
    "--schema-only",
    "--format=custom",
    "--quote-all-identifiers",
    "--no-publications",
    "--no-subscriptions",
    "--exclude-schema=__connect",
    "--exclude-table=*.__connect_*",
    "--lock-wait-timeout=20000",
];

/// Only a verbose script has the OIDs of its entries.
const SCRIPT_OPTIONS: [&str; 2] = ["--verbose", "--no-tablespaces"];

/// A directory that has both programs.
pub(super) struct Programs {
    directory: PathBuf,
    pub version: u32,
}

impl Programs {
    /// Returns the installed programs, newest first.
    pub async fn find() -> Vec<Programs> {
        let mut found = Vec::new();

        for directory in directories() {
            let mut programs = Programs { directory, version: 0 };
            let output = timeout(VERSION_TIMEOUT, programs.command("pg_dump").arg("--version").output()).await;

            if let Ok(Ok(output)) = output
                && let Some(version) = parse_version(&String::from_utf8_lossy(&output.stdout))
            {
                programs.version = version;
                found.push(programs);
            }
        }

        found.sort_by_key(|programs| std::cmp::Reverse(programs.version));
        found
    }

    /// Returns the statements that `pg_restore` would run, with a comment before each entry of the archive.
    pub async fn script(&self, source: &ServerConfig) -> io::Result<String> {
        let directory = private_directory()?;
        let [archive, script] = ["archive", "script"].map(|name| directory.path().join(name));

        // This setting decides how `pg_dump` writes a backslash.
        let options = source.session_options.as_deref().unwrap_or_default();
        let session_options = Some(format!("{options} -c standard_conforming_strings=on"));
        self.dump(&ServerConfig { session_options, ..source.clone() }, &["--encoding=UTF8"], &archive).await?;

        run(self.command("pg_restore").args(SCRIPT_OPTIONS).arg("--file").args([&script, &archive])).await?;
        tokio::fs::read_to_string(&script).await
    }

    async fn dump(&self, source: &ServerConfig, options: &[&str], archive: &Path) -> io::Result<()> {
        let login = Login::new(source)?;

        let mut dump = self.command("pg_dump");
        dump.envs(login.variables.clone()).args(CONNECTION).args(DUMP_OPTIONS).args(options);
        run(dump.arg("--file").arg(archive)).await
    }

    fn command(&self, program: &str) -> Command {
        let inherited = env::vars_os().filter(|(name, _)| name == "PATH" || name == "LD_LIBRARY_PATH");

        let mut command = Command::new(self.directory.join(program));
        command.env_clear().envs(inherited).stdin(Stdio::null()).kill_on_drop(true);
        command
    }
}

/// Returns whether programs of a major version can dump the source and restore into the target.
pub(super) fn is_suitable(version: u32, source: u32, target: u32) -> bool {
    version >= source && INCOMPATIBLE_VERSIONS.iter().all(|first| version < *first || target >= *first)
}

/// The path comes last, because Debian has wrappers there that choose a version by themselves.
fn directories() -> Vec<PathBuf> {
    let mut directories = Vec::new();

    for (parent, prefix) in INSTALLATIONS {
        let entries = fs::read_dir(parent).into_iter().flatten().flatten();
        let versions = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));

        directories.extend(versions.flat_map(|entry| [entry.path().join("bin"), entry.path()]));
    }
    directories.extend(env::split_paths(&env::var_os("PATH").unwrap_or_default()));

    directories.retain(|it| it.is_absolute() && it.join("pg_dump").is_file() && it.join("pg_restore").is_file());
    directories
}

/// Reads a line such as `pg_dump (PostgreSQL) 15.4 (Debian 15.4-1)`.
fn parse_version(line: &str) -> Option<u32> {
    line.split_once(") ")?.1.split(|character: char| !character.is_ascii_digit()).next()?.parse().ok()
}

async fn run(command: &mut Command) -> io::Result<()> {
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;

    let mut message = Vec::new();
    if let Some(stderr) = &mut child.stderr {
        stderr.take(MESSAGE_BYTES_MAX).read_to_end(&mut message).await?;
        copy(stderr, &mut sink()).await?;
    }

    let status = child.wait().await?;
    if status.success() {
        return Ok(());
    }

    // The failed statement is omitted, because it may have a password, as in a user mapping.
    let message = String::from_utf8_lossy(&message);
    let lines = message.lines().take_while(|line| !line.starts_with("LINE ") && !line.contains("Command was:"));
    let cause = lines.map(str::trim).collect::<Vec<_>>().join(" ");

    let program = Path::new(command.as_std().get_program()).display();
    Err(io::Error::other(format!("{program} has failed ({status}): {cause:.1000}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_must_suit_both_servers() {
        assert_eq!(parse_version("pg_dump (PostgreSQL) 15.4 (Debian 15.4-1)"), Some(15));
        assert_eq!(parse_version("pg_dump (PostgreSQL) 19beta1"), Some(19));

        let suitable = |source, target| (10..=18).filter(|it| is_suitable(*it, source, target)).collect::<Vec<_>>();
        assert_eq!(suitable(15, 18), [15, 16, 17, 18]);
        assert_eq!(suitable(15, 15), [15, 16]);
        assert_eq!(suitable(10, 11), [10, 11]);
        assert!(suitable(18, 15).is_empty());
    }
}
