//! Completes a URL from the variables and the password file of its user. Only the command does so, because a caller
//! must not get the worker's logins.

use crate::location::{DEFAULT_SOCKET_DIRECTORY, LOCALHOST};
use crate::syntax::{UrlParts, unescape_until};
use crate::{DatabaseUrl, Host, Product};

/// Each variable of `psql`, with its parameter and then the other parameters that override it.
const POSTGRES_VARIABLES: [(&str, &[&str]); 17] = [
    ("PGHOST", &["host", "hostaddr"]),
    ("PGHOSTADDR", &["hostaddr"]),
    ("PGPORT", &["port"]),
    ("PGDATABASE", &["dbname"]),
    ("PGUSER", &["user"]),
    ("PGSERVICE", &["service"]),
    ("PGSSLMODE", &["sslmode", "ssl"]),
    ("PGREQUIRESSL", &["requiressl", "sslmode"]),
    ("PGSSLROOTCERT", &["sslrootcert", "ssl-ca"]),
    ("PGSSLCERT", &["sslcert"]),
    ("PGSSLKEY", &["sslkey"]),
    ("PGSSLCRL", &["sslcrl"]),
    ("PGSSLCRLDIR", &["sslcrldir"]),
    ("PGCHANNELBINDING", &["channel_binding"]),
    ("PGGSSENCMODE", &["gssencmode"]),
    ("PGREQUIREAUTH", &["require_auth"]),
    ("PGTARGETSESSIONATTRS", &["target_session_attrs", "targetServerType"]),
];

/// The name of the user's account is the default login of both `psql` and `mysql`.
const ACCOUNT_VARIABLES: [(&str, &[&str]); 2] = [("USER", &["user"]), ("LOGNAME", &["user"])];

const FILE_PARAMETERS: [&str; 5] = ["sslrootcert", "sslcert", "sslkey", "ssl-ca", "ssl_ca"];

/// A URL that needs nothing from the environment but its password.
pub struct CompletedUrl {
    pub text: String,
    /// The variables that have been used.
    pub variables: Vec<&'static str>,
    /// The password file that the URL or a variable names.
    pub password_file: Option<String>,
}

/// Appends what the URL leaves to the variables. `locate` returns the path to use for a certificate or key.
///
/// Returns `None` if this is not the URL of a server.
pub fn complete(
    text: &str,
    variable: impl Fn(&str) -> Option<String>,
    locate: impl Fn(&str) -> Option<String>,
) -> Option<CompletedUrl> {
    let mut parts = UrlParts::parse(text).ok().filter(|parts| parts.product != Product::Sqlite)?;
    let mut text = text.trim().to_owned();
    let mut variables = Vec::new();

    let of_client = if parts.product == Product::Postgres { &POSTGRES_VARIABLES[..] } else { &[] };
    for (name, parameters) in of_client.iter().chain(&ACCOUNT_VARIABLES) {
        let is_given = parameters.iter().any(|it| parts.get(it).is_some() || parts.parameters.get(it).is_some());
        let Some(value) = variable(name).filter(|_| !is_given) else { continue };

        text += &parts.append(parameters[0], &value);
        variables.push(*name);
    }

    let parameters = parts.parameters.clone();
    for (name, path) in parameters.iter().filter(|(name, path)| FILE_PARAMETERS.contains(name) && path != "system") {
        if let Some(path) = locate(&path) {
            text += &parts.append(name, &path);
        }
    }

    let password_file = parts.get("passfile").or_else(|| variable("PGPASSFILE"));
    Some(CompletedUrl { text, variables, password_file })
}

/// Finds the password in the content of a `.pgpass` file. A connector sends one password to all of its hosts, so they
/// must all have the same.
pub fn find_password(content: &str, url: &DatabaseUrl) -> Option<String> {
    let database = url.location.database();
    let user = url.user.as_deref()?;

    let mut passwords = url.location.hosts.iter().map(|Host { name, port }| {
        let host = match url.location.socket.as_deref() {
            Some(DEFAULT_SOCKET_DIRECTORY) => LOCALHOST,
            Some(directory) => directory,
            None => name.trim_matches(['[', ']']),
        };

        content.lines().find_map(|line| password_in_line(line, [host, &port.to_string(), &database, user]))
    });

    let first = passwords.next()??;
    passwords.all(|other| other.as_ref() == Some(&first)).then_some(first)
}

fn password_in_line(mut line: &str, fields: [&str; 4]) -> Option<String> {
    for wanted in fields {
        let (field, rest) = unescape_until(line, |it| it == ':');
        if field != wanted && !line.starts_with("*:") {
            return None;
        }

        line = rest?;
    }

    Some(unescape_until(line, |it| it == ':').0)
}
