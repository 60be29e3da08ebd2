//! Completes a database's URL and password from this user's environment.

use connect_database_url::local::{User, resolve};
use connect_rest_model::ReplicationDatabase;

use crate::Console;
use crate::connection::variable;

pub(super) fn database(url: &str, password_variable: &str, console: &Console) -> ReplicationDatabase {
    let (url, password) = resolve(url, variable(password_variable), console);

    ReplicationDatabase { url, password, ..ReplicationDatabase::default() }
}

impl User for Console {
    fn variable(&self, name: &str) -> Option<String> {
        variable(name)
    }

    fn note(&self, message: String) {
        Console::note(self, message);
    }

    fn warn(&self, message: String) {
        Console::warn(self, message);
    }
}
