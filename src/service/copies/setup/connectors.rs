//! Looks up and describes the sources and targets of copies that the worker has.

use std::collections::BTreeSet;

use connect_api::Props;
use connect_config::WorkerConfig;
use connect_copy::{CopyConnector, CopySource, CopyTarget, UrlForm};
use connect_rest_model::{CopyPlugin, CopyPlugins};

use super::plan::{forbidden_override, suits_brokers};
use crate::plugins::Registry;
use crate::runtime::connector_plugin;
use crate::service::copies::CopyContext;

impl CopyContext {
    /// Returns `None` unless this stored connector can be the source of a copy.
    pub(in crate::service::copies) fn copy_source(&self, connector: &str) -> Option<&'static dyn CopySource> {
        let registry = self.deps.registry();

        registry.copy_source(connector_plugin::find(&registry, &self.stored_settings(connector)?).ok()?)
    }

    /// Returns `None` unless this stored connector can be the sink of a copy.
    pub(in crate::service::copies) fn copy_target(&self, connector: &str) -> Option<&'static dyn CopyTarget> {
        let registry = self.deps.registry();

        registry.copy_target(connector_plugin::find(&registry, &self.stored_settings(connector)?).ok()?)
    }
}

/// Fails if the settings choose another connector than `plugin`, or its implementation in a JAR.
pub(super) fn check_implementation(
    registry: &Registry,
    plugin: &dyn CopyConnector,
    config: &Props,
) -> Result<(), String> {
    let is_built_in = connector_plugin::find(registry, config).is_ok_and(|found| {
        let chosen = connector_plugin::choose(registry, found, config);

        chosen.java.is_none() && plugin.classes().contains(&&*chosen.class)
    });

    match is_built_in {
        true => Ok(()),
        false => Err(format!("a copy needs {}, and no JAR; configure other connectors by hand", plugin.title())),
    }
}

pub(super) fn source_for(registry: &Registry, url: &str) -> Result<&'static dyn CopySource, String> {
    for_url(&registry.copy_sources, url).map_err(|error| {
        let Some(product) = registry.copy_targets.iter().find_map(|target| target.product_of(url)) else {
            return format!("the source URL {error}");
        };

        let products = alternatives(url_forms(&registry.copy_sources).map(|form| form.product)).unwrap_or_default();
        format!("{product} has no log of changes that this worker can read, so the source must be {products}")
    })
}

pub(super) fn target_for(registry: &Registry, url: &str) -> Result<&'static dyn CopyTarget, String> {
    for_url(&registry.copy_targets, url).map_err(|error| match url.trim().starts_with("iceberg:") {
        true => "this worker was built without Iceberg; rebuild it with the cargo feature \"iceberg\"".to_owned(),
        false => format!("the target URL {error}"),
    })
}

fn for_url<'a, C: CopyConnector + ?Sized>(connectors: &[&'a C], url: &str) -> Result<&'a C, String> {
    let found = connectors.iter().copied().find(|connector| connector.product_of(url).is_some());

    found.ok_or_else(|| match alternatives(url_forms(connectors).map(|form| form.url)) {
        Some(forms) => format!("is not supported; write {forms}"),
        None => "is not supported, because this worker was built without database connectors".to_owned(),
    })
}

fn url_forms<C: CopyConnector + ?Sized>(connectors: &[&C]) -> impl Iterator<Item = UrlForm> {
    connectors.iter().flat_map(|connector| connector.url_forms())
}

/// Names the connectors that have some ability, for a message about one that lacks it.
pub(in crate::service) fn titles<C: CopyConnector + ?Sized>(connectors: &[&C], is_able: impl Fn(&C) -> bool) -> String {
    let titles = connectors.iter().filter(|connector| is_able(connector)).map(|connector| connector.title());

    alternatives(titles).unwrap_or_else(|| "a built-in database connector".to_owned())
}

/// Returns `A, B or C`, without duplicates.
fn alternatives(items: impl Iterator<Item = &'static str>) -> Option<String> {
    let mut seen = BTreeSet::new();
    let items: Vec<&str> = items.filter(|item| seen.insert(*item)).collect();

    match items.split_last()? {
        (only, []) => Some((*only).to_owned()),
        (last, others) => Some(format!("{} or {last}", others.join(", "))),
    }
}

pub(in crate::service) fn describe_all(registry: &Registry, worker: &WorkerConfig) -> CopyPlugins {
    let sources = registry.copy_sources.iter().map(|source| {
        let field = if source.default_schema().is_some() { "schema" } else { "db" };

        CopyPlugin { namespace_field: Some(field.to_owned()), ..describe(*source, worker) }
    });
    let targets = registry.copy_targets.iter().map(|target| describe(*target, worker));

    CopyPlugins { sources: sources.collect(), targets: targets.collect() }
}

fn describe(connector: &dyn CopyConnector, worker: &WorkerConfig) -> CopyPlugin {
    let forms = connector.url_forms();
    let recommended = connector.recommended();
    let is_usable =
        |name: &str| forbidden_override(worker, name).is_none() && suits_brokers(&worker.bootstrap_servers, name);
    let allowed = |settings: Props| settings.into_iter().filter(|(name, _)| is_usable(name));

    CopyPlugin {
        classes: connector.classes().iter().map(ToString::to_string).collect(),
        products: forms.iter().map(|form| form.product.to_owned()).collect(),
        url_forms: forms.iter().map(|form| form.url.to_owned()).collect(),
        settings: allowed(recommended.general).collect(),
        copy_settings: allowed(recommended.copy_only).collect(),
        copy_effects: recommended.copy_effects.iter().map(ToString::to_string).collect(),
        namespace_field: None,
    }
}
