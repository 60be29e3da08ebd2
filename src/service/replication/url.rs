//! Parses the database URLs of a copy. Errors never quote a URL, because it may contain a password.

use percent_encoding::percent_decode_str;

const FORMS: &str = "write postgres://USER@HOST:PORT/DATABASE, the same with mysql or mariadb, or sqlite:/PATH";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Product {
    Postgres,
    MySql,
    MariaDb,
    #[default]
    Sqlite,
}

impl Product {
    /// Returns the name in JDBC URLs.
    pub(super) fn scheme(self) -> &'static str {
        match self {
            Product::Postgres => "postgresql",
            Product::MySql => "mysql",
            Product::MariaDb => "mariadb",
            Product::Sqlite => "sqlite",
        }
    }
}

#[derive(Default)]
pub(super) struct DatabaseUrl {
    pub product: Product,
    /// An IPv6 address keeps its brackets.
    pub host: String,
    pub port: u16,
    /// The percent-encoded name of the database, or the path of a SQLite file.
    pub path: String,
    pub user: Option<String>,
    pub password: Option<String>,
    /// The other parameters, still percent-encoded.
    pub parameters: Vec<(String, String)>,
}

impl DatabaseUrl {
    /// The error is the rest of a sentence whose subject is the URL.
    pub(super) fn parse(text: &str) -> Result<DatabaseUrl, String> {
        let (scheme, rest) = text.trim().trim_start_matches("jdbc:").split_once(':').unwrap_or_default();

        match (scheme.to_ascii_lowercase().as_str(), rest.strip_prefix("//")) {
            ("postgres" | "postgresql", Some(rest)) => parse_server(Product::Postgres, 5432, rest),
            ("mysql", Some(rest)) => parse_server(Product::MySql, 3306, rest),
            ("mariadb", Some(rest)) => parse_server(Product::MariaDb, 3306, rest),
            ("sqlite", path) => parse_file(path.unwrap_or(rest)),
            _ => Err(format!("is not supported; {FORMS}")),
        }
    }

    pub(super) fn database(&self) -> String {
        decode(&self.path)
    }

    /// Returns the URL without its login and parameters.
    pub(super) fn location(&self) -> String {
        match self.product {
            Product::Sqlite => format!("sqlite:{}", self.path),
            product => format!("{}://{}:{}/{}", product.scheme(), self.host, self.port, self.path),
        }
    }

    pub(super) fn to_jdbc(&self) -> String {
        let parameters: Vec<String> = self.parameters.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let separator = if parameters.is_empty() { "" } else { "?" };

        format!("jdbc:{}{separator}{}", self.location(), parameters.join("&"))
    }

    /// Compares only the text. The connection test also recognizes other addresses of one server.
    pub(super) fn is_same_database(&self, other: &DatabaseUrl) -> bool {
        self.host.eq_ignore_ascii_case(&other.host) && self.port == other.port && self.database() == other.database()
    }
}

fn parse_server(product: Product, default_port: u16, text: &str) -> Result<DatabaseUrl, String> {
    // The login ends at the last `@`, so that no part of an unencoded password is taken for the host.
    let (login, rest) = text.rsplit_once('@').unwrap_or(("", text));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (location, mut parameters) = split_parameters(rest);

    let (address, path) = location.split_once('/').unwrap_or((location, ""));
    if path.is_empty() || user.contains('/') {
        return Err(format!("has no database, or an @ after the host that is not written as %40; {FORMS}"));
    }

    let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
        Some((host, port)) => (host, port.parse().map_err(|_| format!("has an invalid port; {FORMS}"))?),
        None => (address, default_port),
    };
    if host.is_empty() || host.contains(',') {
        return Err(format!("must have exactly one host; {FORMS}"));
    }

    let mut take = |name: &str, in_login: &str| {
        let parameter = parameters.iter().find(|(other, _)| other == name);
        let value = decode(parameter.map_or(in_login, |(_, value)| value.as_str()));

        parameters.retain(|(other, _)| other != name);
        Some(value).filter(|value| !value.is_empty())
    };
    let user = take("user", user);
    let password = take("password", password);
    if user.is_none() {
        return Err(format!("has no user; {FORMS}"));
    }

    Ok(DatabaseUrl { product, host: host.to_owned(), port, path: path.to_owned(), user, password, parameters })
}

fn parse_file(text: &str) -> Result<DatabaseUrl, String> {
    let (path, mut parameters) = split_parameters(text);
    if !path.starts_with('/') {
        return Err("must have the absolute path of a file on the worker, as in sqlite:/data/copy.db".to_owned());
    }

    // This lets other programs read the file while the sink writes to it.
    if !parameters.iter().any(|(name, _)| name.eq_ignore_ascii_case("journal_mode")) {
        parameters.push(("journal_mode".to_owned(), "WAL".to_owned()));
    }

    Ok(DatabaseUrl { product: Product::Sqlite, path: path.to_owned(), parameters, ..DatabaseUrl::default() })
}

fn split_parameters(text: &str) -> (&str, Vec<(String, String)>) {
    let (location, query) = text.split_once('?').unwrap_or((text, ""));
    let pairs = query.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")));

    (location, pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}

/// Text that does not decode to UTF-8 was not encoded, and is kept.
pub(super) fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8().map_or_else(|_| text.to_owned(), String::from)
}
