//! Finds AWS keys in the order of the Java SDK's default chain: system properties, variables, a web identity, a profile,
//! the container endpoint and the instance metadata service. It also finds the region and the endpoints.

use connect_http::Request;

use super::signature::presign;
use crate::connection::{self, Connection, FORM, form};
use crate::settings::{non_empty, read_optional, read_text};
use crate::token::now_ms;
use crate::{Props, TokenError};

/// MSK rejects the reauthentication of a connection under another session name, so the name must not vary.
const DEFAULT_SESSION: &str = "connect-node";
const STS_VERSION: (&str, &str) = ("Version", "2011-06-15");
/// The maximum length of a chain of `source_profile` entries, which may be a cycle.
const MAX_PROFILE_DEPTH: usize = 5;

const KEY_VARIABLES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];

/// The system properties that override a variable.
const OVERRIDES: [(&str, &str); 13] = [
    ("AWS_CONFIG_FILE", "aws.configFile"),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "aws.containerAuthorizationToken"),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "aws.containerAuthorizationTokenFile"),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "aws.containerCredentialsFullUri"),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "aws.containerCredentialsPath"),
    ("AWS_EC2_METADATA_DISABLED", "aws.disableEc2Metadata"),
    ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "aws.ec2MetadataServiceEndpoint"),
    ("AWS_PROFILE", "aws.profile"),
    ("AWS_REGION", "aws.region"),
    ("AWS_ROLE_ARN", "aws.roleArn"),
    ("AWS_ROLE_SESSION_NAME", "aws.roleSessionName"),
    ("AWS_SHARED_CREDENTIALS_FILE", "aws.sharedCredentialsFile"),
    ("AWS_WEB_IDENTITY_TOKEN_FILE", "aws.webIdentityTokenFile"),
];

/// An AWS access key. It has no `Debug` output, because it is secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Keys {
    pub id: String,
    pub secret: String,
    pub session: Option<String>,
    pub expires_at_ms: Option<i64>,
}

/// A role to assume through STS.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Role {
    pub arn: String,
    pub session: Option<String>,
    pub external_id: Option<String>,
    /// The region of the STS endpoint, if it differs from the brokers' region.
    pub region: Option<String>,
    /// The URL of STS, if it differs from the one that the environment or the region implies.
    pub endpoint: Option<String>,
    pub duration_seconds: Option<u32>,
}

/// One of the places in which the chain looks for keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeySource {
    /// The whole chain, but with the variables before the system properties, as in version 1 of the SDK and in MSK's
    /// library.
    VariablesFirst,
    Properties,
    Variables,
    WebIdentity,
    Profile,
    /// The container endpoint, or else the instance metadata service.
    Container,
    Instance,
}

/// The default credential chain. Its methods block, and cache nothing.
#[derive(Clone, PartialEq, Eq)]
pub struct Chain {
    /// `HOME`, the `AWS_*` variables and the `aws.*` system properties. The variables have [`OVERRIDES`] applied.
    environment: Props,
    connection: Connection,
}

fn static_keys(props: &Props, [id, secret, session]: [&str; 3]) -> Option<Keys> {
    let get = |name| non_empty(props, name).map(str::to_owned);
    Some(Keys { id: get(id)?, secret: get(secret)?, session: get(session), expires_at_ms: None })
}

/// Reads temporary keys from the fields of a response. STS and the metadata services name the session differently.
fn temporary_keys(url: &str, field: impl Fn(&str) -> Option<String>) -> Result<Keys, TokenError> {
    let missing = || TokenError::retriable(format!("the response from {} has no keys", connection::shown(url)));
    let expiry = field("Expiration").and_then(|text| text.parse::<jiff::Timestamp>().ok());
    Ok(Keys {
        id: field("AccessKeyId").ok_or_else(missing)?,
        secret: field("SecretAccessKey").ok_or_else(missing)?,
        session: field("SessionToken").or_else(|| field("Token")),
        expires_at_ms: expiry.map(|time| time.as_millisecond()),
    })
}

/// Returns the entries of one section in a config or credentials file, such as `dev` for a profile or `services dev`.
/// An entry that is indented below `s3 =` gets the prefix `s3.`.
fn section_entries(text: &str, name: &str) -> Props {
    let mut entries = Props::new();
    let mut is_selected = false;
    // The indentation and the name of the last entry that has no value.
    let mut parent: Option<(usize, String)> = None;

    for line in text.lines().filter(|line| !line.trim_start().starts_with(['#', ';'])) {
        let indentation = line.len() - line.trim_start().len();

        if let Some((section, _)) = line.trim_start().strip_prefix('[').and_then(|line| line.split_once(']')) {
            is_selected = section.trim().trim_start_matches("profile ").trim() == name;
            parent = None;
        } else if let Some((key, value)) = line.split_once('=').filter(|_| is_selected) {
            let key = key.trim().to_ascii_lowercase();
            parent.take_if(|(outer, _)| *outer >= indentation);

            match (&parent, value.trim()) {
                (Some((_, parent)), value) => _ = entries.insert(format!("{parent}.{key}"), value.to_owned()),
                (None, "") => parent = Some((indentation, key)),
                (None, value) => _ = entries.insert(key, value.to_owned()),
            }
        }
    }
    entries
}

impl Chain {
    /// `properties` are the JVM system properties.
    pub fn new(variables: &Props, properties: &Props) -> Chain {
        let own_variables = variables.iter().filter(|(name, _)| name.starts_with("AWS_") || *name == "HOME");
        let own_properties = properties.iter().filter(|(name, _)| name.starts_with("aws."));
        let mut environment: Props = own_variables.chain(own_properties).map(|(a, b)| (a.clone(), b.clone())).collect();

        for (variable, property) in OVERRIDES {
            environment.extend(non_empty(properties, property).map(|value| (variable.to_owned(), value.to_owned())));
        }

        let mut connection = Connection::new(properties);
        connection.proxy_from_variables = true;
        Chain { environment, connection }
    }

    fn get(&self, name: &str) -> Option<&str> {
        non_empty(&self.environment, name)
    }

    fn default_profile(&self) -> &str {
        self.get("AWS_PROFILE").unwrap_or("default")
    }

    fn read_profile(&self, name: &str) -> Result<Props, TokenError> {
        let mut entries = Props::new();
        for (variable, file) in [("AWS_CONFIG_FILE", "config"), ("AWS_SHARED_CREDENTIALS_FILE", "credentials")] {
            let default = || self.get("HOME").map(|home| format!("{home}/.aws/{file}"));
            if let Some(path) = self.get(variable).map(str::to_owned).or_else(default) {
                entries.extend(section_entries(&read_optional(&path)?, name));
            }
        }
        Ok(entries)
    }

    /// Returns the region that the environment or the profile configures.
    pub fn region(&self, profile: Option<&str>) -> Result<Option<String>, TokenError> {
        match ["AWS_REGION", "AWS_DEFAULT_REGION"].iter().find_map(|name| self.get(name)) {
            Some(region) => Ok(Some(region.to_owned())),
            None => Ok(self.read_profile(profile.unwrap_or(self.default_profile()))?.remove("region")),
        }
    }

    /// Returns the URL that the environment or the profile configures for a service, which is named as in `S3` or `Sts`.
    pub fn endpoint(&self, service: &str) -> Result<Option<String>, TokenError> {
        let property = format!("aws.endpointUrl{service}");
        let variable = format!("AWS_ENDPOINT_URL_{}", service.to_ascii_uppercase());
        let names = [&*property, "aws.endpointUrl", &variable, "AWS_ENDPOINT_URL"];
        if let Some(url) = names.iter().find_map(|name| self.get(name)) {
            return Ok(Some(url.to_owned()));
        }

        let entry = format!("{}.endpoint_url", service.to_ascii_lowercase());
        let mut profile = self.read_profile(self.default_profile())?;
        let services =
            profile.get("services").map(|name| self.read_profile(&format!("services {name}"))).transpose()?;

        let of_service = services.and_then(|mut services| services.remove(&entry));
        Ok(of_service.or_else(|| profile.remove(&entry)).or_else(|| profile.remove("endpoint_url")))
    }

    /// Returns the keys of the profile that a JAAS option names.
    pub(super) fn named_profile_keys(&self, name: &str, region: &str) -> Result<Keys, TokenError> {
        let missing = || TokenError::permanent(format!("the AWS profile {name} has no keys"));
        let keys = self.profile_keys(name, region, 0).and_then(|keys| keys.ok_or_else(missing));

        keys.map_err(|error| error.check("awsProfileName in sasl.jaas.config"))
    }

    /// Version 1 of the SDK has another name for the secret.
    fn property_keys(&self) -> Option<Keys> {
        let keys = |secret| static_keys(&self.environment, ["aws.accessKeyId", secret, "aws.sessionToken"]);

        keys("aws.secretAccessKey").or_else(|| keys("aws.secretKey"))
    }

    fn variable_keys(&self) -> Option<Keys> {
        static_keys(&self.environment, KEY_VARIABLES)
    }

    /// Returns the first keys in the chain.
    pub fn keys(&self, region: &str) -> Result<Keys, TokenError> {
        if let Some(keys) = self.property_keys().or_else(|| self.variable_keys()) {
            return Ok(keys);
        }
        if let (Some(file), Some(arn)) = (self.get("AWS_WEB_IDENTITY_TOKEN_FILE"), self.get("AWS_ROLE_ARN")) {
            let keys = self.web_identity(file, arn, self.get("AWS_ROLE_SESSION_NAME"), region);
            return keys.map_err(|error| error.check("AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE"));
        }
        self.profile_keys(self.default_profile(), region, 0)?.map_or_else(|| self.metadata_keys(), Ok)
    }

    /// Returns the keys from one source, and never those of another identity.
    pub fn keys_from(&self, source: KeySource, region: &str) -> Result<Keys, TokenError> {
        let missing = |what: &str| TokenError::permanent("found no AWS credentials").check(what);
        match source {
            KeySource::VariablesFirst => self.variable_keys().map_or_else(|| self.keys(region), Ok),
            KeySource::Properties => {
                self.property_keys().ok_or_else(|| missing("-Daws.accessKeyId and -Daws.secretAccessKey in KAFKA_OPTS"))
            }
            KeySource::Variables => {
                self.variable_keys().ok_or_else(|| missing("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"))
            }
            KeySource::WebIdentity => match (self.get("AWS_WEB_IDENTITY_TOKEN_FILE"), self.get("AWS_ROLE_ARN")) {
                (Some(file), Some(arn)) => self.web_identity(file, arn, self.get("AWS_ROLE_SESSION_NAME"), region),
                _ => Err(missing("AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE")),
            },
            KeySource::Profile => self
                .profile_keys(self.default_profile(), region, 0)?
                .ok_or_else(|| missing("AWS_PROFILE and ~/.aws/credentials")),
            KeySource::Container => self.metadata_keys(),
            KeySource::Instance => {
                let mut chain = self.clone();
                chain.environment.retain(|name, _| !name.starts_with("AWS_CONTAINER_"));
                chain.metadata_keys()
            }
        }
    }

    fn profile_keys(&self, name: &str, region: &str, depth: usize) -> Result<Option<Keys>, TokenError> {
        let profile = self.read_profile(name)?;
        let get = |entry: &str| non_empty(&profile, entry);
        let unusable = |reason: &str| TokenError::permanent(format!("the AWS profile {name} {reason}"));
        let own_keys = static_keys(&profile, ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"]);
        let Some(arn) = get("role_arn") else {
            // Going on to the next source would silently log in under another identity.
            let is_unsupported = profile.keys().any(|entry| entry == "credential_process" || entry.starts_with("sso_"));
            return match own_keys {
                None if is_unsupported => Err(unusable("uses SSO or credential_process, which are not supported")),
                keys => Ok(keys),
            };
        };
        if let Some(file) = get("web_identity_token_file") {
            return self.web_identity(file, arn, get("role_session_name"), region).map(Some);
        }
        let source = match (get("source_profile"), get("credential_source")) {
            (Some(source), _) if source == name => own_keys,
            (Some(source), _) if depth < MAX_PROFILE_DEPTH => self.profile_keys(source, region, depth + 1)?,
            (None, Some("Ec2InstanceMetadata" | "EcsContainer")) => Some(self.metadata_keys()?),
            (None, Some("Environment")) => self.property_keys().or_else(|| self.variable_keys()),
            _ => None,
        };
        let source = source.ok_or_else(|| unusable("has no usable source_profile or credential_source"))?;
        let (session, external_id) =
            ["role_session_name", "external_id"].map(|entry| get(entry).map(str::to_owned)).into();
        self.assume(&Role { arn: arn.to_owned(), session, external_id, ..Role::default() }, &source, region).map(Some)
    }

    fn sts_endpoint(&self, region: &str) -> Result<String, TokenError> {
        let suffix = if region.starts_with("cn-") { ".cn" } else { "" };

        Ok(self.endpoint("Sts")?.unwrap_or_else(|| format!("https://sts.{region}.amazonaws.com{suffix}/")))
    }

    /// Exchanges `keys` for a role's temporary keys.
    pub fn assume(&self, role: &Role, keys: &Keys, region: &str) -> Result<Keys, TokenError> {
        let region = role.region.as_deref().unwrap_or(region);
        let session = role.session.as_deref().unwrap_or(DEFAULT_SESSION);
        let duration = role.duration_seconds.map(|seconds| seconds.to_string());
        let mut parameters =
            vec![("Action", "AssumeRole"), STS_VERSION, ("RoleArn", &role.arn), ("RoleSessionName", session)];
        parameters.extend(role.external_id.as_deref().map(|id| ("ExternalId", id)));
        parameters.extend(duration.as_deref().map(|seconds| ("DurationSeconds", seconds)));
        let endpoint = role.endpoint.clone().map_or_else(|| self.sts_endpoint(region), Ok)?;
        let url = presign(&endpoint, &parameters, [region, "sts"], keys, now_ms())?;
        self.call_sts(&url, Request::get, &[&keys.secret, keys.session.as_deref().unwrap_or_default()])
    }

    fn web_identity(&self, file: &str, arn: &str, session: Option<&str>, region: &str) -> Result<Keys, TokenError> {
        let token = read_text(file)?;
        let body = form(&[
            ("Action", "AssumeRoleWithWebIdentity"),
            STS_VERSION,
            ("RoleArn", arn),
            ("RoleSessionName", session.unwrap_or(DEFAULT_SESSION)),
            ("WebIdentityToken", &token),
        ]);
        self.call_sts(&self.sts_endpoint(region)?, |url| Request::post(url, FORM, body), &[&token])
    }

    fn call_sts(&self, url: &str, request: impl FnOnce(&str) -> Request, secrets: &[&str]) -> Result<Keys, TokenError> {
        let response = self.connection.send(url, request)?;
        let text = String::from_utf8_lossy(&response.body);
        let document = roxmltree::Document::parse(&text).ok();
        let field = |name: &str| {
            let element = document.as_ref()?.descendants().find(|node| node.tag_name().name() == name)?;
            element.text().map(|text| text.trim().to_owned())
        };
        if response.is_success() {
            return temporary_keys(url, field);
        }
        let [code, message] = ["Code", "Message"].map(|name| field(name).unwrap_or_default());
        let error = connection::rejection(url, &response, &[&code, &message], secrets);
        let is_transient = matches!(&*code, "Throttling" | "IDPCommunicationError");
        Err(TokenError { retriable: error.retriable || is_transient, ..error })
    }

    /// Returns the keys of the container, or else of the EC2 instance.
    fn metadata_keys(&self) -> Result<Keys, TokenError> {
        let relative =
            self.get("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI").map(|path| format!("http://169.254.170.2{path}"));
        if let Some(url) = relative.as_deref().or(self.get("AWS_CONTAINER_CREDENTIALS_FULL_URI")) {
            let from_file = self.get("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE").map(read_text).transpose()?;
            let token = from_file.as_deref().or(self.get("AWS_CONTAINER_AUTHORIZATION_TOKEN"));
            return json_keys(url, token.map(|token| ("Authorization", token)));
        }
        let keys = match self.get("AWS_EC2_METADATA_DISABLED").is_some_and(|text| text.eq_ignore_ascii_case("true")) {
            true => Err(TokenError::permanent("the instance metadata service is disabled")),
            false => instance_keys(self.get("AWS_EC2_METADATA_SERVICE_ENDPOINT").unwrap_or("http://169.254.169.254")),
        };
        keys.map_err(|error| {
            let error = TokenError { message: format!("found no AWS credentials: {error}"), ..error };
            error.check("AWS_ACCESS_KEY_ID, AWS_PROFILE, or the role of the pod, task or instance")
        })
    }
}

fn instance_keys(endpoint: &str) -> Result<Keys, TokenError> {
    let endpoint = endpoint.trim_end_matches('/');
    let text = |url: &str, request: Request| {
        let response = Connection::for_metadata().send(url, |_| request)?;
        match response.is_success() {
            true => Ok(String::from_utf8_lossy(&response.body).lines().next().unwrap_or_default().to_owned()),
            false => Err(connection::rejection(url, &response, &[], &[])),
        }
    };
    let url = format!("{endpoint}/latest/api/token");
    // In a container, the response to this request may exceed its hop limit. The older protocol needs no session.
    let session = text(&url, Request::put(&url).header("X-aws-ec2-metadata-token-ttl-seconds", "60")).ok();
    let header = session.as_deref().map(|session| ("X-aws-ec2-metadata-token", session));
    let url = format!("{endpoint}/latest/meta-data/iam/security-credentials/");
    let role = text(&url, get(&url, header))?;
    json_keys(&format!("{url}{role}"), header)
}

fn get(url: &str, header: Option<(&str, &str)>) -> Request {
    header.into_iter().fold(Request::get(url), |request, (name, value)| request.header(name, value))
}

fn json_keys(url: &str, header: Option<(&str, &str)>) -> Result<Keys, TokenError> {
    let response = Connection::for_metadata().send(url, |url| get(url, header))?;
    let body = connection::json_body(url, &response, &[header.map_or("", |(_, value)| value)])?;
    temporary_keys(url, |name| body[name].as_str().map(str::to_owned))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chain(settings: &[(&str, &str)]) -> Chain {
        let props: Props = settings.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();

        Chain::new(&props, &props)
    }

    #[test]
    fn endpoints_have_the_order_of_the_java_sdk() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let profiles = "[default]\nendpoint_url = general\n\
                        [profile nested]\ns3 =\n  endpoint_url = nested\nendpoint_url = general\n\
                        [profile dev]\nservices = local\nendpoint_url = general\n\
                        [services local]\ns3 =\n  endpoint_url = section\nsts =\n  endpoint_url = other\n";
        std::fs::write(&file, profiles).unwrap();
        assert_eq!(chain(&[]).endpoint("S3").unwrap(), None);

        // Each takes precedence over those before it.
        let mut settings = Vec::new();
        for (name, value, expected) in [
            ("AWS_CONFIG_FILE", file.path().to_str().unwrap(), "general"),
            ("AWS_PROFILE", "nested", "nested"),
            ("aws.profile", "dev", "section"),
            ("AWS_ENDPOINT_URL", "a", "a"),
            ("AWS_ENDPOINT_URL_S3", "b", "b"),
            ("aws.endpointUrl", "c", "c"),
            ("aws.endpointUrlS3", "d", "d"),
        ] {
            settings.push((name, value));
            assert_eq!(chain(&settings).endpoint("S3").unwrap().as_deref(), Some(expected), "{name}");
        }
    }

    #[test]
    fn only_the_older_chains_prefer_variables_to_properties() {
        for secret in ["aws.secretAccessKey", "aws.secretKey"] {
            let variables = [("AWS_ACCESS_KEY_ID", "variable"), ("AWS_SECRET_ACCESS_KEY", "s")];
            let chain = chain(&[variables, [("aws.accessKeyId", "property"), (secret, "s")]].concat());

            assert_eq!(chain.keys("r").unwrap().id, "property");
            assert_eq!(chain.keys_from(KeySource::VariablesFirst, "r").unwrap().id, "variable");
        }
    }
}
