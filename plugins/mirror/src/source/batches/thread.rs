//! Runs a task's batch client on a thread of its own.
//!
//! The allocator keeps freed memory for each thread. On the worker's runtime the client would move between threads, and
//! leave buffers of several megabytes with each of them. Rebuilding batches would also hold up other tasks there.

use std::io;

use tokio::sync::oneshot;
use tracing::Instrument;

/// The client stops when this handle is dropped.
pub struct ClientThread {
    _stop: oneshot::Sender<()>,
}

impl ClientThread {
    pub fn spawn(work: impl Future<Output = ()> + Send + 'static) -> io::Result<ClientThread> {
        let (stop, stopped) = oneshot::channel();
        let work = connect_cpu::inherit(work.in_current_span());

        std::thread::Builder::new().name("mirror-batches".to_owned()).spawn(|| run_until(work, stopped))?;

        Ok(ClientThread { _stop: stop })
    }
}

fn run_until(work: impl Future<Output = ()>, stopped: oneshot::Receiver<()>) {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        // Dropping the work stops the client, which fails the task.
        Err(error) => return tracing::error!(%error, "cannot create a runtime for copying batches"),
    };

    runtime.block_on(async {
        tokio::select! {
            biased;
            _ = stopped => {}
            () = work => {}
        }
    });

    // A name lookup may still be blocked.
    runtime.shutdown_background();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn work_runs_elsewhere_until_the_handle_is_dropped() {
        let (started, start) = oneshot::channel();
        let (alive, mut end) = oneshot::channel::<()>();
        let work = async move {
            let _alive = alive;
            started.send(std::thread::current().id()).unwrap();
            std::future::pending().await
        };

        let thread = ClientThread::spawn(work).unwrap();

        assert_ne!(start.await.unwrap(), std::thread::current().id());
        assert_eq!(end.try_recv(), Err(oneshot::error::TryRecvError::Empty));

        drop(thread);

        assert!(end.await.is_err());
    }
}
