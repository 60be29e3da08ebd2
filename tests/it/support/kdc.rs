//! Runs an MIT Kerberos KDC on loopback, whose tickets expire quickly.

use std::fs;
use std::path::Path;
use std::process::Child;

use super::debian::ServerDir;
use super::process::free_port;

pub const REALM: &str = "LOGINS.TEST";
/// The lifetime of every ticket. Tickets can be renewed for an hour.
const TICKET_LIFETIME: &str = "15s";

/// A KDC. Dropping it stops the server and removes its files.
pub struct Kdc {
    server: ServerDir,
    watchdog: Option<Child>,
}

impl Kdc {
    /// Starts a KDC with these principals, and creates a keytab for each.
    pub fn start(principals: &[&str]) -> Kdc {
        let (server, port) = (ServerDir::new("kdc", "nobody").unwrap(), free_port());
        let mut kdc = Kdc { server, watchdog: None };
        let directory = kdc.server.directory.display();
        let config = format!(
            "[libdefaults]\ndefault_realm = {REALM}\ndns_lookup_kdc = false\ndns_lookup_realm = false\n\
             dns_canonicalize_hostname = false\nrdns = false\nqualify_shortname = \"\"\nudp_preference_limit = 1\n\
             [realms]\n{REALM} = {{\nkdc = 127.0.0.1:{port}\nkdc_listen = 127.0.0.1:{port}\n\
             kdc_tcp_listen = 127.0.0.1:{port}\ndatabase_name = {directory}/database\n\
             key_stash_file = {directory}/stash\nmax_life = {TICKET_LIFETIME}\nmax_renewable_life = 1h\n}}\n\
             [logging]\ndefault = FILE:{directory}/requests.log\n"
        );
        fs::write(kdc.config(), config).unwrap();
        kdc.run(&["/usr/sbin/kdb5_util", "create", "-s", "-P", "master-password"]).unwrap();
        for principal in principals {
            kdc.run(&["/usr/sbin/kadmin.local", "addprinc", "-randkey", principal]).unwrap();
            kdc.run(&["/usr/sbin/kadmin.local", "ktadd", "-k", &kdc.keytab(principal), principal]).unwrap();
        }
        let [config, profile] = kdc.variables();
        let started = kdc.server.start("KILL", Path::new("env"), &[&config, &profile, "/usr/sbin/krb5kdc", "-n"]);
        kdc.watchdog = Some(started.unwrap());
        kdc.server.wait(port, || true).unwrap();
        kdc
    }

    fn path(&self, name: &str) -> String {
        self.server.directory.join(name).display().to_string()
    }

    /// Returns the path of krb5.conf.
    pub fn config(&self) -> String {
        self.path("krb5.conf")
    }

    pub fn keytab(&self, principal: &str) -> String {
        self.path(&format!("{}.keytab", principal.replace('/', "-")))
    }

    pub fn ticket_cache(&self, principal: &str) -> String {
        self.path(&format!("{principal}.tickets"))
    }

    /// Puts a renewable ticket into the principal's cache, unless the cache has a valid ticket.
    pub fn ensure_cached_ticket(&self, principal: &str) {
        let (cache, keytab) = (self.ticket_cache(principal), self.keytab(principal));
        let variable = self.variables()[0].clone();
        // Run as the current user, because a worker that renews the ticket takes over the file.
        let succeeds = |command: &[&str]| {
            let output = std::process::Command::new("env").arg(&variable).args(command).output();
            output.unwrap().status.success()
        };
        let kinit = ["kinit", "-r", "1h", "-c", &cache, "-k", "-t", &keytab, principal];
        assert!(
            succeeds(&["klist", "-s", &cache]) || succeeds(&kinit),
            "kinit failed; on Debian: apt install krb5-user"
        );
    }

    /// Returns how many tickets for a service the KDC has issued to a principal in exchange for another ticket. For the
    /// service `krbtgt`, these are renewals.
    pub fn tickets_granted(&self, principal: &str, service: &str) -> usize {
        let (log, names) =
            (fs::read_to_string(self.path("requests.log")), format!(" {principal}@{REALM} for {service}/"));
        let is_grant = |line: &&str| line.contains("TGS_REQ") && line.contains("ISSUE") && line.contains(&names);
        log.unwrap_or_default().lines().filter(is_grant).count()
    }

    fn variables(&self) -> [String; 2] {
        ["KRB5_CONFIG", "KRB5_KDC_PROFILE"].map(|name| format!("{name}={}", self.config()))
    }

    fn run(&self, command: &[&str]) -> Result<(), String> {
        let [config, profile] = self.variables();
        let result = self.server.initialize(Path::new("env"), &[&[&*config, &*profile], command].concat());
        result.map_err(|error| format!("{error}; on Debian: apt install krb5-kdc krb5-admin-server"))
    }
}

impl Drop for Kdc {
    fn drop(&mut self) {
        // Waiting closes the watchdog's standard input, which makes it stop the server.
        _ = self.watchdog.take().map(|mut watchdog| watchdog.wait());
    }
}
