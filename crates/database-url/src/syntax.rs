//! Splits a URL, or PostgreSQL's `host=... dbname=...`, into its parts.

use crate::parameters::{Parameters, decode, encode};
use crate::{FORMS, Product};

const TEXT_BYTES_MAX: usize = 16 << 10;

/// The parts as they are written. A missing one is empty.
#[derive(Default)]
pub(crate) struct UrlParts {
    pub product: Product,
    pub user: String,
    pub password: String,
    /// A comma-separated list, as in the parameter `host`.
    pub hosts: String,
    /// A comma-separated list, as in the parameter `port`.
    pub ports: String,
    /// The percent-encoded name of the database, or the path of a SQLite file.
    pub path: String,
    pub parameters: Parameters,
    form: Form,
}

#[derive(Default)]
enum Form {
    #[default]
    Url,
    UrlWithQuery,
    Keywords,
}

impl UrlParts {
    pub fn parse(text: &str) -> Result<UrlParts, String> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(format!("is longer than {TEXT_BYTES_MAX} bytes"));
        }

        let text = text.trim();
        if starts_with_parameter(text) {
            let parameters = parse_keywords(text).ok_or("must have the form host=HOST dbname='DATABASE' ...")?;
            return Ok(UrlParts { product: Product::Postgres, parameters, form: Form::Keywords, ..Self::default() });
        }

        match split_scheme(text) {
            Some((Product::Sqlite, path)) => parse_file(path),
            Some((product, rest)) => parse_server(product, rest),
            None => Err(format!("is not supported; {FORMS}")),
        }
    }

    /// Returns the value of one of PostgreSQL's keywords. A parameter overrides the rest of the URL.
    pub fn get(&self, keyword: &str) -> Option<String> {
        let written = match keyword {
            "user" => self.user.clone(),
            "password" => self.password.clone(),
            "host" => self.hosts.clone(),
            "port" => self.ports.clone(),
            "dbname" => decode(&self.path),
            _ => String::new(),
        };

        Some(self.parameters.get(keyword).unwrap_or(written)).filter(|value| !value.is_empty())
    }

    /// Sets a parameter, and returns the text that does the same if it is appended to the URL.
    pub fn append(&mut self, name: &str, value: &str) -> String {
        self.parameters.set(name, value);

        match self.form {
            Form::Keywords => format!(" {name}='{}'", value.replace('\\', r"\\").replace('\'', r"\'")),
            Form::UrlWithQuery => format!("&{name}={}", encode(value)),
            Form::Url => {
                self.form = Form::UrlWithQuery;
                format!("?{name}={}", encode(value))
            }
        }
    }
}

impl Product {
    /// Returns the product that a URL is meant for, even if the rest of it is invalid.
    pub fn of_url(text: &str) -> Option<Product> {
        let text = text.trim();
        if starts_with_parameter(text) {
            return Some(Product::Postgres);
        }

        split_scheme(text).map(|(product, _)| product)
    }
}

fn split_scheme(text: &str) -> Option<(Product, &str)> {
    // SQLAlchemy adds the name of its driver, as in `postgresql+psycopg2`.
    let (scheme, rest) = text.trim_start_matches("jdbc:").split_once(':')?;
    let scheme = scheme.split('+').next()?.to_ascii_lowercase();

    match (scheme.as_str(), rest.strip_prefix("//")) {
        ("postgres" | "postgresql" | "postgis", Some(rest)) => Some((Product::Postgres, rest)),
        ("mysql" | "mysql2", Some(rest)) => Some((Product::MySql, rest)),
        ("mariadb", Some(rest)) => Some((Product::MariaDb, rest)),
        ("sqlite", path) => Some((Product::Sqlite, path.unwrap_or(rest))),
        _ => None,
    }
}

fn starts_with_parameter(text: &str) -> bool {
    let rest = text.trim_start_matches(|it: char| it.is_ascii_alphanumeric() || matches!(it, '_' | '-' | '.'));

    rest.len() < text.len() && rest.trim_start().starts_with('=')
}

/// Both a password and a parameter may have an unencoded `@`. Unless the parameters clearly start before it, the login
/// ends at the last one, so that no part of a password is taken for the host.
fn parse_server(product: Product, text: &str) -> Result<UrlParts, String> {
    let mut marks = text.match_indices('?').map(|(index, _)| index);

    if let Some(query) = marks.find(|index| starts_with_parameter(&text[index + 1..])) {
        let login_end = text[..query].rfind('@');
        let has_path = text[login_end.unwrap_or(0)..query].contains('/');

        if has_path && let Ok(parts) = split_server(product, text, login_end) {
            return Ok(parts);
        }
    }

    split_server(product, text, text.rfind('@'))
}

fn split_server(product: Product, text: &str, login_end: Option<usize>) -> Result<UrlParts, String> {
    let (login, rest) = login_end.map_or(("", text), |end| (&text[..end], &text[end + 1..]));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (location, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (addresses, path) = location.split_once('/').unwrap_or((location, ""));

    if user.contains('/') || (path.is_empty() && login.contains(['/', '?'])) {
        return Err(format!("has no database, or an @ after the host that is not written as %40; {FORMS}"));
    }

    let (hosts, ports): (Vec<&str>, Vec<&str>) = addresses.split(',').map(split_address).unzip();
    if ports.iter().any(|port| !port.is_empty() && port.parse::<u16>().is_err()) {
        return Err(format!("has an invalid port; {FORMS}"));
    }

    // The `%` in an IPv6 address starts its zone.
    let hosts = hosts.into_iter().map(|host| if host.starts_with('[') { host.to_owned() } else { decode(host) });

    Ok(UrlParts {
        product,
        user: decode(user),
        password: decode(password),
        hosts: hosts.collect::<Vec<_>>().join(","),
        ports: ports.join(","),
        path: path.to_owned(),
        parameters: Parameters::parse(query),
        form: if rest.contains('?') { Form::UrlWithQuery } else { Form::Url },
    })
}

fn split_address(address: &str) -> (&str, &str) {
    address.rsplit_once(':').filter(|_| !address.ends_with(']')).unwrap_or((address, ""))
}

fn parse_file(text: &str) -> Result<UrlParts, String> {
    let (path, query) = text.split_once('?').unwrap_or((text, ""));
    if !path.starts_with('/') {
        return Err("must have the absolute path of a file on the worker, as in sqlite:/data/copy.db".to_owned());
    }

    Ok(UrlParts { path: path.to_owned(), parameters: Parameters::parse(query), ..UrlParts::default() })
}

fn parse_keywords(mut text: &str) -> Option<Parameters> {
    let mut parameters = Parameters::default();

    while starts_with_parameter(text) {
        let (name, rest) = text.split_once('=')?;
        let rest = rest.trim_start();

        let (value, rest) = match rest.strip_prefix('\'') {
            Some(quoted) => {
                let (value, rest) = unescape_until(quoted, |it| it == '\'');
                (value, rest?)
            }
            None => {
                let (value, rest) = unescape_until(rest, char::is_whitespace);
                (value, rest.unwrap_or_default())
            }
        };

        parameters.set(name.trim(), &value);
        text = rest.trim_start();
    }

    text.is_empty().then_some(parameters)
}

/// Reads up to the first delimiter that has no backslash before it. Also returns the text after it, if there is one.
pub(crate) fn unescape_until(text: &str, is_delimiter: impl Fn(char) -> bool) -> (String, Option<&str>) {
    let mut value = String::new();
    let mut characters = text.chars();

    while let Some(character) = characters.next() {
        match character {
            '\\' => value.push(characters.next().unwrap_or('\\')),
            _ if is_delimiter(character) => return (value, Some(characters.as_str())),
            _ => value.push(character),
        }
    }
    (value, None)
}
