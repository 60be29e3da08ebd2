//! Builds endpoints for the databases whose URLs `connect_database_url` reads.

use connect_api::Props;
use connect_database_url::{DatabaseUrl, Product};
use connect_rest_model::ReplicationDatabase;

use crate::{Endpoint, UrlForm};

impl From<Product> for UrlForm {
    fn from(product: Product) -> UrlForm {
        UrlForm { product: product.name(), url: product.url_form() }
    }
}

/// Parses the URL. `configure` adds the connector's settings and problems.
pub fn endpoint(
    database: &ReplicationDatabase,
    configure: impl Fn(&DatabaseUrl, &mut Endpoint),
) -> Result<Endpoint, String> {
    let mut url = DatabaseUrl::parse(&database.url)?;
    url.password = url.password.or_else(|| database.password.clone()).filter(|password| !password.is_empty());

    let mut endpoint = Endpoint {
        location: url.location.to_string(),
        database: url.location.database(),
        identities: url.location.identities(),
        ..Endpoint::default()
    };

    configure(&url, &mut endpoint);
    Ok(endpoint)
}

/// Returns the settings `PREFIX.user` and `PREFIX.password`.
pub fn login(prefix: &str, url: &DatabaseUrl) -> Props {
    let parts = [("user", &url.user), ("password", &url.password)];

    parts.into_iter().filter_map(|(part, value)| Some((format!("{prefix}.{part}"), value.clone()?))).collect()
}

/// Returns a source's address and login, under Debezium's names.
pub fn source_connection(url: &DatabaseUrl) -> Props {
    let mut settings = login("database", url);

    if let [first, others @ ..] = &url.location.hosts[..] {
        let hosts = if others.is_empty() { first.name.clone() } else { url.location.addresses() };
        settings.insert("database.hostname".to_owned(), hosts);
        settings.insert("database.port".to_owned(), first.port.to_string());
    }

    settings
}

/// Returns the URL of a source with the settings of [`source_connection`], without its login.
pub fn source_location(product: Product, config: &Props, database: &str) -> String {
    let hosts = config.get("database.hostname").map_or("localhost", String::as_str);

    // Each host of a list has its own port.
    let port = config.get("database.port").filter(|_| !hosts.contains(','));
    let port = port.map(|port| format!(":{port}")).unwrap_or_default();

    format!("{}://{hosts}{port}/{database}", product.scheme())
}
