//! Raises the open file limit, and adds the limit and a remedy to "Too many open files" errors. The operating system's
//! message gives no advice. The error can come from connectors, Kafka and database clients, or the REST server.

use std::borrow::Cow;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The operating system's error message, and the suffix that Rust appends to it.
const EMFILE_MESSAGE: &str = "Too many open files";
const EMFILE_SUFFIX: &str = " (os error 24)";

/// The text that follows the error message when the system-wide limit is exceeded.
const SYSTEM_WIDE_SUFFIX: &str = " in system";

const REMEDY: &str = "files and sockets open at a time; raise the limit with `ulimit -n` before starting it, or with \
                      LimitNOFILE= in its systemd unit";

/// Raises the soft limit to the hard limit, as a JVM does. Shells and systemd default to 1024, which is too few for a
/// thousand connectors.
pub fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    // If this fails, the process keeps the lower limit.
    _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}

/// If `text` contains a "Too many open files" error, inserts the current limit and how to raise it.
pub fn with_open_files_hint(text: &str) -> Cow<'_, str> {
    let Some((before, after)) = text.split_once(EMFILE_MESSAGE) else { return text.into() };
    if after.starts_with(SYSTEM_WIDE_SUFFIX) || after.contains(REMEDY) {
        return text.into();
    }
    let limit = getrlimit(Resource::Nofile).current.map_or("any number of".to_owned(), |limit| limit.to_string());
    let after = after.strip_prefix(EMFILE_SUFFIX).unwrap_or(after);
    format!("{before}{EMFILE_MESSAGE}: this process may have {limit} {REMEDY}{after}").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_includes_limit_and_remedy() {
        let error = std::io::Error::from_raw_os_error(24);
        let message = with_open_files_hint(&format!("cannot open /a: {error}\nCaused by: b")).into_owned();
        let limit = getrlimit(Resource::Nofile).current.expect("Linux always has a limit");
        let prefix = format!("cannot open /a: Too many open files: this process may have {limit} files");
        assert!(message.starts_with(&prefix) && message.ends_with("\nCaused by: b"), "{message}");
        assert!(message.contains("ulimit -n") && message.contains("LimitNOFILE="), "{message}");
        assert_eq!(with_open_files_hint(&message), message, "the hint is added only once");
        let system_wide = std::io::Error::from_raw_os_error(23).to_string();
        assert_eq!(with_open_files_hint(&system_wide), system_wide);
    }

    #[test]
    fn soft_limit_is_raised_to_hard_limit() {
        raise_limit();
        let limit = getrlimit(Resource::Nofile);
        assert_eq!(limit.current, limit.maximum);
    }
}
