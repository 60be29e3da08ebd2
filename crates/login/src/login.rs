//! Selects the built-in counterpart of a Java login handler.

use std::fmt;
use std::sync::Arc;

use crate::policy::Access;
use crate::settings::{self, ConfigError, Name, Setting};
use crate::shared::Key;
use crate::{Props, Refresh, SharedToken, Token, TokenError, TokenSource, aws, google, oauth, unsecured};

/// Amazon's handler for OAUTHBEARER, which also implements the mechanism `AWS_MSK_IAM`.
pub const MSK_IAM_HANDLER: &str = "software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler";

#[derive(Clone, Copy)]
enum Handler {
    Kafka,
    Unsecured,
    Strimzi,
    Amazon,
    Google,
}

const HANDLERS: [(&str, Handler); 6] = [
    ("org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler", Handler::Kafka),
    ("org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerLoginCallbackHandler", Handler::Kafka),
    (
        "org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredLoginCallbackHandler",
        Handler::Unsecured,
    ),
    ("io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler", Handler::Strimzi),
    (MSK_IAM_HANDLER, Handler::Amazon),
    ("com.google.cloud.hosted.kafka.auth.GcpLoginCallbackHandler", Handler::Google),
];

fn find_handler(class: &str) -> Option<Handler> {
    HANDLERS.iter().find(|(name, _)| *name == class.trim()).map(|(_, handler)| *handler)
}

/// Returns whether this crate implements the login callback handler `class`.
pub fn is_built_in(class: &str) -> bool {
    find_handler(class).is_some()
}

/// Everything that a Java login handler can see.
#[derive(Clone, Copy)]
pub struct Inputs<'a> {
    /// The value of `sasl.login.callback.handler.class`. Without one, the login uses Kafka's unsecured token.
    pub handler: Option<&'a str>,
    /// The client's settings, without prefixes.
    pub settings: &'a Props,
    /// The options of the JAAS login module.
    pub jaas: &'a Props,
    /// The JVM system properties.
    pub properties: &'a Props,
    /// The environment variables.
    pub variables: &'a Props,
}

impl Inputs<'_> {
    pub(crate) fn setting(&self, name: &str) -> Option<Setting> {
        Setting::get(self.settings, name, Name::Setting)
    }

    pub(crate) fn option(&self, name: &str) -> Option<Setting> {
        Setting::get(self.jaas, name, Name::JaasOption)
    }
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Method {
    Endpoint(Box<oauth::Endpoint>),
    Stored(oauth::StoredToken),
    Unsecured(unsecured::Unsecured),
    Amazon(Box<aws::Msk>),
    Google(Box<google::Google>),
}

#[derive(PartialEq, Eq)]
pub(crate) struct Description {
    pub method: Method,
    pub extensions: Props,
    pub access: Access,
    refresh: Refresh,
}

/// A validated description of how to get tokens. Equal logins get the same tokens. Formatting one shows no secrets.
#[derive(Clone, PartialEq, Eq)]
pub struct Login(pub(crate) Arc<Description>);

impl Login {
    /// Describes the login of a Kafka client. Returns `None` if the settings need a Java class that is not built in.
    pub fn new(inputs: &Inputs<'_>) -> Result<Option<Login>, ConfigError> {
        let class = inputs.handler.filter(|class| !class.trim().is_empty());
        let Some(handler) = class.map_or(Some(Handler::Unsecured), find_handler) else { return Ok(None) };
        let mut access = Access::default();
        let (method, extension_prefix) = match handler {
            Handler::Kafka => (oauth::kafka::method(inputs, &mut access)?, Some("extension_")),
            Handler::Strimzi => (Some(oauth::strimzi::method(inputs, &mut access)?), Some("oauth.sasl.extension.")),
            Handler::Unsecured => (Some(unsecured::method(inputs)?), Some("unsecuredLoginExtension_")),
            Handler::Amazon => (aws::method(inputs, &mut access)?, None),
            Handler::Google => (Some(google::method(inputs, &mut access)), None),
        };
        let Some(method) = method else { return Ok(None) };
        let extensions = extension_prefix.map(|prefix| settings::extensions(inputs.jaas, prefix)).transpose()?;
        let refresh = Refresh::new(inputs.settings)?;
        Ok(Some(Login(Arc::new(Description { method, extensions: extensions.unwrap_or_default(), access, refresh }))))
    }

    /// Describes the login of a schema registry client from Confluent's `bearer.auth.*` settings. With `inherit`, the
    /// Kafka client settings and JAAS options in `inputs` supply any missing values. `inputs.handler` is ignored.
    pub fn for_registry(inputs: &Inputs<'_>, inherit: bool) -> Result<Login, ConfigError> {
        let mut access = Access::default();
        let method = oauth::kafka::registry_method(inputs, inherit, &mut access)?;
        let buffer = settings::number(inputs.setting("bearer.auth.cache.expiry.buffer.seconds"), 300, 0..=32_767)?;
        let buffer = Props::from([("sasl.login.refresh.buffer.seconds".to_owned(), buffer.min(3600).to_string())]);
        Ok(Login(Arc::new(Description { method, extensions: Props::new(), access, refresh: Refresh::new(&buffer)? })))
    }

    /// Returns the token of this login, and starts to fetch it unless an equal login already does. It does not block.
    pub fn share(&self) -> SharedToken {
        SharedToken::get_or_start(Key::BuiltIn(self.clone()), &self.to_string(), self.0.refresh, Box::new(self.clone()))
    }
}

impl TokenSource for Login {
    fn fetch(&mut self) -> Result<Token, TokenError> {
        let token = match &self.0.method {
            Method::Endpoint(endpoint) => endpoint.fetch(),
            Method::Stored(stored) => stored.fetch(),
            Method::Unsecured(unsecured) => Ok(unsecured.token()),
            Method::Amazon(msk) => msk.fetch(),
            Method::Google(google) => google.fetch(),
        };
        Ok(Token { extensions: self.0.extensions.clone(), ..token? })
    }
}

impl fmt::Display for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0.method {
            Method::Endpoint(endpoint) => write!(f, "OAuth at {}", endpoint.shown_url()),
            Method::Stored(stored) => write!(f, "the token from {}", stored.name()),
            Method::Unsecured(_) => f.write_str("an unsecured token"),
            Method::Amazon(_) => f.write_str("Amazon MSK IAM"),
            Method::Google(_) => f.write_str("Google Cloud"),
        }
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Login({self})")
    }
}
