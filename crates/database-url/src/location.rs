//! Decides which database a URL leads to.

use std::fmt;
use std::net::Ipv6Addr;

use crate::parameters::{decode, encode};
use crate::syntax::UrlParts;
use crate::{FORMS, Product};

/// The directory in which `psql` from Debian and Red Hat looks for a server if it has no host.
pub(crate) const DEFAULT_SOCKET_DIRECTORY: &str = "/var/run/postgresql";

/// The names that MySQL's clients have for the path of a socket.
pub(crate) const SOCKET_PARAMETERS: [&str; 3] = ["socket", "unix_socket", "socketPath"];

pub(crate) const LOCALHOST: &str = "localhost";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    /// An IPv6 address has brackets.
    pub name: String,
    pub port: u16,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Location {
    pub product: Product,
    /// Empty for SQLite, and `localhost` for a socket.
    pub hosts: Vec<Host>,
    /// MySQL's Unix socket, or the directory of PostgreSQL's.
    pub socket: Option<String>,
    /// The percent-encoded name of the database, or the path of a SQLite file.
    path: String,
}

impl Location {
    pub(crate) fn new(parts: &UrlParts) -> Result<Location, String> {
        let product = parts.product;
        if product == Product::Sqlite {
            return Ok(Location { path: parts.path.clone(), ..Location::default() });
        }

        let names = parts.get("host").or_else(|| parts.get("hostaddr")).unwrap_or_default();
        if names.is_empty() && parts.get("service").is_some() {
            return Err(format!("has no host, and service files are not read; {FORMS}"));
        }

        let socket = socket(parts, &names);

        let names = if socket.is_some() { LOCALHOST } else { &names };
        let mut hosts = hosts(product, names, &parts.get("port").unwrap_or_default())?;
        for host in hosts.iter_mut().filter(|host| host.name.parse::<Ipv6Addr>().is_ok()) {
            host.name = format!("[{}]", host.name);
        }

        Ok(Location { product, hosts, socket, path: path(parts)? })
    }

    pub fn database(&self) -> String {
        decode(&self.path)
    }

    /// Returns `HOST:PORT,HOST:PORT`.
    pub fn addresses(&self) -> String {
        let addresses: Vec<String> = self.hosts.iter().map(|Host { name, port }| format!("{name}:{port}")).collect();

        addresses.join(",")
    }

    /// Returns a JDBC URL, which cannot name the socket.
    pub fn to_jdbc(&self) -> String {
        format!("jdbc:{}", Location { socket: None, ..self.clone() })
    }

    /// Returns a string for each host. Two locations that share one are the same database.
    pub fn identities(&self) -> Vec<String> {
        let identity = |host: &Host| {
            format!("{}:{} {:?} {}", host.name.to_ascii_lowercase(), host.port, self.socket, self.database())
        };

        self.hosts.iter().map(identity).collect()
    }
}

/// The names of replication slots are derived from this text.
impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.product {
            Product::Sqlite => write!(f, "sqlite:{}", self.path)?,
            product => write!(f, "{}://{}/{}", product.scheme(), self.addresses(), self.path)?,
        }

        self.socket.as_ref().map_or(Ok(()), |socket| write!(f, " through {socket}"))
    }
}

fn socket(parts: &UrlParts, hosts: &str) -> Option<String> {
    match (parts.product, hosts) {
        _ if hosts.starts_with('/') && !hosts.contains(',') => Some(hosts.to_owned()),
        (Product::Postgres, "") => Some(DEFAULT_SOCKET_DIRECTORY.to_owned()),
        (Product::MySql | Product::MariaDb, "" | LOCALHOST) => SOCKET_PARAMETERS.iter().find_map(|it| parts.get(it)),
        _ => None,
    }
}

fn hosts(product: Product, names: &str, ports: &str) -> Result<Vec<Host>, String> {
    let names: Vec<&str> = names.split(',').collect();
    let ports: Vec<&str> = ports.split(',').collect();
    if ports.len() != 1 && ports.len() != names.len() {
        return Err("must have one port, or one for each host".to_owned());
    }

    let mut hosts = Vec::new();
    for (name, port) in names.into_iter().zip(ports.into_iter().cycle()) {
        // The name becomes a part of a JDBC URL.
        if name.is_empty() || name.contains(['/', '?', '&', '@', '=', ';', ' ']) {
            return Err(format!("must have valid host names, or a single socket; {FORMS}"));
        }

        let port = match port {
            "" if product == Product::Postgres => 5432,
            "" => 3306,
            port => port.parse().map_err(|_| format!("has an invalid port; {FORMS}"))?,
        };
        hosts.push(Host { name: name.to_owned(), port });
    }
    Ok(hosts)
}

fn path(parts: &UrlParts) -> Result<String, String> {
    let default = || parts.get("user").filter(|_| parts.product == Product::Postgres);
    let name = parts.get("dbname").or_else(default).ok_or_else(|| format!("has no database; {FORMS}"))?;

    // The spelling identifies an existing copy.
    Ok(if name == decode(&parts.path) { parts.path.clone() } else { encode(&name) })
}
