//! Limits the settings of the built-in Iceberg sink. It uses local files only below its warehouse, whatever its catalog
//! states.

use super::stores::value;
use super::{Config, Submission, needs_admin};
use crate::Forbidden;

pub(super) const ICEBERG_SINK: &str = "connect.node.IcebergCopySinkConnector";

const CATALOG_PREFIX: &str = "iceberg.catalog.";
const URI: &str = "iceberg.catalog.uri";
const WAREHOUSE: &str = "iceberg.catalog.warehouse";
const TABLE_NAMES: &str = "table.name.format";

/// The settings that turn on SigV4, each with that value.
const SIGNING: [(&str, &str); 2] =
    [("iceberg.catalog.rest.auth.type", "sigv4"), ("iceberg.catalog.rest.sigv4-enabled", "true")];

const ACCESS_KEYS: [&str; 2] = ["aws.access.key.id", "iceberg.catalog.s3.access-key-id"];

/// Returns whether a setting decides if the worker's identity signs the requests to a catalog.
pub(super) fn chooses_signature(name: &str) -> bool {
    ACCESS_KEYS.contains(&name) || SIGNING.iter().any(|(setting, _)| *setting == name)
}

impl Submission<'_> {
    pub(super) fn locates_catalog(&self, name: &str) -> bool {
        self.class == ICEBERG_SINK && [URI, WAREHOUSE].contains(&name)
    }

    pub(super) fn check_warehouse(&self, resolved: &Config) -> Result<(), Forbidden> {
        let Some(warehouse) = value(resolved, WAREHOUSE) else { return Ok(()) };
        let path = warehouse.strip_prefix("file://").or_else(|| warehouse.strip_prefix("file:")).unwrap_or(warehouse);

        // Another catalog could name any file in the directory, and another format any table.
        let is_kept = [WAREHOUSE, URI, TABLE_NAMES].iter().all(|name| self.keeps_path(name));

        if path.starts_with('/') && !is_kept && !self.allowed_paths.contains(path) {
            return Err(self.outside_allowed_paths(WAREHOUSE));
        }
        Ok(())
    }

    /// The sink signs requests for any URL and any AWS service, not only for the buckets that all connectors share.
    pub(super) fn check_signature(&self, resolved: &Config) -> Result<(), Forbidden> {
        let is_on = |(name, on): &(&str, &str)| value(resolved, name).is_some_and(|it| it.eq_ignore_ascii_case(on));
        let Some((setting, _)) = SIGNING.into_iter().find(is_on) else { return Ok(()) };

        let all = self.config.keys().chain(self.stored.into_iter().flat_map(|stored| stored.keys()));
        let mut login = all.filter(|name| name.starts_with(CATALOG_PREFIX) || name.starts_with("aws."));
        let is_kept = self.is_unchanged(TABLE_NAMES) && login.all(|name| self.is_unchanged(name));

        if ACCESS_KEYS.iter().any(|name| value(resolved, name).is_some()) || is_kept {
            return Ok(());
        }

        let reason = format!("the worker's AWS identity would sign the requests unless {} is set", ACCESS_KEYS[0]);
        Err(needs_admin(setting, &reason))
    }
}
