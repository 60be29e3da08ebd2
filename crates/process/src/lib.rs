//! Supervises the child processes that run plugins: JVMs, and plugins that are programs.
//!
//! * `process` manages one process from its spawn to its exit.
//! * `kill_handle` holds the processes of a connector or task, so that the worker can kill them before it releases it.
//! * `lifeline` ends the subprocesses of a process when the worker is killed.
//! * `output` reads what a process prints, and keeps the last lines to explain its exit.

mod kill_handle;
mod lifeline;
mod output;
mod process;

use std::path::Path;

pub use kill_handle::KillHandle;
pub use lifeline::Lifeline;
pub use output::{LastLines, read_lines};
pub use process::{Exit, Observer, Process, kill_with_worker};

/// The file that makes a directory of `plugin.path` a program instead of a location of JARs.
pub const PROGRAM_MANIFEST: &str = "connect-plugin.json";

/// The directory in `plugin.path` into which `connect-node plugins install` puts Kafka's JARs.
pub const KAFKA_LIBS_DIR: &str = ".kafka-libs";

/// The name prefix of that command's temporary directories, which workers skip.
pub const STAGING_PREFIX: &str = ".install-staging-";

/// Returns whether a directory has a [`PROGRAM_MANIFEST`], even a broken one.
pub fn is_program_directory(directory: &Path) -> bool {
    directory.join(PROGRAM_MANIFEST).symlink_metadata().is_ok()
}
