//! Rejects a new source whose defaults would take something away from a stored connector.

use connect_access::Role;
use connect_api::Props;
use connect_storage::records::non_null_settings;

use crate::runtime::connector_plugin;
use crate::service::{HerderError, HerderResult, RequestContext};

impl RequestContext {
    pub(in crate::service) fn check_conflicts(&self, settings: &Props) -> HerderResult<()> {
        if settings.get("name").is_none_or(|name| self.state.connector(name).is_some()) {
            return Ok(());
        }

        let registry = self.deps.registry();
        let Ok(plugin) = connector_plugin::find(&registry, settings) else { return Ok(()) };
        let Some(source) = registry.copy_source(plugin) else { return Ok(()) };

        for (name, entry) in self.state.connectors() {
            let other = non_null_settings(&entry.config);
            let has_same_class = || connector_plugin::find(&registry, &other).is_ok_and(|it| it.class == plugin.class);

            if let Some(conflict) = source.conflict(settings, &other).filter(|_| has_same_class()) {
                let owner = if self.author.caller.can(Role::View, name) { name } else { "another connector" };

                return Err(HerderError::BadRequest(format!("Connector configuration is invalid: {owner} {conflict}")));
            }
        }
        Ok(())
    }
}
