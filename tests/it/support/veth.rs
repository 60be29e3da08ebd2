//! Creates a virtual Ethernet link to a separate network namespace, which tests can take down.

use std::fs;
use std::process::Stdio;

use tokio::process::{Child, Command};

use super::process::{WAIT_TIMEOUT, holds_within};

/// Shell script that creates link `$1` between this namespace and the namespace of process `$2`, with local address
/// `$3` and remote address `$4`. It fails on any conflict.
const SETUP_SCRIPT: &str = r#"
set -e
ip link add "$1" type veth peer name remote0 netns "$2"
ip address add "$3/30" dev "$1"
ip link set "$1" up
nsenter --net --target "$2" sh -ec 'ip address add "$0/30" dev remote0; ip link set remote0 up; ip link set lo up' "$4"
"#;

/// A veth link. It is removed once this value is dropped and the last process in the remote namespace has exited.
pub struct VethLink {
    /// An idle process that keeps the namespace alive.
    namespace_process: Child,
    local_address: String,
    remote_address: String,
}

impl VethLink {
    /// Creates the link. Returns `None` if this process lacks the required permissions.
    pub async fn create() -> Option<VethLink> {
        let mut unshare = Command::new("unshare");
        let mut namespace_process =
            unshare.args(["--net", "cat"]).stdin(Stdio::piped()).kill_on_drop(true).spawn().ok()?;
        let pid = namespace_process.id()?;
        let namespace_of = |pid: &str| fs::read_link(format!("/proc/{pid}/ns/net")).ok();
        let (own_namespace, mut is_permitted) = (namespace_of("self"), true);
        let has_unshared_or_exited = async || {
            is_permitted = namespace_process.try_wait().unwrap().is_none();
            !is_permitted || namespace_of(&pid.to_string()) != own_namespace
        };
        assert!(holds_within(WAIT_TIMEOUT, has_unshared_or_exited).await, "the network namespace was not created");
        if !is_permitted {
            return None;
        }
        let (name, subnet) =
            (format!("cn{}", fastrand::u32(..)), format!("10.{}.{}", fastrand::u8(..), fastrand::u8(..)));
        let (local_address, remote_address) = (format!("{subnet}.1"), format!("{subnet}.2"));
        let script = ["-c", SETUP_SCRIPT, "veth-setup", &name, &pid.to_string(), &local_address, &remote_address];
        let status = Command::new("sh").args(script).status().await.unwrap();
        status.success().then_some(VethLink { namespace_process, local_address, remote_address })
    }

    /// Returns the IP address of the local end.
    pub fn local_address(&self) -> &str {
        &self.local_address
    }

    /// Returns the IP address of the remote end.
    pub fn remote_address(&self) -> &str {
        &self.remote_address
    }

    /// Returns the PID of a process in the remote namespace.
    pub fn namespace_pid(&self) -> u32 {
        self.namespace_process.id().expect("the namespace process runs until the link is dropped")
    }

    /// Takes the link down. All packets are dropped until it is brought up again, and the local end gets no error.
    pub async fn disconnect(&self) {
        self.set_state("down").await;
    }

    pub async fn reconnect(&self) {
        self.set_state("up").await;
    }

    async fn set_state(&self, state: &str) {
        let pid = self.namespace_pid().to_string();
        let arguments = ["--net", "--target", &pid, "ip", "link", "set", "remote0", state];
        assert!(Command::new("nsenter").args(arguments).status().await.unwrap().success());
    }
}
