//! Checks the server's version and settings.

use connect_api::{ConnectError, Result};
use tokio_postgres::types::Type;

use super::Checks;
use super::hosting::Hosting;
use crate::connector::definition::DATABASE_HOSTNAME;
use crate::connector::session::{SqlSession, get};

/// The first version that can decode changes on a standby.
const STANDBY_MIN_VERSION: u32 = 16;

/// Selects the [`ServerFacts`]. Managed services have no superusers, and confer their rights through the roles `$1`.
const FACTS: &str = "\
    WITH memberships AS (SELECT r.rolname::text FROM pg_catalog.pg_roles r \
    WHERE pg_catalog.pg_has_role(r.oid, 'MEMBER')) \
    SELECT session_user::text, current_user::text, current_setting('wal_level'), pg_catalog.pg_is_in_recovery(), \
    current_setting('is_superuser') = 'on', \
    EXISTS (SELECT FROM memberships WHERE rolname = ANY($1)), \
    EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname = session_user AND (rolsuper OR rolreplication)) \
    OR EXISTS (SELECT FROM memberships WHERE rolname = 'rds_replication'), \
    pg_catalog.has_database_privilege(pg_catalog.current_database(), 'CREATE'), \
    current_setting('max_replication_slots')::int8, (SELECT count(*) FROM pg_catalog.pg_replication_slots), \
    current_setting('max_wal_senders')::int8, (SELECT count(*) FROM pg_catalog.pg_stat_replication), \
    ARRAY(SELECT rolname::text FROM pg_catalog.pg_roles WHERE rolname::text = ANY($1))";

/// What the server offers, and what the user may do on it.
pub(super) struct ServerFacts {
    /// The user that logs in.
    pub user: String,
    /// The role whose privileges apply to statements.
    pub role: String,
    wal_level: String,
    pub is_standby: bool,
    pub is_superuser: bool,
    /// Whether the role is an administrator of a managed service.
    pub is_service_admin: bool,
    pub can_replicate: bool,
    /// Whether the role has `CREATE` on the database.
    pub can_create: bool,
    pub slots: Capacity,
    pub wal_senders: Capacity,
    pub hosting: Hosting,
}

/// A limited resource of the server.
#[derive(Debug, Clone, Copy)]
pub(super) struct Capacity {
    pub max: i64,
    used: i64,
}

impl Capacity {
    pub fn is_exhausted(self) -> bool {
        self.used >= self.max
    }

    /// Returns the remedy that raises the server setting.
    pub fn remedy(self, setting: &str, hosting: Hosting) -> String {
        hosting.setting_remedy(setting, &(self.max + 10).to_string())
    }
}

impl ServerFacts {
    pub async fn load(session: &SqlSession) -> Result<ServerFacts> {
        let roles = Hosting::administrator_roles();
        let rows = session.query(FACTS, &[(&roles, Type::TEXT_ARRAY)]).await?;
        let row = rows.first().ok_or_else(|| ConnectError::fatal("the query for the settings returned no row"))?;

        let is_superuser: bool = get(row, 4)?;
        let existing_roles: Vec<String> = get(row, 12)?;

        Ok(ServerFacts {
            user: get(row, 0)?,
            role: get(row, 1)?,
            wal_level: get(row, 2)?,
            is_standby: get(row, 3)?,
            is_superuser,
            is_service_admin: get(row, 5)?,
            can_replicate: get(row, 6)?,
            can_create: get(row, 7)?,
            slots: Capacity { max: get(row, 8)?, used: get(row, 9)? },
            wal_senders: Capacity { max: get(row, 10)?, used: get(row, 11)? },
            hosting: Hosting::detect(&existing_roles, is_superuser),
        })
    }
}

impl Checks<'_> {
    pub(super) fn check_server(&self) {
        if allows_decoding(self.session.version(), &self.server.wal_level) {
            self.test.passed("wal_level", format!("wal_level is {}", self.server.wal_level));
        } else {
            let message = format!("wal_level is {}, but must be logical", self.server.wal_level);
            let remedy = self.server.hosting.wal_level_remedy();
            self.test.failed("wal_level", DATABASE_HOSTNAME, message, remedy);
        }

        if self.server.is_standby && self.session.version() < STANDBY_MIN_VERSION {
            let message = format!("the server is a standby, which needs PostgreSQL {STANDBY_MIN_VERSION} or later");
            self.test.failed("server", DATABASE_HOSTNAME, message, "Connect to the primary.");
        }
    }
}

/// From version 19 on, the first logical slot raises the level by itself.
fn allows_decoding(version: u32, wal_level: &str) -> bool {
    wal_level == "logical" || (version >= 19 && wal_level == "replica")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_wal_level_is_enough_from_version_19() {
        assert!(allows_decoding(19, "replica"));
        assert!(!allows_decoding(18, "replica") && !allows_decoding(19, "minimal"));
    }
}
