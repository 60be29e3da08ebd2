//! Keeps the Unix sockets of databases for administrators. A server trusts the worker's account there, often without a
//! password.

use super::{Submission, needs_admin};
use crate::Forbidden;

const SOCKET_SETTINGS: [&str; 2] = ["connection.unix.socket", "database.unix.socket"];

/// The prefixes of the settings that can choose the port, the user or the database.
const LOGIN_PREFIXES: [&str; 3] = ["connection.", "database.", "driver."];

impl Submission<'_> {
    /// An editor may keep an administrator's socket, but not use it for another login.
    pub(super) fn check_socket(&self) -> Result<(), Forbidden> {
        if !SOCKET_SETTINGS.iter().any(|setting| self.config.contains_key(*setting)) {
            return Ok(());
        }

        let all = self.config.keys().chain(self.stored.into_iter().flat_map(|stored| stored.keys()));
        let login = all.map(String::as_str).filter(|name| LOGIN_PREFIXES.iter().any(|it| name.starts_with(it)));
        let sockets = SOCKET_SETTINGS.into_iter().filter(|setting| self.config.contains_key(*setting));

        match sockets.chain(login).find(|name| !self.is_unchanged(name)) {
            Some(name) => Err(needs_admin(name, "a Unix socket logs in with the worker's own account")),
            None => Ok(()),
        }
    }
}
