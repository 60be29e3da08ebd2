//! Defines the client of a request, and decides what it may do.

use std::net::IpAddr;

use crate::{Grant, Role};

/// The name of a caller that has not signed in.
pub const ANONYMOUS: &str = "anonymous";

/// How a caller proved its identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SignInMethod {
    Password,
    Token,
    Certificate,
    Oidc,
}

impl SignInMethod {
    pub fn as_str(self) -> &'static str {
        match self {
            SignInMethod::Password => "password",
            SignInMethod::Token => "token",
            SignInMethod::Certificate => "certificate",
            SignInMethod::Oidc => "oidc",
        }
    }
}

/// What a route demands of its callers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requirement {
    /// Other workers call the route. It ignores credentials, and is not audited.
    Peer,
    /// The route needs no credentials, but rejects invalid ones.
    Anyone,
    Role(Role),
    /// The role, and the `records` grant.
    RoleAndRecords(Role),
}

/// The reason why a caller may not do something. It names the missing role.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Forbidden(pub String);

/// The client of one request. The default is an anonymous client that may do nothing.
#[derive(Debug, Clone, Default)]
pub struct Caller {
    /// `None` if the client has not signed in.
    pub user: Option<String>,
    pub method: Option<SignInMethod>,
    /// The user's groups that the access file mentions.
    pub groups: Vec<String>,
    /// Why the user's token lists no groups, and the remedy, if the access file has grants for groups.
    pub groups_problem: Option<String>,
    /// The other end of the connection, which may be a proxy.
    pub address: Option<IpAddr>,
    pub grants: Vec<Grant>,
}

impl Caller {
    /// Returns an anonymous caller that may do everything, like the local clients of a worker without an access file.
    pub fn unrestricted() -> Self {
        Caller { grants: vec![Grant::EVERYTHING], ..Caller::default() }
    }

    #[must_use]
    pub fn without_records(mut self) -> Self {
        self.grants.iter_mut().for_each(|grant| grant.records = false);
        self
    }

    /// Returns the user name, or [`ANONYMOUS`].
    pub fn name(&self) -> &str {
        self.user.as_deref().unwrap_or(ANONYMOUS)
    }

    /// Returns whether the caller has at least `role` on a connector.
    pub fn can(&self, role: Role, connector: &str) -> bool {
        self.grants.iter().any(|grant| grant.role >= role && grant.covers(connector))
    }

    /// Returns whether the caller has at least `role` on every connector, whatever its name.
    pub fn can_everywhere(&self, role: Role) -> bool {
        self.grants.iter().any(|grant| grant.role >= role && grant.covers_every_connector())
    }

    /// Returns whether the caller may see the content of a connector's records.
    pub fn can_see_records(&self, connector: &str) -> bool {
        self.grants.iter().any(|grant| grant.records && grant.covers(connector))
    }

    /// Returns whether the caller may see the content of every connector's records, whatever its name.
    pub fn can_see_all_records(&self) -> bool {
        self.grants.iter().any(|grant| grant.records && grant.covers_every_connector())
    }

    /// Returns the caller with the grants that decide which metrics it sees. A public `monitor` grant is meant for
    /// scrapers, so it adds nothing for a user who has a role of their own.
    #[must_use]
    pub fn for_metrics(&self) -> Caller {
        let mut caller = self.clone();
        if self.grants.iter().any(|grant| !grant.is_public && grant.role >= Role::Monitor) {
            caller.grants.retain(|grant| !grant.is_public || grant.role > Role::Monitor);
        }
        caller
    }

    pub fn is_admin(&self) -> bool {
        self.can_everywhere(Role::Admin)
    }

    /// Fails unless the caller has at least `role` on a connector.
    pub fn require(&self, role: Role, connector: &str) -> Result<(), Forbidden> {
        self.check(Requirement::Role(role), Some(connector))
    }

    /// Fails unless the caller may see the content of a connector's records.
    pub fn require_records(&self, connector: &str) -> Result<(), Forbidden> {
        self.check(Requirement::RoleAndRecords(Role::View), Some(connector))
    }

    /// Checks a requirement on a connector. Without a connector, a grant on any pattern is enough, and the endpoint
    /// must limit what it returns or changes.
    pub fn check(&self, requirement: Requirement, connector: Option<&str>) -> Result<(), Forbidden> {
        let (role, needs_records) = match requirement {
            Requirement::Peer | Requirement::Anyone => return Ok(()),
            Requirement::Role(role) => (role, false),
            Requirement::RoleAndRecords(role) => (role, true),
        };
        let mut grants = self.grants.iter().filter(|grant| connector.is_none_or(|name| grant.covers(name)));
        let held = grants.clone().map(|grant| grant.role).max();
        let missing = if held < Some(role) {
            format!("the role {role}")
        } else if needs_records && !grants.any(|grant| grant.records) {
            "the grant records".to_owned()
        } else {
            return Ok(());
        };
        let scope = connector.map(|name| format!(" on the connector {name:?}")).unwrap_or_default();
        let held = held.map_or("no role".to_owned(), |role| format!("only the role {role}"));
        let remedy = self.groups_problem.as_deref().unwrap_or("an administrator can grant it in access.file");
        Err(Forbidden(format!("this request needs {missing}{scope}, but {} has {held}; {remedy}", self.name())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ann(grants: &[&str]) -> Caller {
        let grants = grants.iter().map(|grant| grant.parse().unwrap()).collect();
        Caller { user: Some("ann".into()), grants, ..Caller::default() }
    }

    #[test]
    fn each_role_includes_the_lower_ones() {
        for held in Role::ALL {
            for needed in Role::ALL {
                assert_eq!(ann(&[held.as_str()]).can(needed, "a"), held >= needed, "{held} {needed}");
            }
        }
    }

    #[test]
    fn grants_apply_only_to_their_own_pattern() {
        let caller = ann(&["operate+records shop-*", "edit web-*", "view *"]);
        assert!(caller.can(Role::Operate, "shop-a") && !caller.can(Role::Edit, "shop-a"));
        assert!(caller.can_see_records("shop-a") && !caller.can_see_records("web-a"));
        assert!(!caller.can_see_all_records() && ann(&["view+records"]).can_see_all_records());
        assert!(caller.require(Role::Edit, "web-a").is_ok() && caller.require(Role::Edit, "shop-a").is_err());
        assert!(caller.can_everywhere(Role::View) && !caller.can_everywhere(Role::Operate));
        assert!(caller.check(Requirement::Role(Role::Edit), None).is_ok());
        assert!(caller.check(Requirement::RoleAndRecords(Role::Edit), Some("web-a")).is_err());
    }

    #[test]
    fn public_monitor_grant_shows_a_team_no_metrics_of_others() {
        let entries = [("anonymous", "monitor, view public-*"), ("ann", "edit shop-*"), ("ops", "monitor")];
        let rules = crate::Rules::parse(&entries.map(|(name, grants)| (name.into(), grants.into())).into()).unwrap();

        for (user, sees_all) in [(None, true), (Some("unlisted"), true), (Some("ops"), true), (Some("ann"), false)] {
            let caller = Caller { grants: rules.grants(user, &[]), ..Caller::default() }.for_metrics();

            assert_eq!(caller.can(Role::Monitor, "web-a"), sees_all, "{user:?}");
            assert!(caller.can(Role::Monitor, "shop-a") && caller.can(Role::Monitor, "public-a"));
        }
    }

    #[test]
    fn refusal_names_what_is_missing() {
        let error = ann(&["view *"]).require(Role::Edit, "a").unwrap_err().0;
        assert!(error.contains("the role edit on the connector \"a\", but ann has only the role view"), "{error}");
        let error = ann(&["admin"]).require_records("a").unwrap_err().0;
        assert!(error.contains("the grant records"), "{error}");
        let error = Caller::default().check(Requirement::Role(Role::Monitor), None).unwrap_err().0;
        assert!(error.contains("the role monitor, but anonymous has no role"), "{error}");
    }
}
