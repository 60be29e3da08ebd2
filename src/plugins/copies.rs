//! Lists the connectors that can be the source or the target of a database copy.

use connect_copy::{CopyConnector, CopySource, CopyTarget};

use super::{InstalledPlugin, Registry};

pub(super) const SOURCES: &[&dyn CopySource] = &[
    #[cfg(feature = "changes")]
    &connect_postgres_cdc::PostgresSource,
    #[cfg(feature = "mysql-changes")]
    &connect_mysql_cdc::MySqlSource,
];

pub(super) const TARGETS: &[&dyn CopyTarget] = &[
    #[cfg(feature = "sql")]
    &connect_jdbc::JdbcTarget,
    #[cfg(feature = "iceberg")]
    &connect_iceberg::IcebergTarget,
];

impl Registry {
    /// Adds a source of database copies, which takes precedence for its URLs. Add its connector with [`Registry::with`].
    #[doc(hidden)]
    #[must_use]
    pub fn with_copy_source(mut self, source: &'static dyn CopySource) -> Self {
        self.copy_sources.insert(0, source);
        self
    }

    /// Like [`Registry::with_copy_source`], for a target.
    #[doc(hidden)]
    #[must_use]
    pub fn with_copy_target(mut self, target: &'static dyn CopyTarget) -> Self {
        self.copy_targets.insert(0, target);
        self
    }

    pub(crate) fn copy_source(&self, plugin: &InstalledPlugin) -> Option<&'static dyn CopySource> {
        self.copy_sources.iter().copied().find(|source| describes(*source, plugin))
    }

    pub(crate) fn copy_target(&self, plugin: &InstalledPlugin) -> Option<&'static dyn CopyTarget> {
        self.copy_targets.iter().copied().find(|target| describes(*target, plugin))
    }
}

fn describes(connector: &dyn CopyConnector, plugin: &InstalledPlugin) -> bool {
    connector.classes().contains(&&*plugin.class) && plugin.java.is_none()
}
