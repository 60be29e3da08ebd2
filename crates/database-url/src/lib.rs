//! Reads the URLs of a database copy as `psql` and `mysql` would, and translates them for the connectors, which take
//! the parameters of Java's drivers. Messages never quote a URL or a value, because it may contain a password.
//!
//! The parsers of `tokio-postgres` and `mysql_async` do not fit. They reject `sslmode=verify-full`, certificate files
//! and every parameter of another client, and do not show which parts a URL has left to the environment.

mod driver;
pub mod environment;
pub mod local;
mod location;
mod parameters;
mod search_path;
mod syntax;
#[cfg(test)]
mod tests;
mod tls;
mod url;

pub use driver::DriverOptions;
pub use location::{Host, Location};
pub use parameters::Parameters;
pub use tls::{TlsMode, take_demand};
pub use url::DatabaseUrl;

const FORMS: &str = "write postgres://USER@HOST:PORT/DATABASE, the same with mysql or mariadb, or sqlite:/PATH";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Product {
    Postgres,
    MySql,
    MariaDb,
    #[default]
    Sqlite,
}

impl Product {
    pub fn name(self) -> &'static str {
        match self {
            Product::Postgres => "PostgreSQL",
            Product::MySql => "MySQL",
            Product::MariaDb => "MariaDB",
            Product::Sqlite => "SQLite",
        }
    }

    /// Returns a URL with placeholders, for help messages.
    pub fn url_form(self) -> &'static str {
        match self {
            Product::Postgres => "postgres://USER@HOST:PORT/DATABASE",
            Product::MySql => "mysql://USER@HOST:PORT/DATABASE",
            Product::MariaDb => "mariadb://USER@HOST:PORT/DATABASE",
            Product::Sqlite => "sqlite:/PATH",
        }
    }

    /// Returns the name in JDBC URLs.
    pub fn scheme(self) -> &'static str {
        match self {
            Product::Postgres => "postgresql",
            Product::MySql => "mysql",
            Product::MariaDb => "mariadb",
            Product::Sqlite => "sqlite",
        }
    }
}

/// A part of a URL that the connector cannot follow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UrlProblem {
    /// Whether the connection would be less secure than the URL demands, or go to another place.
    pub is_fatal: bool,
    pub message: String,
    pub remedy: &'static str,
}

impl UrlProblem {
    fn warning(message: impl Into<String>, remedy: &'static str) -> Self {
        UrlProblem { is_fatal: false, message: message.into(), remedy }
    }

    fn fatal(message: impl Into<String>, remedy: &'static str) -> Self {
        UrlProblem { is_fatal: true, message: message.into(), remedy }
    }
}
