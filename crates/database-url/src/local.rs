//! Reads what `psql` or `mysql` would take from this user's variables, files and working directory.

use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};
use std::{env, fs};

use connect_files::FILE_BYTES_MAX;

use crate::environment::{complete, find_password};
use crate::{DatabaseUrl, DriverOptions, Product, TlsMode};

/// The user who runs a command.
pub trait User {
    fn variable(&self, name: &str) -> Option<String>;
    fn note(&self, message: String);
    fn warn(&self, message: String);
}

/// Returns the URL and the password to send to a worker. An invalid or unknown URL is left for the worker to judge.
pub fn resolve(text: &str, password: Option<String>, user: &dyn User) -> (String, Option<String>) {
    if let Some(path) = text.trim_start_matches("jdbc:").strip_prefix("sqlite:") {
        // The worker has another working directory.
        let path = std::path::absolute(path.strip_prefix("//").unwrap_or(path)).unwrap_or_default();
        return (format!("sqlite:{}", path.display()), None);
    }

    if let Some(directory) = text.strip_prefix("iceberg:").and_then(absolute_directory) {
        return (format!("iceberg:{directory}"), None);
    }

    let Some(completed) = complete(text, |name| user.variable(name), locate) else {
        return (text.to_owned(), password);
    };
    let Ok(url) = DatabaseUrl::parse(&completed.text) else { return (completed.text, password) };

    if !completed.variables.is_empty() {
        user.note(format!("Using {} for {}.", completed.variables.join(", "), url.location));
    }

    if url.product() == Product::Postgres {
        warn_about_unused_defaults(&url, user);
    }

    let password = password.or_else(|| match url.product() {
        _ if url.password.is_some() => None,
        Product::Postgres => user.variable("PGPASSWORD").or_else(|| read_password(completed.password_file, &url, user)),
        _ => user.variable("MYSQL_PWD"),
    });

    (completed.text, password)
}

/// Returns `None` unless the address is a relative path. The result has no `..`, because tables store their location.
fn absolute_directory(address: &str) -> Option<String> {
    let (path, query) = address.split_at(address.find('?').unwrap_or(address.len()));

    // A shell does not expand a tilde in this place.
    let first = path.split('/').next()?;
    if first.is_empty() || first.contains(':') || first.starts_with('~') {
        return None;
    }

    let mut directory = env::current_dir().ok()?;
    for part in Path::new(path).components() {
        directory.push(part);

        if part == Component::ParentDir {
            directory = directory.canonicalize().ok()?;
        }
    }

    Some(format!("{}{query}", directory.to_str()?))
}

/// Makes the path of a local file absolute, because the worker has another working directory.
fn locate(path: &str) -> Option<String> {
    let path = Some(Path::new(path)).filter(|path| path.is_relative() && path.is_file())?;

    std::path::absolute(path).ok()?.to_str().map(str::to_owned)
}

/// The options of an interactive session rarely suit a connector, and the worker may not see this home directory.
fn warn_about_unused_defaults(url: &DatabaseUrl, user: &dyn User) {
    let location = &url.location;

    if user.variable("PGOPTIONS").is_some() {
        user.warn(format!("PGOPTIONS is ignored for {location}; put options, such as a schema, into the URL"));
    }

    let has_authority = env::home_dir().is_some_and(|home| home.join(".postgresql/root.crt").exists());
    let options = DriverOptions::new(url);
    let names_authority = options.parameters.iter().any(|(name, _)| name == "sslrootcert");

    if has_authority && !names_authority && options.tls_mode >= Some(TlsMode::Required) {
        user.warn(format!("~/.postgresql/root.crt is not passed on to verify {location}; name it in sslrootcert"));
    }
}

fn read_password(file: Option<String>, url: &DatabaseUrl, user: &dyn User) -> Option<String> {
    let path = file.map(PathBuf::from).or_else(|| Some(env::home_dir()?.join(".pgpass")))?;

    if fs::metadata(&path).ok()?.permissions().mode() & 0o077 != 0 {
        user.warn(format!("{} is ignored, because other users have access; run chmod 600 on it", path.display()));
        return None;
    }

    let content = connect_files::read(&path, FILE_BYTES_MAX);
    let content = content.inspect_err(|error| user.warn(format!("cannot read {}: {error}", path.display()))).ok()?;
    let password = find_password(&String::from_utf8_lossy(&content), url)?;

    user.note(format!("Using the password in {} for {}.", path.display(), url.location));
    Some(password)
}
