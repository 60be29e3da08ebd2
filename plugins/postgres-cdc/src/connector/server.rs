//! Builds the server address and credentials from the connector settings.

use connect_api::{ParsedConfig, Props};
use connect_jdbc::url::ServerConfig;
use connect_jdbc::{JdbcUrl, LoginSettings};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::definition::{
    DATABASE_DBNAME, DATABASE_HOSTNAME, DATABASE_PASSWORD, DATABASE_PORT, DATABASE_SSLMODE, DATABASE_USER,
};

/// The settings that fix a failed login.
pub(super) const LOGIN: LoginSettings = LoginSettings {
    address: DATABASE_HOSTNAME,
    user: DATABASE_USER,
    password: DATABASE_PASSWORD,
    database: DATABASE_DBNAME,
    tls: DATABASE_SSLMODE,
};

/// The setting with the directory of the server's Unix socket.
const UNIX_SOCKET: &str = "database.unix.socket";

/// The prefixes of the settings that are also passed as driver parameters, as in Debezium. An example is
/// `database.sslmode`. If a parameter is repeated, the last value wins.
const PARAMETER_PREFIXES: [&str; 2] = ["driver.", "database."];
/// The parameters that are kept out of the URL, so that they never appear in messages.
const CREDENTIALS: [&str; 2] = ["user", "password"];

/// Reads the connection settings. `props` also contains settings that have no definition.
pub(super) fn server(config: &ParsedConfig, props: &Props) -> Result<ServerConfig, String> {
    let port = config.int(DATABASE_PORT);
    let hosts: Vec<String> = config.string(DATABASE_HOSTNAME).split(',').map(|host| address(host, port)).collect();
    // The worker checks the settings that name files, so no other text may turn into a parameter.
    let mut parameters = Vec::new();
    for prefix in PARAMETER_PREFIXES {
        for (name, value) in props {
            if let Some(parameter) = name.strip_prefix(prefix).filter(|parameter| !CREDENTIALS.contains(parameter)) {
                let [parameter, value] = [parameter, value.trim()].map(|it| utf8_percent_encode(it, NON_ALPHANUMERIC));
                parameters.push(format!("{parameter}={value}"));
            }
        }
    }
    let database = utf8_percent_encode(config.string(DATABASE_DBNAME), NON_ALPHANUMERIC);
    let url = format!("jdbc:postgresql://{}/{database}?{}", hosts.join(","), parameters.join("&"));
    let (user, password) = (Some(config.string(DATABASE_USER)), config.opt_password(DATABASE_PASSWORD));
    match JdbcUrl::parse(&url, user, password).map(|url| url.with_socket(props.get(UNIX_SOCKET))) {
        Ok(JdbcUrl::Postgres(server)) => Ok(server),
        Ok(other) => Err(format!("{DATABASE_HOSTNAME}: {other} is not a PostgreSQL URL")),
        Err(error) => Err(format!("{DATABASE_HOSTNAME}: {error}")),
    }
}

/// Adds the default port to a host that has none. IPv6 addresses may be written without brackets.
fn address(host: &str, port: i32) -> String {
    let host = host.trim();
    match host.matches(':').count() {
        0 => format!("{host}:{port}"),
        1 => host.to_owned(),
        _ if host.ends_with(']') => format!("{host}:{port}"),
        _ if host.starts_with('[') => host.to_owned(),
        _ => format!("[{host}]:{port}"),
    }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;
    use connect_jdbc::url::TlsMode;

    use super::super::definition::definition;
    use super::*;

    fn read<const N: usize>(settings: [(&str, &str); N]) -> Result<ServerConfig, String> {
        let mut all = props([
            ("database.hostname", "db1"),
            ("database.user", "me"),
            ("database.password", "secret"),
            ("database.dbname", "my shop+"),
            ("topic.prefix", "shop"),
        ]);
        all.extend(props(settings));
        server(&definition().parse(&all).unwrap(), &all)
    }

    #[test]
    fn database_settings_configure_driver() {
        let server = read([("database.sslmode", "verify-full"), ("database.sslrootcert", "/ca.pem")]).unwrap();
        assert_eq!((server.hosts[0].to_string().as_str(), server.database.as_deref()), ("db1:5432", Some("my shop+")));
        assert_eq!((server.user.as_deref(), server.tls.mode), (Some("me"), TlsMode::VerifyFull));
        assert_eq!(server.tls.roots.as_deref(), Some("/ca.pem".as_ref()));
        assert_eq!(server.password.as_ref().map(|password| password.value()), Some("secret"));
    }

    #[test]
    fn driver_prefix_sets_driver_parameters() {
        let server = read([
            ("database.currentSchema", "b"),
            ("driver.currentSchema", "a"),
            ("driver.targetServerType", "primary"),
            ("driver.user", "other"),
        ])
        .unwrap();
        assert_eq!((server.require_primary, server.search_path.as_deref()), (true, Some("b")));
        assert_eq!(server.user.as_deref(), Some("me"));
    }

    #[test]
    fn other_settings_cannot_add_parameters() {
        assert_eq!(read([("database.a&sslkey=/key&b", "c")]).unwrap().tls.key, None);
    }

    #[test]
    fn hosts_default_to_configured_port() {
        for (host, expected) in [
            ("db1,db2:6000", "db1:7000 db2:6000"),
            ("::1", "[::1]:7000"),
            ("[::1]", "[::1]:7000"),
            ("[::1]:6000", "[::1]:6000"),
        ] {
            let server = read([("database.hostname", host), ("database.port", "7000")]).unwrap();
            let hosts: Vec<String> = server.hosts.iter().map(ToString::to_string).collect();
            assert_eq!(hosts.join(" "), expected);
        }
    }

    #[test]
    fn unsupported_driver_parameter_is_rejected() {
        let error = read([("database.socketFactory", "a.B")]).unwrap_err();
        assert!(error.contains("socketFactory") && !error.contains("secret"), "{error}");
    }
}
