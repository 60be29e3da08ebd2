//! Converts between an `iceberg:` URL and the sink's settings. No error quotes the URL, which may contain a secret.

use connect_api::Props;
use connect_copy::ReplicationDatabase;
use connect_database_url::Parameters;
use percent_encoding::percent_decode_str;

use crate::settings::{
    CATALOG_PREFIX, CATALOG_TYPE, CREDENTIAL, PREFIX, TOKEN, URI, WAREHOUSE, definition, http_url, is_known,
    local_path, value,
};

pub(super) const FORMS: [&str; 2] = ["iceberg:/DIRECTORY", "iceberg:https://HOST/PATH?warehouse=NAME"];

/// The error is the rest of a sentence whose subject is the URL.
pub(super) fn parse(database: &ReplicationDatabase) -> Result<Props, String> {
    let (_, rest) = database.url.trim().split_once(':').unwrap_or_default();
    let (address, query) = rest.split_once('?').unwrap_or((rest, ""));

    if directory(address).is_none() && has_ambiguous_host(address) {
        return Err(
            "has an '@' after a '/'; write %40 for an '@' in the path, and %2F for a '/' in the login".to_owned()
        );
    }

    let mut settings = parameters(query)?;
    let located = directory(address).or_else(|| catalog(address)).ok_or_else(|| {
        format!(
            "must be {} with an absolute path without '..' or '#', or {} for a REST catalog, which a bucket needs",
            FORMS[0], FORMS[1]
        )
    })?;

    for (setting, value) in located {
        if settings.insert(setting.to_owned(), value).is_some() {
            return Err(format!("already determines {setting}; remove that parameter"));
        }
    }

    let has_login = |settings: &Props| settings.contains_key(TOKEN) || settings.contains_key(CREDENTIAL);
    if settings.contains_key(URI) && !has_login(&settings) && !has_login(&database.settings) {
        settings.extend(login(address, database.password.as_deref()));
    }
    Ok(settings)
}

/// Returns the URL without its login, or `None` if the settings are invalid or come from a config provider.
pub(super) fn location(config: &Props) -> Option<String> {
    let Some(uri) = value(config, URI) else {
        return Some(format!("iceberg:{}", local_path(value(config, WAREHOUSE)?)?.display()));
    };

    let parameters = [WAREHOUSE, PREFIX].into_iter().filter_map(|setting| {
        let without_query = value(config, setting)?.split('?').next()?;
        Some(format!("{}={without_query}", setting.strip_prefix(CATALOG_PREFIX)?))
    });

    let query = Vec::from_iter(parameters).join("&");
    let separator = if query.is_empty() { "" } else { "?" };

    Some(format!("iceberg:{}{separator}{query}", normalized(uri)?))
}

/// Returns whether the last `@` may be in the path. A wrong guess would send the login to another server.
fn has_ambiguous_host(address: &str) -> bool {
    let (_, rest) = address.split_once("://").unwrap_or_default();
    let (user_info, _) = rest.rsplit_once('@').unwrap_or_default();

    // A config provider reference may have a path.
    let mut parts = user_info.split("${");
    let first = parts.next();
    let others = parts.map(|part| part.split_once('}').map_or(part, |(_, literal)| literal));

    first.into_iter().chain(others).any(|literal| literal.contains(['/', '\\', '#']))
}

fn normalized(uri: &str) -> Option<String> {
    Some(http_url(uri)?.as_str().trim_end_matches('/').to_owned())
}

fn directory(address: &str) -> Option<[(&'static str, String); 2]> {
    let path = local_path(address.strip_prefix("//").unwrap_or(address))?;

    Some([(CATALOG_TYPE, "hadoop".to_owned()), (WAREHOUSE, path.display().to_string())])
}

fn catalog(address: &str) -> Option<[(&'static str, String); 2]> {
    let (scheme, rest) = address.split_once("://")?;
    let without_login = rest.rsplit('@').next()?;

    Some([(CATALOG_TYPE, "rest".to_owned()), (URI, normalized(&format!("{scheme}://{without_login}"))?)])
}

/// With a user, the password is the secret of that OAuth client. Otherwise it is a token.
fn login(address: &str, password: Option<&str>) -> Option<(String, String)> {
    let (_, rest) = address.split_once("://")?;
    let (user_info, _) = rest.rsplit_once('@').unwrap_or_default();

    let (user, secret) = user_info.split_once(':').unwrap_or((user_info, ""));
    let [user, secret] = [user, secret].map(|part| percent_decode_str(part).decode_utf8_lossy());
    let secret = [&*secret].into_iter().chain(password).find(|secret| !secret.is_empty())?;

    Some(match &*user {
        "" => (TOKEN.to_owned(), secret.to_owned()),
        user => (CREDENTIAL.to_owned(), format!("{user}:{secret}")),
    })
}

/// A parameter is a setting of the sink, and may omit `iceberg.catalog.`.
fn parameters(query: &str) -> Result<Props, String> {
    let definition = definition();
    let mut settings = Props::new();

    for (index, (name, value)) in Parameters::parse(query).iter().enumerate() {
        let candidates = [format!("{CATALOG_PREFIX}{name}"), name.to_owned()];

        // The name may be the rest of a secret with an ampersand.
        let setting = candidates.into_iter().find(|name| is_known(&definition, name)).ok_or_else(|| {
            format!("has an unknown parameter at position {}; use warehouse, scope or another sink setting", index + 1)
        })?;

        settings.insert(setting, value);
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(address: &str) -> Result<Props, String> {
        let url = format!("iceberg:{address}");

        parse(&ReplicationDatabase { url, password: Some("given".to_owned()), ..ReplicationDatabase::default() })
    }

    #[test]
    fn spellings_of_one_target_have_the_same_location() {
        for (addresses, expected) in [
            (["/data/./lake/", "///data/lake", "file:///data/lake?schema.follow=true"], "iceberg:/data/lake"),
            (
                ["https://A:443/?warehouse=w", "https://id:secret@a?warehouse=%77", "https://a?token=t&warehouse=w"],
                "iceberg:https://a?warehouse=w",
            ),
        ] {
            for address in addresses {
                assert_eq!(location(&settings(address).unwrap()).unwrap(), expected);
            }
        }
    }

    #[test]
    fn password_is_a_token_or_the_secret_of_the_user() {
        for (address, token, credential) in [
            ("/data/a@b", None, None),
            ("https://a/api", Some("given"), None),
            ("https://id@a/api", None, Some("id:given")),
            ("https://id:a%2Fb%3F@c@a/api", None, Some("id:a/b?@c")),
            ("https://id:${file:/run/a:b}@a", None, Some("id:${file:/run/a:b}")),
            ("https://a?credential=id:a+b", None, Some("id:a+b")),
        ] {
            let settings = settings(address).unwrap();

            assert_eq!([TOKEN, CREDENTIAL].map(|name| value(&settings, name)), [token, credential], "{address}");
        }
    }

    #[test]
    fn invalid_urls_are_rejected_without_being_quoted() {
        for address in [
            "",
            "hunter2",
            "//hunter2/api",
            "/a/../hunter2",
            "/a?warehouse=hunter2",
            "s3://hunter2/lake",
            "https://id:hunter2/api",
            "https://a/api/hunter2@b",
            "https://a?token=a&hunter2",
        ] {
            assert!(settings(address).is_err_and(|error| !error.contains("hunter2")), "{address}");
        }
    }
}
