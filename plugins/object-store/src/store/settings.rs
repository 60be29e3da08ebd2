//! Parses the settings that choose a store and log in to it.

use std::path::PathBuf;
use std::sync::Arc;

use connect_api::{ConnectError, Props, Type};
use url::Url;

use super::local::LocalStore;
use super::{Fault, Store, StoreFamily, check_path};

/// The beginnings of the settings that belong to a store.
const STORE_PREFIXES: [&str; 8] = ["s3.", "aws.", "gcs.", "azblob.", "azure.", "hdfs.", "hadoop.", "connect.hdfs."];

/// An unknown store setting with one of these words is rejected, because ignoring it could weaken security.
const SECURITY_WORDS: &str = "acl auth authentication credential credentials encryption keytab kerberos kms password \
    principal proxy role sas secret security sse ssea ssl sts tls token";

/// An invalid setting. The reason contains no secrets.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{setting}: {reason}")]
pub struct SettingError {
    pub setting: String,
    pub reason: String,
}

impl From<SettingError> for ConnectError {
    fn from(error: SettingError) -> Self {
        ConnectError::config(error.to_string()).with_setting(error.setting)
    }
}

pub(super) type Parsed<T> = Result<T, SettingError>;

pub(super) fn invalid(setting: &str, reason: impl Into<String>) -> SettingError {
    SettingError { setting: setting.to_owned(), reason: reason.into() }
}

/// A setting that has a value.
#[derive(Clone, Copy)]
pub(super) struct Value<'a> {
    pub name: &'a str,
    pub text: &'a str,
}

impl Value<'_> {
    pub fn invalid(&self, reason: impl Into<String>) -> SettingError {
        invalid(self.name, reason)
    }

    /// Parses the URL of a service. As in the AWS SDK, the scheme defaults to HTTPS.
    pub fn endpoint(&self) -> Parsed<Url> {
        let scheme = if self.text.contains("://") { "" } else { "https://" };
        let is_plain = |url: &Url| {
            matches!(url.scheme(), "http" | "https")
                && !self.text.contains(['@', '?', '#'])
                && !self.text.starts_with('/')
        };
        let url = Url::parse(&format!("{scheme}{}", self.text)).ok().filter(is_plain);
        url.ok_or_else(|| self.invalid("must be an http:// or https:// URL without a user name, a password or a query"))
    }

    /// Returns a name that becomes part of a URL, such as a bucket or region name.
    pub fn identifier(&self, what: &str) -> Parsed<String> {
        let is_valid = self.text.starts_with(|c: char| c.is_ascii_alphanumeric())
            && self.text.len() <= 255
            && self.text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        let reason = || format!("the {what} must consist of letters, digits, hyphens, dots and underscores");
        is_valid.then(|| self.text.to_owned()).ok_or_else(|| self.invalid(reason()))
    }

    pub fn one_of(&self, choices: &[&str]) -> Parsed<String> {
        let reason = || format!("must be one of {}", choices.join(", "));
        choices.contains(&self.text).then(|| self.text.to_owned()).ok_or_else(|| self.invalid(reason()))
    }
}

/// The settings of a connector. Empty settings, and those that its family does not define, count as absent.
#[derive(Clone, Copy)]
pub(super) struct Settings<'a> {
    pub family: StoreFamily,
    pub props: &'a Props,
}

impl<'a> Settings<'a> {
    fn values(&self) -> impl Iterator<Item = Value<'a>> + use<'a> {
        let values = self.props.iter().map(|(name, text)| Value { name, text: text.trim_matches(|c| c <= ' ') });
        values.filter(|value| !value.text.is_empty())
    }

    pub fn get(&self, name: &str) -> Option<Value<'a>> {
        self.family.type_of(name).and_then(|_| self.values().find(|value| value.name == name))
    }

    /// Returns the first of several alternative settings.
    pub fn first(&self, names: &[&str]) -> Option<Value<'a>> {
        names.iter().find_map(|name| self.get(name))
    }

    /// Returns whether a setting that the connector's class defines, and not its family, is `false`.
    pub fn is_turned_off(&self, name: &str) -> bool {
        self.values().any(|value| value.name == name && value.text.eq_ignore_ascii_case("false"))
    }

    pub fn text(&self, name: &str) -> Option<String> {
        self.get(name).map(|value| value.text.to_owned())
    }

    pub fn required(&self, name: &str) -> Parsed<Value<'a>> {
        self.get(name).ok_or_else(|| invalid(name, "this setting is required"))
    }

    pub fn flag(&self, name: &str) -> Parsed<Option<bool>> {
        let parse =
            |value: Value<'_>| value.text.to_lowercase().parse().map_err(|_| value.invalid("must be true or false"));
        self.get(name).map(parse).transpose()
    }

    /// Returns the values of all passwords.
    pub fn secrets(&self) -> Vec<String> {
        let secrets = self.values().filter(|value| self.family.type_of(value.name) == Some(Type::Password));
        secrets.map(|value| value.text.to_owned()).collect()
    }

    fn reject_unsupported(&self) -> Parsed<()> {
        let is_unsupported = |value: &Value<'_>| {
            STORE_PREFIXES.iter().any(|prefix| value.name.starts_with(prefix))
                && self.family.type_of(value.name).is_none()
                && value.name.split('.').any(|word| SECURITY_WORDS.split(' ').any(|other| other == word))
        };
        let reason = "this setting is not supported, and ignoring it could weaken security; remove it";
        self.values().find(is_unsupported).map_or(Ok(()), |value| Err(value.invalid(reason)))
    }

    /// Rejects the settings of other stores than the one in `store.url`, which would have no effect.
    fn allow_only(&self, prefixes: &[&str], store: &str) -> Parsed<()> {
        let is_foreign = |value: &Value<'_>| {
            self.family == StoreFamily::Native
                && self.family.type_of(value.name).is_some()
                && value.name != "store.url"
                && !prefixes.iter().any(|prefix| value.name.starts_with(prefix))
        };
        let reason = format!("this setting does not apply to {store}; remove it, or correct store.url");
        self.values().find(is_foreign).map_or(Ok(()), |value| Err(value.invalid(reason)))
    }
}

/// The URL of a store. Its path is taken literally, without percent-decoding.
pub(super) struct Location<'a> {
    pub scheme: String,
    /// The bucket or host, under the name of the setting that it came from.
    pub authority: Value<'a>,
    /// The path, without a slash at either end.
    pub path: String,
}

impl<'a> Location<'a> {
    fn parse(url: Value<'a>) -> Parsed<Self> {
        let (scheme, rest) = match url.text.split_once(':') {
            Some((scheme, rest)) if !url.text.starts_with('/') => (scheme, rest),
            _ => ("file", url.text),
        };
        let (authority, path) = match rest.strip_prefix("//").filter(|_| !url.text.starts_with('/')) {
            Some(rest) => rest.split_once('/').unwrap_or((rest, "")),
            None if rest.starts_with('/') => ("", rest),
            None => return Err(url.invalid("must be a URL such as s3://bucket/prefix, or an absolute path")),
        };
        if scheme != "file" && rest.contains(['?', '#']) {
            return Err(url.invalid("must not have a query or a fragment; put credentials in their own settings"));
        }
        let path = path.split('/').filter(|segment| !segment.is_empty()).collect::<Vec<_>>().join("/");
        check_path(&path).map_err(|_| url.invalid("the path must not contain \".\", \"..\" or a control character"))?;
        Ok(Location { scheme: scheme.to_ascii_lowercase(), authority: Value { text: authority, ..url }, path })
    }

    fn bucket(scheme: &str, bucket: Value<'a>) -> Self {
        Location { scheme: scheme.to_owned(), authority: bucket, path: String::new() }
    }

    /// Finds the store that the settings name.
    pub fn find(settings: Settings<'a>) -> Parsed<Self> {
        let either = |names: [&str; 2]| settings.first(&names).map_or_else(|| settings.required(names[0]), Ok);
        Ok(match settings.family {
            StoreFamily::Native => Location::parse(settings.required("store.url")?)?,
            StoreFamily::ConfluentS3 => Location::bucket("s3", settings.required("s3.bucket.name")?),
            StoreFamily::AivenS3 => Location::bucket("s3", either(["aws.s3.bucket.name", "aws_s3_bucket"])?),
            StoreFamily::ConfluentGcs => Location::bucket("gs", settings.required("gcs.bucket.name")?),
            StoreFamily::ConfluentAzure => {
                let name = "azblob.container.name";
                Location::bucket("az", settings.get(name).unwrap_or(Value { name, text: "default" }))
            }
            StoreFamily::ConfluentHdfs => {
                let location = Location::parse(either(["store.url", "hdfs.url"])?)?;
                if !matches!(&*location.scheme, "hdfs" | "viewfs" | "file") {
                    let reason = "must start with hdfs://, viewfs:// or file://; use ObjectStoreSink for other stores";
                    return Err(location.authority.invalid(reason));
                }
                location
            }
        })
    }
}

/// Returns the worker's environment variables.
pub(super) fn environment() -> Props {
    let variables = std::env::vars_os();
    variables.filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?))).collect()
}

/// The parsed settings of one kind of store.
pub(super) trait Opener: Send + Sync {
    /// Creates a client without any I/O. `variables` is the worker's environment.
    fn open(self: Arc<Self>, variables: Props) -> Arc<dyn Store>;
}

type Parser = fn(Settings<'_>, &Location<'_>) -> Parsed<Arc<dyn Opener>>;

/// The remote stores in this build, by cargo feature.
const PARSERS: &[(&str, Parser)] = &[
    #[cfg(feature = "s3")]
    ("s3", |settings, location| Ok(Arc::new(super::s3::parse(settings, location, None)?))),
    #[cfg(feature = "gcs")]
    ("gcs", |settings, location| Ok(Arc::new(super::gcs::parse(settings, location)?))),
    #[cfg(feature = "azure")]
    ("azure", |settings, location| Ok(Arc::new(super::azure::parse(settings, location)?))),
    #[cfg(feature = "hdfs")]
    ("hdfs", |settings, location| Ok(Arc::new(super::hdfs::parse(settings, location)?))),
];

impl Opener for PathBuf {
    fn open(self: Arc<Self>, _variables: Props) -> Arc<dyn Store> {
        Arc::new(LocalStore::new(PathBuf::clone(&self)))
    }
}

/// The settings that a user may have to correct, under the names that this configuration uses.
#[derive(Clone, Default)]
struct SettingNames {
    location: String,
    endpoint: String,
    credentials: String,
    region: String,
}

impl SettingNames {
    fn find(settings: Settings<'_>, location: &Location<'_>) -> Self {
        let credentials: &[&str] = match &*location.scheme {
            "s3" | "s3a" => &["aws.access.key.id", "aws_access_key_id", "aws.sts.role.arn"],
            "gs" => &["gcs.credentials.json", "gcs.credentials.path"],
            "hdfs" | "viewfs" => &["connect.hdfs.principal", "hdfs.authentication.kerberos"],
            _ => &["azblob.account.key", "azblob.sas.token", "azblob.connection.string"],
        };
        let endpoints = ["store.endpoint", "aws.s3.endpoint", "aws_s3_endpoint", "store.url"];
        let region = if settings.family == StoreFamily::AivenS3 { "aws.s3.region" } else { "s3.region" };

        SettingNames {
            location: location.authority.name.to_owned(),
            endpoint: settings.first(&endpoints).unwrap_or(location.authority).name.to_owned(),
            credentials: settings.first(credentials).map_or(credentials[0], |value| value.name).to_owned(),
            region: region.to_owned(),
        }
    }
}

/// Which store to open, and how to log in to it.
#[derive(Clone)]
pub struct StoreSettings {
    opener: Arc<dyn Opener>,
    is_file_system: bool,
    names: SettingNames,
}

impl StoreSettings {
    /// Parses the settings that [`StoreFamily::define`] adds, without any I/O.
    pub fn parse(family: StoreFamily, props: &Props) -> Result<Self, SettingError> {
        let settings = Settings { family, props };
        settings.reject_unsupported()?;
        let location = Location::find(settings)?;
        let names = SettingNames::find(settings, &location);
        let (feature, store, prefixes): (_, _, &[&str]) = match &*location.scheme {
            "file" if matches!(location.authority.text, "" | "localhost") => {
                settings.allow_only(&[], "a local directory")?;
                return Ok(StoreSettings { names, ..Self::local(format!("/{}", location.path)) });
            }
            "file" => return Err(location.authority.invalid("a file URL needs three slashes, as in file:///data")),
            "s3" | "s3a" => ("s3", "S3", &["store.", "s3.", "aws."]),
            "gs" => ("gcs", "GCS", &["store.", "gcs."]),
            "az" | "abfs" | "abfss" | "wasbs" => ("azure", "Azure", &["store.", "azblob."]),
            "hdfs" | "viewfs" => ("hdfs", "HDFS", &["hdfs.", "hadoop.", "connect.hdfs."]),
            _ => {
                let reason = "must start with s3://, gs://, az://, abfss://, hdfs:// or file://; the HTTP address of a \
                              service belongs in store.endpoint";
                return Err(location.authority.invalid(reason));
            }
        };
        settings.allow_only(prefixes, store)?;
        let disabled =
            format!("this worker was built without {store}; rebuild it with the cargo feature \"{feature}\"");
        let parser = PARSERS.iter().find(|(name, _)| *name == feature);
        let (_, parse) = parser.ok_or_else(|| location.authority.invalid(disabled))?;
        Ok(StoreSettings { opener: parse(settings, &location)?, is_file_system: feature == "hdfs", names })
    }

    /// Returns the settings for a local directory.
    pub fn local(root: impl Into<PathBuf>) -> Self {
        StoreSettings { opener: Arc::new(root.into()), is_file_system: true, names: SettingNames::default() }
    }

    /// Returns whether files are published by a rename, so that their names can be chosen at the end.
    pub fn is_file_system(&self) -> bool {
        self.is_file_system
    }

    /// Returns the name of the setting to look at after a failed request.
    pub fn setting_for(&self, fault: Fault) -> &str {
        match fault {
            Fault::Credentials => &self.names.credentials,
            Fault::Region => &self.names.region,
            Fault::Bucket | Fault::Permission | Fault::File => &self.names.location,
            Fault::Other => &self.names.endpoint,
        }
    }

    /// Creates a client. It sends no request.
    pub fn open(&self) -> connect_api::Result<Arc<dyn Store>> {
        Ok(self.open_with(environment()))
    }

    pub(super) fn open_with(&self, variables: Props) -> Arc<dyn Store> {
        self.opener.clone().open(variables)
    }
}
