//! Scans new or changed plugin locations (the jars and directories in `plugin.path`). The scan runs in a JVM with the
//! host, which prints one descriptor line for each plugin that it finds.

use std::collections::VecDeque;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use rustix::process::Signal;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::runtime::Builder;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::super::log::without_options;
use super::descriptor::PluginDescriptor;

/// Maximum number of concurrent JVMs when locations are scanned separately.
const CONCURRENT_SCANS_MAX: usize = 4;
/// Limit on a scan's standard output. A hundred plugins take a few hundred kilobytes.
const OUTPUT_BYTES_MAX: u64 = 256 << 20;
/// Maximum length of a line read from standard error.
const ERROR_BYTES_MAX: u64 = 8 << 10;
/// Number of trailing standard error lines kept to explain a failed scan.
const ERROR_LINES: usize = 5;

/// The error for a scan that was terminated by a signal, such as Ctrl-C on the worker. It does not indicate a problem
/// with the jars.
pub(super) const INTERRUPTED: &str = "the JVM was interrupted by a signal; the next start will retry";

/// The descriptor lines for a location, or an error message.
pub(super) type ScanResult = Result<Vec<String>, String>;

/// Builds the command that scans the given locations.
pub(super) type ScanCommand<'a> = &'a (dyn Fn(&[String]) -> Command + Sync);

/// Scans all locations in one JVM. If that fails, scans each location in its own JVM, so that one broken location does
/// not affect the others. Each scan may run for up to `limit`. Only [`CONCURRENT_SCANS_MAX`] run at a time, and the
/// others wait up to `limit` to start.
pub(super) fn scan_locations(locations: &[String], limit: Duration, make_command: ScanCommand<'_>) -> Vec<ScanResult> {
    let run_scans = || -> io::Result<Vec<ScanResult>> {
        Ok(Builder::new_current_thread().enable_all().build()?.block_on(scan_with_fallback(
            locations,
            limit,
            make_command,
        )))
    };
    // Use a separate thread: the caller may be inside a tokio runtime, where `block_on` would panic.
    let joined = thread::scope(|scope| scope.spawn(run_scans).join());
    let results = joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    results.unwrap_or_else(|error| vec![Err(error.to_string()); locations.len()])
}

async fn scan_with_fallback(locations: &[String], limit: Duration, make_command: ScanCommand<'_>) -> Vec<ScanResult> {
    let combined = run(make_command(locations), limit).await;
    match combined {
        Ok(descriptors) if locations.len() > 1 => {
            let lines_for = |location: &String| {
                descriptors
                    .iter()
                    .filter(|(line_location, _)| line_location == location)
                    .map(|(_, line)| line.clone())
                    .collect()
            };
            locations.iter().map(|location| Ok(lines_for(location))).collect()
        }
        Err(reason) if reason == INTERRUPTED => vec![Err(reason); locations.len()],
        Err(reason) if locations.len() > 1 => {
            tracing::info!(
                "scanning the {} locations in plugin.path separately because the combined scan failed: {reason}",
                locations.len()
            );
            scan_separately(
                locations.iter().map(|location| make_command(std::slice::from_ref(location))).collect(),
                limit,
            )
            .await
        }
        single => vec![single.map(strip_locations)],
    }
}

async fn scan_separately(commands: Vec<Command>, limit: Duration) -> Vec<ScanResult> {
    let slots = Arc::new(Semaphore::new(CONCURRENT_SCANS_MAX));
    let mut scans = JoinSet::new();
    for (index, command) in commands.into_iter().enumerate() {
        let slots = slots.clone();
        scans.spawn(async move {
            let Ok(Ok(_permit)) = timeout(limit, slots.acquire_owned()).await else {
                return (index, Err("timed out waiting for other scans; the next start will retry".to_owned()));
            };
            (index, run(command, limit).await.map(strip_locations))
        });
    }
    let mut results = scans.join_all().await;
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}

fn strip_locations(descriptors: Vec<(String, String)>) -> Vec<String> {
    descriptors.into_iter().map(|(_, line)| line).collect()
}

/// Runs one scan and returns each plugin descriptor line with its location.
async fn run(command: Command, limit: Duration) -> Result<Vec<(String, String)>, String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let mut command = tokio::process::Command::from(command);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().map_err(|error| format!("cannot start {name}: {error}"))?;
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    let mut stderr_tail = VecDeque::new();
    let finished =
        async { tokio::try_join!(read_output(stdout), read_last_lines(stderr, &mut stderr_tail), child.wait()) };
    match timeout(limit, finished).await {
        Ok(Ok((output, (), status))) if status.success() => Ok(output
            .lines()
            .filter_map(|line| Some((PluginDescriptor::parse(line)?.place, line.to_owned())))
            .collect()),
        Ok(Ok((_, (), status))) if is_interrupted(status) => Err(INTERRUPTED.to_owned()),
        Ok(Ok((_, (), status))) => {
            Err(format!("{name} failed with {status}: {}", stderr_tail.into_iter().collect::<Vec<_>>().join("; ")))
        }
        Ok(Err(error)) => Err(format!("cannot read the output of {name}: {error}")),
        Err(_) => {
            // Ignore the error, because the process may have just exited.
            drop(child.kill().await);
            Err(format!("{name} timed out after {} s", limit.as_secs()))
        }
    }
}

/// Returns whether the JVM was ended by SIGHUP, SIGINT or SIGTERM. A running JVM catches these signals and exits with
/// 128 plus the signal number.
fn is_interrupted(status: ExitStatus) -> bool {
    let signal = status.signal().or_else(|| Some(status.code()? - 128));
    [Signal::HUP, Signal::INT, Signal::TERM].iter().any(|termination| signal == Some(termination.as_raw()))
}

async fn read_output(stream: Option<impl AsyncRead + Unpin>) -> io::Result<String> {
    let mut bytes = Vec::new();
    if let Some(stream) = stream {
        stream.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes).await?;
    }
    if bytes.len() as u64 == OUTPUT_BYTES_MAX {
        return Err(io::Error::other(format!("the output reached the limit of {OUTPUT_BYTES_MAX} bytes")));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Reads `stream` to the end and keeps its last lines.
async fn read_last_lines(stream: Option<impl AsyncRead + Unpin>, lines: &mut VecDeque<String>) -> io::Result<()> {
    let Some(stream) = stream else { return Ok(()) };
    let mut reader = BufReader::new(stream);
    loop {
        let mut bytes = Vec::new();
        if (&mut reader).take(ERROR_BYTES_MAX).read_until(b'\n', &mut bytes).await? == 0 {
            return Ok(());
        }
        let line = without_options(message(&String::from_utf8_lossy(&bytes)).trim()).to_owned();
        if line.is_empty() {
            continue;
        }
        // The host logs an error for each jar that it skips.
        match bytes.starts_with(b"\x01ERROR") {
            true => tracing::warn!("plugin.path: {line}"),
            false => tracing::debug!("plugin.path: {line}"),
        }
        if lines.len() == ERROR_LINES {
            lines.pop_front();
        }
        lines.push_back(line);
    }
}

/// Returns the first line of a message that the host logged. The host precedes a message with its log level, connector
/// or task name and logger name, each followed by U+001F. It replaces line breaks with U+0002.
fn message(line: &str) -> &str {
    let message = line.rsplit('\u{1f}').next().unwrap_or(line);
    message.split('\u{2}').next().unwrap_or(message)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    /// The scan timeout, long enough for a shell script on a busy machine.
    const TIMEOUT: Duration = Duration::from_secs(30);

    /// Scans `locations` with a shell script instead of a JVM.
    fn results(script: &str, locations: &[&str], limit: Duration) -> Vec<ScanResult> {
        let locations: Vec<String> = locations.iter().map(|location| (*location).to_owned()).collect();
        scan_locations(&locations, limit, &|locations| {
            let mut command = Command::new("sh");
            command.args(["-c", script, "java"]).args(locations);
            command
        })
    }

    /// Prints two plugins for each location.
    const SCAN_SCRIPT: &str = r#"
        for place; do
            echo "output from a plugin"
            echo "{\"place\": \"$place\", \"class\": \"a.B\", \"type\": \"source\"}"
            echo "{\"place\": \"$place\", \"class\": \"a.C\", \"type\": \"sink\"}"
        done
    "#;

    fn plugin_count(result: &ScanResult) -> usize {
        result.as_ref().map_or(0, Vec::len)
    }

    #[test]
    fn descriptors_are_grouped_by_location() {
        let results = results(SCAN_SCRIPT, &["/one", "/two"], TIMEOUT);
        assert_eq!(results.iter().map(plugin_count).collect::<Vec<_>>(), [2, 2]);
        assert!(results[1].as_ref().unwrap().iter().all(|row| row.contains("/two")));
    }

    #[test]
    fn interrupted_scan_is_not_retried_separately() {
        let script = format!("[ $# = 1 ] || exit 143; {SCAN_SCRIPT}");
        assert_eq!(results(&script, &["/one", "/two"], TIMEOUT), vec![Err(INTERRUPTED.to_owned()); 2]);
    }

    #[test]
    fn broken_location_does_not_affect_others() {
        let dir = tempfile::tempdir().unwrap();
        let runs = dir.path().join("runs");
        let count = |path: &Path| fs::read_to_string(path).unwrap().lines().count();
        let script = format!(
            r#"echo run >>{}
            case "$*" in *bad*) printf '\001ERROR\037\037a.B\037no room\002at a.B\n' >&2; exit 3;; esac
            {SCAN_SCRIPT}"#,
            runs.display()
        );
        let found = results(&script, &["/one", "/bad", "/two"], TIMEOUT);
        assert_eq!(found.iter().map(plugin_count).collect::<Vec<_>>(), [2, 0, 2]);
        let reason = found[1].as_ref().unwrap_err();
        assert!(reason.contains("3") && reason.ends_with(": no room"), "{reason}");
        assert_eq!(count(&runs), 4);
        assert_eq!(results(&script, &["/bad"], TIMEOUT).len(), 1);
        assert_eq!(count(&runs), 5, "a single location should be scanned only once");
    }

    #[test]
    fn jvm_options_from_environment_are_redacted() {
        let script = "echo 'Picked up JAVA_TOOL_OPTIONS: -Dpassword=hunter2' >&2; exit 1";
        let found = results(script, &["/one"], TIMEOUT);
        assert!(found[0].as_ref().unwrap_err().ends_with(": Picked up JAVA_TOOL_OPTIONS"), "{found:?}");
    }

    #[test]
    fn hung_scan_is_killed() {
        let found = results("exec sleep 600", &["/one"], Duration::from_millis(100));
        let reason = found[0].as_ref().unwrap_err();
        assert!(reason.contains("timed out after"), "{reason}");
    }

    #[test]
    fn error_names_missing_executable() {
        let found = scan_locations(&["/one".to_owned()], TIMEOUT, &|_| Command::new("/no/such/java"));
        assert!(found[0].as_ref().unwrap_err().contains("/no/such/java"));
    }
}
