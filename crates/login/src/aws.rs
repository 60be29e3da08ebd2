//! Creates tokens for Amazon MSK IAM. A token is a URL that is presigned with AWS Signature Version 4.
//!
//! The S3 connectors use the credential chain too.

mod credentials;
mod signature;

pub use self::credentials::{Chain, KeySource, Keys, Role};
use crate::login::Method;
use crate::policy::Access;
use crate::settings::{ConfigError, Name, non_empty};
use crate::token::now_ms;
use crate::{Inputs, Token, TokenError, jwt};

/// The validity of a presigned URL, which MSK fixes.
const LIFETIME_SECONDS: i64 = 900;

/// The settings of Amazon's `IAMOAuthBearerLoginCallbackHandler`.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Msk {
    /// The region in the brokers' names.
    region: Option<String>,
    chain: Chain,
    profile: Option<String>,
    role: Option<Role>,
    /// The keys that assume the role, instead of those from the chain.
    role_keys: Option<Keys>,
}

/// Returns `None` if the options name a region provider class.
pub(crate) fn method(inputs: &Inputs<'_>, access: &mut Access) -> Result<Option<Method>, ConfigError> {
    if inputs.option("awsMskRegionProvider").is_some() {
        return Ok(None);
    }
    let value = |name: &str| inputs.option(name).map(|option| option.value);
    if let Some(region) = inputs.option("awsStsRegion").filter(|region| !is_region(&region.value)) {
        return Err(region.name.error("is not an AWS region"));
    }
    let role = value("awsRoleArn").map(|arn| Role {
        arn,
        session: value("awsRoleSessionName"),
        external_id: value("awsRoleExternalId"),
        region: value("awsStsRegion"),
        ..Role::default()
    });
    let (profile, mut role_keys) = (value("awsProfileName"), None);
    match (value("awsRoleAccessKeyId"), inputs.option("awsRoleSecretAccessKey")) {
        (Some(id), Some(secret)) if role.is_some() => {
            access.secret(&secret);
            role_keys =
                Some(Keys { id, secret: secret.value, session: value("awsRoleSessionToken"), expires_at_ms: None });
        }
        _ => {
            access.secrets.push(Name::Process("the AWS credential chain".to_owned()));
            access.role = role.as_ref().filter(|_| profile.is_none()).map(|role| role.arn.clone());
        }
    }
    let region = non_empty(inputs.settings, "bootstrap.servers").and_then(broker_region);
    let chain = Chain::new(inputs.variables, inputs.properties);
    Ok(Some(Method::Amazon(Box::new(Msk { region, chain, profile, role, role_keys }))))
}

/// Regions become part of host names, so nothing else may pass for one.
fn is_region(text: &str) -> bool {
    text.contains('-') && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}

/// Finds the region in a name such as `b-1.orders.abc.c2.kafka.eu-west-1.amazonaws.com`.
fn broker_region(servers: &str) -> Option<String> {
    let labels: Vec<&str> = servers.split(['.', ':', ',']).collect();
    let is_match = |pair: &&[&str]| is_region(pair[0]) && matches!(pair[1], "amazonaws" | "api" | "on");
    labels.windows(2).find(is_match).map(|pair| pair[0].to_owned())
}

impl Msk {
    pub fn fetch(&self) -> Result<Token, TokenError> {
        let profile = self.profile.as_deref();
        let region = self.region.clone().map_or_else(|| self.chain.region(profile), |region| Ok(Some(region)))?;
        let region = region.filter(|region| is_region(region)).ok_or_else(|| {
            TokenError::permanent("the names in bootstrap.servers contain no AWS region; set AWS_REGION")
        })?;
        // Keys are looked up for every token, so that a token is never signed with keys that are about to expire.
        let mut keys = match (&self.role_keys, profile) {
            (Some(keys), _) => keys.clone(),
            (None, Some(name)) => self.chain.named_profile_keys(name, &region)?,
            (None, None) => self.chain.keys_from(KeySource::VariablesFirst, &region)?,
        };
        if let Some(role) = &self.role {
            keys = self
                .chain
                .assume(role, &keys, &region)
                .map_err(|error| error.check("awsRoleArn in sasl.jaas.config"))?;
        }
        let now = now_ms() / 1000 * 1000;
        let endpoint = format!("https://kafka.{region}.amazonaws.com/");
        let action = [("Action", "kafka-cluster:Connect")];
        let url = signature::presign(&endpoint, &action, [&region, "kafka-cluster"], &keys, now)?;
        let expires_at_ms = (now + LIFETIME_SECONDS * 1000).min(keys.expires_at_ms.unwrap_or(i64::MAX));
        Ok(Token::new(jwt::base64url(format!("{url}&User-Agent=connect-node")), expires_at_ms, Some("AWS IAM")))
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;

    use super::*;
    use crate::MSK_IAM_HANDLER;
    use crate::testing::{Setup, serve};

    const STS: &str = "<R><Result><Credentials><AccessKeyId>ROLE</AccessKeyId><SecretAccessKey>s</SecretAccessKey>\
        <SessionToken>t</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration></Credentials></Result></R>";
    const JSON: &str =
        r#"{"AccessKeyId":"NEAR","SecretAccessKey":"s","Token":"t","Expiration":"2100-01-01T00:00:00Z"}"#;

    /// Returns a login whose services are all at `url`.
    fn setup(url: &str) -> Setup {
        let endpoints = [("AWS_ENDPOINT_URL_STS", url), ("AWS_EC2_METADATA_SERVICE_ENDPOINT", url)];
        Setup::new(MSK_IAM_HANDLER).variables(&endpoints).variables(&[("AWS_REGION", "eu-west-1")])
    }

    fn signed_url(setup: Setup) -> String {
        String::from_utf8(URL_SAFE_NO_PAD.decode(setup.fetch().unwrap().value).unwrap()).unwrap()
    }

    #[test]
    fn region_comes_from_the_broker_names() {
        let serverless = "other:1,boot-a.c1.kafka-serverless.us-east-2.amazonaws.com:9098";
        assert_eq!(broker_region(serverless).as_deref(), Some("us-east-2"));
        assert_eq!(broker_region("my-kafka.example.com:9098"), None);
    }

    #[test]
    fn profile_assumes_a_role_with_its_source_profile() {
        let (url, requests) = serve(&[STS]);
        let file = tempfile::NamedTempFile::new().unwrap();
        let profiles = "[profile app]\nrole_arn = arn:r\nsource_profile = default\n\
                        [default]\naws_access_key_id = BASE\naws_secret_access_key = b\n";
        std::fs::write(&file, profiles).unwrap();
        let setup = setup(&url).variables(&[("AWS_CONFIG_FILE", file.path().to_str().unwrap())]);
        assert!(signed_url(setup.clone()).contains("X-Amz-Credential=BASE%2F"));
        let signed = signed_url(setup.jaas(&[("awsProfileName", "app")]));
        assert!(signed.contains("X-Amz-Credential=ROLE%2F") && signed.contains("X-Amz-Security-Token=t"), "{signed}");
        let request = requests.recv().unwrap();
        assert!(request.contains("RoleArn=arn%3Ar") && request.contains("X-Amz-Credential=BASE%2F"), "{request}");
    }

    #[test]
    fn web_identity_container_and_instance_supply_keys() {
        let (url, requests) = serve(&[STS, JSON, "session", "role\n", JSON]);
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "pod-token").unwrap();
        let path = file.path().to_str().unwrap();
        let web_identity = [("AWS_WEB_IDENTITY_TOKEN_FILE", path), ("AWS_ROLE_ARN", "arn:r")];
        assert!(signed_url(setup(&url).variables(&web_identity)).contains("=ROLE%2F"));
        let container =
            [("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*url), ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", path)];
        assert!(signed_url(setup(&url).variables(&container)).contains("=NEAR%2F"));
        assert!(signed_url(setup(&url)).contains("=NEAR%2F"));
        for expected in
            ["WebIdentityToken=pod-token", ": pod-token", "PUT /latest/api/token", ": session", "credentials/role "]
        {
            assert!(requests.recv().unwrap().contains(expected), "{expected}");
        }
    }
}
