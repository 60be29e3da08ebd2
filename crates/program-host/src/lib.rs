//! Runs plugins that are programs. A program is a directory of `plugin.path` with a manifest, and provides source
//! connectors, sink connectors and transformations. Each instance of one runs in a child process of its own, so a
//! failure affects nothing else. `connect_program::protocol` defines the messages.
//!
//! * `discovery` finds the programs, and asks each for its plugins. `manifest` turns a directory into a command.
//! * `connection` starts a process and makes calls to it. `events` handles what it sends in between, and `output` what
//!   it prints.
//! * `connector`, `source`, `sink` and `transformation` implement the plugin traits with those calls.
//! * `unit` lets the worker kill the processes of a connector or task.
//! * `scaffold` creates projects from the `embedded` templates and SDKs.

mod connection;
mod connector;
mod discovery;
mod embedded;
mod events;
mod manifest;
mod output;
pub mod scaffold;
mod sink;
mod source;
#[cfg(test)]
mod tests;
mod transformation;
mod unit;

use connect_api::{ConnectError, Result};
use tracing::Instrument;

pub use connect_process::PROGRAM_MANIFEST;
pub use connect_program::protocol::Kind;
pub use connector::ProgramConnector;
pub use discovery::{ProgramPlugin, discover, find_directories, fingerprint};
pub use output::PROGRAM_LOG_TARGET;
pub use sink::ProgramSinkTask;
pub use source::ProgramSourceTask;
pub use transformation::{IS_FOLLOWED, ProgramTransformation};
pub use unit::UnitPrograms;

/// Runs a future on a thread and runtime of its own, so that the caller may be inside any runtime, or in none.
fn block_on<T: Send>(future: impl Future<Output = Result<T>> + Send) -> Result<T> {
    let future = future.in_current_span();
    let no_thread = |error| ConnectError::fatal(format!("cannot start a thread for a plugin program: {error}"));
    let run =
        || tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(no_thread)?.block_on(future);

    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("program-call".into()).spawn_scoped(scope, run);
        thread.map_err(no_thread)?.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
