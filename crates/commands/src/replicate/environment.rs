//! Reads what `psql` or `mysql` would take from this user's variables and files.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{env, fs};

use connect_database_url::environment::{complete, find_password};
use connect_database_url::{Client, DatabaseUrl, DriverOptions, Product, TlsMode};
use connect_files::FILE_BYTES_MAX;
use connect_rest_model::ReplicationDatabase;

use crate::Console;
use crate::connection::variable;

/// Completes the URL and the password. An invalid URL is left for the worker to report.
pub(super) fn apply(database: &mut ReplicationDatabase, console: &Console) {
    let Some(completed) = complete(&database.url, variable, locate) else { return };
    database.url = completed.text;

    let Ok(url) = DatabaseUrl::parse(&database.url) else { return };
    if !completed.variables.is_empty() {
        console.note(format!("Using {} for {}.", completed.variables.join(", "), url.location));
    }

    for name in completed.ignored_variables {
        console.warn(format!("{name} is ignored for {}; put its value into the URL", url.location));
    }

    if url.product() == Product::Postgres {
        warn_about_unused_defaults(&url, console);
    }

    if url.password.is_none() && database.password.is_none() {
        database.password = match url.product() {
            Product::Postgres => {
                variable("PGPASSWORD").or_else(|| read_password(completed.password_file, &url, console))
            }
            _ => variable("MYSQL_PWD"),
        };
    }
}

/// Makes the path of a local file absolute, because the worker has another working directory.
fn locate(path: &str) -> Option<String> {
    let path = Some(Path::new(path)).filter(|path| path.is_relative() && path.is_file())?;

    std::path::absolute(path).ok()?.to_str().map(str::to_owned)
}

/// The options of an interactive session rarely suit a connector, and the worker may not see this home directory.
fn warn_about_unused_defaults(url: &DatabaseUrl, console: &Console) {
    let location = &url.location;

    if variable("PGOPTIONS").is_some() {
        console.warn(format!("PGOPTIONS is ignored for {location}; put options, such as a schema, into the URL"));
    }

    let has_authority = env::home_dir().is_some_and(|home| home.join(".postgresql/root.crt").exists());
    let options = DriverOptions::new(url, Client::BuiltIn);
    let names_authority = options.parameters.iter().any(|(name, _)| name == "sslrootcert");

    if has_authority && !names_authority && options.tls_mode >= Some(TlsMode::Required) {
        console.warn(format!("~/.postgresql/root.crt is not passed on to verify {location}; name it in sslrootcert"));
    }
}

fn read_password(file: Option<String>, url: &DatabaseUrl, console: &Console) -> Option<String> {
    let path = file.map(PathBuf::from).or_else(|| Some(env::home_dir()?.join(".pgpass")))?;

    if fs::metadata(&path).ok()?.permissions().mode() & 0o077 != 0 {
        console.warn(format!("{} is ignored, because other users have access; run chmod 600 on it", path.display()));
        return None;
    }

    let content = connect_files::read(&path, FILE_BYTES_MAX);
    let content = content.inspect_err(|error| console.warn(format!("cannot read {}: {error}", path.display()))).ok()?;
    let password = find_password(&String::from_utf8_lossy(&content), url)?;

    console.note(format!("Using the password in {} for {}.", path.display(), url.location));
    Some(password)
}
