//! Warns about connector settings that have another effect than on a Java worker.

use std::collections::BTreeMap;

use connect_access::Role;
use connect_config::ConnectorKind;
use connect_rest_model::Check;
use connect_storage::records::non_null_settings;

use crate::runtime::clients::plain_overrides;
use crate::runtime::differences::{self, Difference};
use crate::runtime::sink_groups::may_be_sink;
use crate::service::RequestContext;

pub const CONNECTORS: &str = "connectors";

/// Returns one warning for each difference, with the names of all connectors that have it.
pub fn warnings<'a>(differences: impl IntoIterator<Item = (&'a str, Difference)>) -> Vec<Check> {
    let mut connectors: BTreeMap<Difference, Vec<&str>> = BTreeMap::new();
    for (name, difference) in differences {
        connectors.entry(difference).or_default().push(name);
    }

    let warning = |(Difference { message, remedy }, names): (Difference, Vec<&str>)| {
        Check::warning(CONNECTORS, format!("{}: {message}", names.join(", ")), remedy)
    };
    connectors.into_iter().map(warning).collect()
}

/// Checks the connectors that the caller may see. This resolves no references and reads no files, so it skips the
/// settings that have a reference, and the overrides for TLS and logins.
pub(super) fn check(context: &RequestContext) -> Vec<Check> {
    let registry = context.deps.registry();
    let providers = &context.deps.config.providers;
    let mut found = Vec::new();

    for (name, entry) in context.state.connectors().filter(|(name, _)| context.author.caller.can(Role::View, name)) {
        let mut settings = non_null_settings(&entry.config);
        let kind = if may_be_sink(&registry, &settings) { ConnectorKind::Sink } else { ConnectorKind::Source };
        settings.retain(|_, value| providers.references_in(value).next().is_none());

        let differences = differences::of_settings(kind, &settings, |client| plain_overrides(client, &settings));
        found.extend(differences.into_iter().map(|difference| (name, difference)));
    }

    warnings(found)
}
