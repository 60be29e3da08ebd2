//! Tests for starting and stopping a JVM. An `sh` process replaces the JVM, and the test itself opens the connections
//! that the host would open.

use std::fs;
use std::path::Path;

use connect_api::testing::props;
use tokio::net::UnixStream;

use super::*;
use crate::process::tests::sh;
use crate::wire::Payload;
use crate::wire::tests::host_frame;

/// Time for a process to exit on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Connects and sends `Hello`, like the host.
async fn connect(path: &Path, connection_id: &str) -> FramedSocket {
    use tokio::io::AsyncWriteExt;

    let mut connection = FramedSocket::new(UnixStream::connect(path).await.unwrap());
    let mut hello = host_frame(FromHost::Hello);
    hello.props(&props([("protocol", PROTOCOL_VERSION), ("line", connection_id)]));
    connection.writer.write_all(&hello.finish()).await.unwrap();
    connection
}

/// Returns log levels that never change.
fn levels() -> watch::Receiver<Props> {
    watch::channel(props([("", "INFO")])).1
}

/// Starts an idle process, and opens connections on its behalf when requested.
pub async fn start_idle_jvm() -> Result<Jvm, JvmError> {
    let socket = HostListener::new().unwrap();
    let path = socket.path();
    tokio::spawn(async move {
        let mut control = connect(&path, "0").await;
        let mut connections = Vec::new();
        while let Some((kind, mut payload)) = control.frames.next_raw().await.unwrap() {
            if kind == ToHost::OpenConnection as u8 {
                let connection_id = payload.i32().unwrap();
                // Simulate a stale connection from a cancelled request.
                connections.push(connect(&path, &(connection_id - 1).to_string()).await);
                connections.push(connect(&path, &connection_id.to_string()).await);
            }
        }
    });
    Jvm::start(socket, sh("exec sleep 1000"), "orders", levels()).await
}

/// Starts a process that fails during startup.
pub async fn start_failing_jvm() -> Result<Jvm, JvmError> {
    Jvm::start(HostListener::new().unwrap(), sh("echo no such option >&2; exit 1"), "orders", levels()).await
}

#[tokio::test]
async fn opens_connections_and_reports_process_exit() {
    let jvm = start_idle_jvm().await.unwrap();
    jvm.open_connection().await.unwrap();
    jvm.open_connection().await.unwrap();
    jvm.process.kill("put did not return");
    jvm.process.wait_for_exit().await;
    let reason = "the Java process was killed by the worker: put did not return";
    assert_eq!(jvm.open_connection().await.map(|_| ()).unwrap_err().to_connect_error().message(), reason);
}

#[tokio::test]
async fn unresponsive_jvm_is_killed() {
    let socket = HostListener::new().unwrap();
    let path = socket.path();
    let control = tokio::spawn(async move { connect(&path, "0").await });
    let jvm = Jvm::start(socket, sh("exec sleep 1000"), "orders", levels()).await.unwrap();
    let _control = control.await.unwrap();
    tokio::time::pause();
    let error = jvm.open_connection().await.map(|_| ()).unwrap_err().to_connect_error();
    assert_eq!(error.message(), "the Java process was killed: it did not respond within 30 s");
    assert!(jvm.process.is_terminated(), "the next caller should get a new process");
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn dropping_jvm_stops_process_and_removes_socket() {
    use std::os::unix::fs::PermissionsExt;

    let jvm = start_idle_jvm().await.unwrap();
    let (process, dir) = (jvm.process.clone(), jvm.listener.dir.path().to_owned());
    assert_eq!(fs::metadata(&dir).unwrap().permissions().mode() & 0o777, 0o700);
    drop(jvm);
    assert!(!dir.exists());
    // This process ignores its control connection, so it has to be killed.
    assert!(tokio::task::spawn_blocking(move || process.wait_for_exit_blocking(TIMEOUT)).await.unwrap());
}

#[tokio::test]
async fn cancelled_start_cleans_up() {
    let socket = HostListener::new().unwrap();
    let dir = socket.dir.path().to_owned();
    let start = Jvm::start(socket, sh("exec sleep 1000"), "orders", levels());
    assert!(tokio::time::timeout(Duration::from_millis(1), start).await.is_err());
    assert!(!dir.exists());
}

#[tokio::test]
async fn start_timeout_is_transient() {
    let socket = HostListener::new().unwrap();
    tokio::time::pause();
    let start = Jvm::start(socket, sh("exec sleep 1000"), "orders", levels());
    let reason = start.await.map(|_| ()).unwrap_err();
    assert_eq!(reason.to_connect_error().message(), "Java did not start within 60 s");
    assert_eq!(reason.transient_cause, Some(TransientCause::Timeout), "the start should be retried");
}

#[tokio::test]
async fn jvm_receives_log_levels_and_updates() {
    let (worker, host) = UnixStream::pair().unwrap();
    let child = Process::start(sh("exec sleep 1000"), JvmLog::new("orders")).unwrap();
    let levels = watch::Sender::new(props([("", "INFO")]));
    let _control = ControlConnection::new(FramedSocket::new(worker), child.clone(), levels.subscribe());
    let mut host = FramedSocket::new(host);
    let mut next_levels = async || {
        let (kind, mut payload) = host.frames.next_raw().await.unwrap().unwrap();
        assert_eq!(kind, ToHost::SetLogLevels as u8);
        payload.props().unwrap()
    };
    assert_eq!(next_levels().await, props([("", "INFO")]));
    let changed = props([("", "INFO"), ("com.example.OrdersTask", "DEBUG")]);
    levels.send_replace(changed.clone());
    assert_eq!(next_levels().await, changed);
    child.kill("no longer needed");
}

#[tokio::test]
async fn control_responses_may_arrive_out_of_order() {
    use tokio::io::AsyncWriteExt;

    let (worker, host) = UnixStream::pair().unwrap();
    let child = Process::start(sh("exec sleep 1000"), JvmLog::new("orders")).unwrap();
    let control = ControlConnection::new(FramedSocket::new(worker), child.clone(), levels());
    let (first, second) = (FrameBuilder::request(ToHost::ReadMetrics), FrameBuilder::request(ToHost::ReadMetrics));
    let responder = tokio::spawn(async move {
        let mut host = FramedSocket::new(host);
        let mut request_ids = Vec::new();
        while request_ids.len() < 2 {
            let (kind, mut request) = host.frames.next_raw().await.unwrap().unwrap();
            if kind != ToHost::SetLogLevels as u8 {
                request_ids.push(request.i32().unwrap());
            }
        }
        let unknown_id = 99;
        for request_id in [request_ids[1], request_ids[0], unknown_id] {
            let mut response = host_frame(FromHost::Metrics);
            response.i32(request_id).text(&format!("answer {request_id}"));
            host.writer.write_all(&response.finish()).await.unwrap();
        }
        host
    });
    let text = |payload: Result<Payload, JvmError>| payload.unwrap().required_text().unwrap().to_string();
    let (one, two) = futures_util::future::join(control.request(&first), control.request(&second)).await;
    assert_eq!((text(one), text(two)), ("answer 1".to_owned(), "answer 2".to_owned()));
    // The loop below covers a request that is in flight when the process exits, and a request that is sent afterwards.
    let host = responder.await.unwrap();
    child.kill("validation timed out");
    drop(host);
    for _ in 0..2 {
        let error = control.request(&first).await.map(|_| ()).unwrap_err().to_connect_error();
        assert_eq!(error.message(), "the Java process was killed by the worker: validation timed out");
    }
}
