//! Turns the credentials of a request into a caller, using the current content of the access and users files.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Instant;

use parking_lot::RwLock;

use crate::oidc::Issuer;
use crate::{Caller, Rules, SignInMethod, Users};

/// The `Authorization` header of a request. It does not implement `Debug`, because it holds secrets.
#[derive(Clone, PartialEq, Eq)]
pub enum Credentials {
    Absent,
    Basic {
        name: String,
        password: String,
    },
    Bearer(String),
    /// The header has another scheme, or cannot be decoded.
    Malformed,
}

/// The reason why credentials were not accepted. It never quotes them.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SignInError {
    #[error("{0}")]
    Invalid(String),
    /// The credentials cannot be checked at the moment.
    #[error("{0}")]
    Unavailable(String),
}

/// A worker's identities and roles, which can be replaced while it runs. The default lets every client do everything.
#[derive(Debug, Default)]
pub struct AccessControl {
    /// `None` without an access file. Every user then has every role.
    rules: RwLock<Option<Rules>>,
    /// The users, by the file that they come from.
    users: RwLock<BTreeMap<String, Users>>,
    issuer: Option<Issuer>,
    /// Whether a listener asks for client certificates.
    has_certificates: bool,
    /// Why a file's current content is not in use, by file.
    file_problems: RwLock<BTreeMap<String, String>>,
}

/// A user whose credentials are valid.
struct Identity {
    user: String,
    method: SignInMethod,
    groups: Vec<String>,
}

impl Identity {
    fn new(user: &str, method: SignInMethod) -> Self {
        Identity { user: user.to_owned(), method, groups: Vec::new() }
    }
}

impl AccessControl {
    pub fn new(issuer: Option<Issuer>, has_certificates: bool) -> Self {
        AccessControl { issuer, has_certificates, ..AccessControl::default() }
    }

    pub fn set_rules(&self, rules: Rules) {
        *self.rules.write() = Some(rules);
    }

    /// Replaces the users of one file. From the first call on, clients need credentials or a grant for `anonymous`.
    pub fn set_users(&self, file: &str, users: Users) {
        self.users.write().insert(file.to_owned(), users);
    }

    /// Sets or clears the problem with one file.
    pub fn set_file_problem(&self, file: &str, problem: Option<String>) {
        match problem {
            Some(problem) => self.file_problems.write().insert(file.to_owned(), problem),
            None => self.file_problems.write().remove(file),
        };
    }

    /// Returns one sentence for each file or issuer that is unusable. They contain nothing from the files.
    pub fn problems(&self) -> Vec<String> {
        self.file_problems.read().values().cloned().chain(self.issuer.as_ref().and_then(Issuer::problem)).collect()
    }

    /// Returns whether an access file decides who may do what.
    pub fn has_roles(&self) -> bool {
        self.rules.read().is_some()
    }

    /// Returns a hash of the rules in effect, with which workers can tell whether they have the same ones.
    pub fn rules_hash(&self) -> Option<u64> {
        self.rules.read().as_ref().map(|rules| rules.hash)
    }

    pub fn issuer(&self) -> Option<&Issuer> {
        self.issuer.as_ref()
    }

    /// Returns the ways in which a client can sign in.
    pub fn sign_in_methods(&self) -> Vec<SignInMethod> {
        let has_roles = self.has_roles();
        let users = self.users.read();
        let methods = [
            (SignInMethod::Password, users.values().any(Users::has_passwords)),
            (SignInMethod::Token, users.values().any(Users::has_tokens)),
            (SignInMethod::Certificate, self.has_certificates && (has_roles || users.is_empty())),
            (SignInMethod::Oidc, self.issuer.is_some()),
        ];
        methods.into_iter().filter_map(|(method, is_available)| is_available.then_some(method)).collect()
    }

    /// Returns whether [`AccessControl::identify`] may wait for the OIDC issuer.
    pub fn may_block(&self, credentials: &Credentials) -> bool {
        matches!(credentials, Credentials::Bearer(token) if self.issuer_of(token).is_some())
    }

    /// Identifies a client. `certificate` is the name in its verified certificate, which counts only if the request
    /// has no other credentials.
    pub fn identify(
        &self,
        credentials: &Credentials,
        certificate: Option<&str>,
        address: Option<IpAddr>,
    ) -> Result<Caller, SignInError> {
        let (has_roles, has_users) = (self.has_roles(), !self.users.read().is_empty());
        let identity = if has_users || self.issuer.is_some() { self.verify(credentials)? } else { None };
        // Without roles, a certificate must not replace the password, because both may be required.
        let certificate = certificate.filter(|_| has_roles || !has_users);
        let identity = identity.or_else(|| Some(Identity::new(certificate?, SignInMethod::Certificate)));
        let mut caller = Caller { address, ..Caller::default() };
        if let Some(Identity { user, method, groups }) = identity {
            caller = Caller { user: Some(user), method: Some(method), groups, ..caller };
        }
        if let Some(rules) = &*self.rules.read() {
            caller.groups.retain(|group| rules.mentions_group(group));
            caller.grants = rules.grants(caller.user.as_deref(), &caller.groups);
        } else if caller.user.is_some() || !has_users {
            caller.grants = Caller::unrestricted().grants;
        }
        Ok(caller)
    }

    fn verify(&self, credentials: &Credentials) -> Result<Option<Identity>, SignInError> {
        let (found, error) = match credentials {
            Credentials::Absent => return Ok(None),
            Credentials::Malformed => (None, "the Authorization header is neither valid Basic nor Bearer credentials"),
            Credentials::Basic { name, password } => {
                let method = self.users.read().values().find_map(|users| users.verify(name, password));
                (method.map(|method| Identity::new(name, method)), "invalid user name or password")
            }
            Credentials::Bearer(token) => {
                if let Some(issuer) = self.issuer_of(token) {
                    let (user, groups) = issuer.verify(token, Instant::now())?;
                    return Ok(Some(Identity { user, method: SignInMethod::Oidc, groups }));
                }
                let files = self.users.read();
                let user = files.values().find_map(|users| users.user_of_token(token));
                (user.map(|user| Identity::new(user, SignInMethod::Token)), "invalid token")
            }
        };
        found.map(Some).ok_or_else(|| SignInError::Invalid(error.into()))
    }

    /// Returns the issuer if a bearer token has the three parts of a JSON Web Token.
    fn issuer_of(&self, token: &str) -> Option<&Issuer> {
        self.issuer.as_ref().filter(|_| token.matches('.').count() == 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(name: &str, value: &str) -> BTreeMap<String, String> {
        [(name.to_owned(), value.to_owned())].into()
    }

    fn basic(password: &str) -> Credentials {
        Credentials::Basic { name: "ann".into(), password: password.into() }
    }

    /// Returns the caller's name and whether it is an administrator.
    fn identify(
        control: &AccessControl,
        credentials: &Credentials,
        certificate: Option<&str>,
    ) -> Option<(String, bool)> {
        let caller = control.identify(credentials, certificate, None).ok()?;
        Some((caller.name().to_owned(), caller.is_admin()))
    }

    #[test]
    fn open_worker_ignores_credentials() {
        let control = AccessControl::default();
        for credentials in
            [Credentials::Absent, Credentials::Malformed, basic("a"), Credentials::Bearer("a.b.c".into())]
        {
            assert_eq!(identify(&control, &credentials, None), Some(("anonymous".into(), true)));
        }
        assert_eq!(identify(&control, &Credentials::Absent, Some("bob")), Some(("bob".into(), true)));
    }

    #[test]
    fn without_roles_a_password_gives_everything_and_a_certificate_nothing() {
        let control = AccessControl::new(None, true);
        control.set_users("users", Users::parse(&entry("ann", "a")).unwrap());
        assert_eq!(identify(&control, &basic("a"), None), Some(("ann".into(), true)));
        assert_eq!(identify(&control, &basic("b"), Some("ann")), None);
        assert_eq!(identify(&control, &Credentials::Absent, Some("ann")), Some(("anonymous".into(), false)));
        assert_eq!(control.sign_in_methods(), [SignInMethod::Password]);
    }

    #[test]
    fn header_takes_precedence_over_the_certificate() {
        let control = AccessControl::new(None, true);
        control.set_users("users", Users::parse(&entry("ann", "a")).unwrap());
        control.set_rules(Rules::parse(&entry("proxy", "admin")).unwrap());
        assert_eq!(identify(&control, &Credentials::Absent, Some("proxy")), Some(("proxy".into(), true)));
        assert_eq!(identify(&control, &basic("a"), Some("proxy")), Some(("ann".into(), false)));
        for invalid in [basic("b"), Credentials::Malformed, Credentials::Bearer("a".into())] {
            assert_eq!(identify(&control, &invalid, Some("proxy")), None);
        }
    }
}
