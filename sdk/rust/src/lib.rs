//! Runs plugins of [`connect_api`] as a program, which a worker starts from its `plugin.path`. The worker itself does
//! not have to be rebuilt:
//!
//! ```text
//! fn main() -> std::process::ExitCode {
//!     connect_program::run(&[orders::PLUGIN])
//! }
//! ```
//!
//! The worker starts one process for each connector, task and transformation. Standard output, standard error and the
//! events of `tracing` go to the worker's log.

mod connector;
mod link;
mod log;
#[doc(hidden)]
pub mod protocol;
mod reports;
mod server;
mod sink;
mod source;
#[cfg(test)]
mod tests;

use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;

use connect_api::Plugin;
use tokio::signal::unix::{SignalKind, signal};

/// The number of threads for the async tasks that a plugin spawns. Its callbacks run on the main thread.
const RUNTIME_THREADS: usize = 2;

/// Serves the worker that started this process, until the worker closes the connection. Converters and predicates
/// cannot run in a program, and are ignored.
pub fn run(plugins: &[Plugin]) -> ExitCode {
    match try_run(plugins) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn try_run(plugins: &[Plugin]) -> io::Result<()> {
    let socket = take_socket()?;
    log::install();

    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(RUNTIME_THREADS).enable_all().build()?;
    let served = runtime.block_on(async {
        // A service manager may signal every process of the worker, which still has to stop its tasks in order.
        let _ignored = signal(SignalKind::terminate())?;
        server::serve(socket, plugins).await
    });

    runtime.shutdown_background();
    served
}

/// Moves the connection off standard input, where the plugin or its subprocesses might read from it.
fn take_socket() -> io::Result<UnixStream> {
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    if socket.local_addr().is_err() {
        return Err(io::Error::other(
            "this is a plugin of connect-node; put its directory into a worker's plugin.path",
        ));
    }

    rustix::stdio::dup2_stdin(std::fs::File::open("/dev/null")?)?;
    Ok(socket)
}
