//! Describes a connector's chain (its converters, transformations and predicates) as properties for the host.

use connect_api::{ConnectError, Props, Result};

use super::catalog::{Catalog, DiscoveredPlugin, JavaPluginKind, PluginLocation};
use super::worker_steps::WorkerPluginSpec;

/// The converters and transformations between a task and Kafka.
#[derive(Clone)]
pub struct ChainSettings {
    /// The key converter.
    pub key: PluginSpec,
    /// The value converter.
    pub value: PluginSpec,
    /// The header converter.
    pub header: PluginSpec,
    /// The transformations, in the order in which they are applied.
    pub transformations: Vec<TransformationSpec>,
    /// Those transformations and predicates that run in the worker.
    pub worker_plugins: Vec<WorkerPluginSpec>,
}

/// A plugin as specified in a configuration.
#[derive(Clone)]
pub struct PluginSpec {
    /// The class as configured: a fully qualified name or an alias.
    pub class: String,
    /// The plugin's settings without their prefix, including `plugin.version`.
    pub props: Props,
    /// Whether the plugin comes from the worker configuration rather than the connector's.
    pub from_worker_config: bool,
}

/// A transformation and its optional predicate.
#[derive(Clone)]
pub struct TransformationSpec {
    /// The alias in the `transforms` setting.
    pub alias: String,
    /// The transformation plugin.
    pub plugin: PluginSpec,
    /// Selects the records to transform. `None` selects all records.
    pub predicate: Option<PluginSpec>,
    /// The predicate's alias in the `predicates` setting.
    pub predicate_alias: Option<String>,
    /// Whether the predicate is negated.
    pub negate: bool,
}

impl PluginSpec {
    pub(crate) fn find<'a>(
        &self,
        kind: JavaPluginKind,
        catalog: &'a Catalog,
        connector_location: Option<&PluginLocation>,
    ) -> Result<&'a DiscoveredPlugin> {
        let version = self.props.get("plugin.version").map(String::as_str);
        let preferred_location = connector_location.filter(|_| !self.from_worker_config);

        catalog.find_chain_plugin(preferred_location, kind, &self.class, version)
    }

    /// Returns the plugin's class, location and settings as host properties prefixed with `name`.
    pub(crate) fn to_props(
        &self,
        name: &str,
        kind: JavaPluginKind,
        catalog: &Catalog,
        connector_location: Option<&PluginLocation>,
    ) -> Result<Props> {
        let plugin = self.find(kind, catalog, connector_location)?;
        let settings = self.props.iter();
        let mut props: Props =
            settings.map(|(setting, value)| (format!("{name}.config.{setting}"), value.clone())).collect();
        props.insert(format!("{name}.class"), plugin.class.to_string());
        props.insert(format!("{name}.at"), plugin.location.to_string());
        Ok(props)
    }
}

impl ChainSettings {
    /// Returns the class, location and settings of every plugin as host properties.
    ///
    /// Plugins in the connector's location take precedence. As in Java, this does not apply to converters from the
    /// worker configuration, because a copy that the connector bundles may be outdated.
    pub(crate) fn to_props(&self, catalog: &Catalog, connector_location: Option<&PluginLocation>) -> Result<Props> {
        let mut props = Props::new();

        for (number, WorkerPluginSpec { step, is_predicate, .. }) in self.worker_plugins.iter().enumerate() {
            let infix = if *is_predicate { ".predicate" } else { "" };
            props.insert(format!("transforms.{step}{infix}.worker"), number.to_string());
        }

        let mut add = |name: &str, kind: JavaPluginKind, setting: &str, plugin: &PluginSpec| -> Result<()> {
            if props.contains_key(&format!("{name}.worker")) {
                props.insert(format!("{name}.class"), plugin.class.clone());
                return Ok(());
            }

            let plugin_props = plugin.to_props(name, kind, catalog, connector_location).map_err(|error| {
                let message = format!("{setting} is '{}', which cannot be used", plugin.class);
                ConnectError::new(error.kind(), message).caused_by(error)
            })?;
            props.extend(plugin_props);
            Ok(())
        };
        add("key", JavaPluginKind::Converter, "key.converter", &self.key)?;
        add("value", JavaPluginKind::Converter, "value.converter", &self.value)?;
        add("header", JavaPluginKind::HeaderConverter, "header.converter", &self.header)?;
        for (position, TransformationSpec { alias, plugin, predicate, .. }) in self.transformations.iter().enumerate() {
            let name = format!("transforms.{position}");
            add(&name, JavaPluginKind::Transformation, &format!("transforms.{alias}.type"), plugin)?;
            if let Some(predicate) = predicate {
                let setting = format!("the predicate of transforms.{alias}");
                add(&format!("{name}.predicate"), JavaPluginKind::Predicate, &setting, predicate)?;
            }
        }
        for (position, spec) in self.transformations.iter().enumerate() {
            props.insert(format!("transforms.{position}.negate"), spec.negate.to_string());
            // Plugin metrics are tagged with these aliases.
            props.insert(format!("transforms.{position}.alias"), spec.alias.clone());
            let predicate_alias = spec.predicate_alias.iter();
            props
                .extend(predicate_alias.map(|alias| (format!("transforms.{position}.predicate.alias"), alias.clone())));
        }
        Ok(props)
    }
}

#[cfg(test)]
mod tests {
    use connect_api::ConfigDef;
    use connect_api::testing::props;

    use super::*;

    fn plugin(class: &str) -> PluginSpec {
        PluginSpec { class: class.to_owned(), props: props([("fields", "name")]), from_worker_config: false }
    }

    fn discovered(class: &str, kind: JavaPluginKind, version: &str, location: &PluginLocation) -> DiscoveredPlugin {
        DiscoveredPlugin {
            class: class.into(),
            kind,
            version: version.into(),
            location: location.clone(),
            task_class: None,
            settings: ConfigDef::new(),
            error: None,
        }
    }

    fn catalog(plugins: Vec<DiscoveredPlugin>) -> Catalog {
        Catalog { plugins, ..Catalog::default() }
    }

    #[test]
    fn only_connector_level_converters_prefer_connector_location() {
        let connector_location = PluginLocation::Path("/own".into());
        let catalog = catalog(vec![
            discovered("a.Json", JavaPluginKind::Converter, "2.0", &connector_location),
            discovered("a.Json", JavaPluginKind::Converter, "4.3", &PluginLocation::ClassPath),
            discovered("a.Json", JavaPluginKind::HeaderConverter, "4.3", &PluginLocation::ClassPath),
        ]);
        let [key, value, header] = ["Json"; 3].map(plugin);
        let value = PluginSpec { from_worker_config: true, ..value };
        let chain = ChainSettings { key, value, header, transformations: Vec::new(), worker_plugins: Vec::new() };
        let props = chain.to_props(&catalog, Some(&connector_location)).unwrap();
        assert_eq!([&*props["key.at"], &*props["value.at"]], ["/own", "classpath"]);
    }

    #[test]
    fn props_include_transformation_and_predicate_aliases() {
        let discovered = |class, kind| discovered(class, kind, "1", &PluginLocation::ClassPath);
        let catalog = catalog(vec![
            discovered("a.Json", JavaPluginKind::Converter),
            discovered("a.Json", JavaPluginKind::HeaderConverter),
            discovered("a.Mask", JavaPluginKind::Transformation),
            discovered("a.IsOld", JavaPluginKind::Predicate),
        ]);
        let mask = TransformationSpec {
            alias: "hide".to_owned(),
            plugin: plugin("Mask"),
            predicate: Some(plugin("IsOld")),
            predicate_alias: Some("old".to_owned()),
            negate: true,
        };
        let [key, value, header] = ["Json"; 3].map(plugin);
        let chain = ChainSettings { key, value, header, transformations: vec![mask], worker_plugins: Vec::new() };
        let props = chain.to_props(&catalog, None).unwrap();
        for (name, value) in [
            ("value.class", "a.Json"),
            ("transforms.0.alias", "hide"),
            ("transforms.0.class", "a.Mask"),
            ("transforms.0.config.fields", "name"),
            ("transforms.0.negate", "true"),
            ("transforms.0.predicate.alias", "old"),
            ("transforms.0.predicate.at", "classpath"),
        ] {
            assert_eq!(props.get(name).map(String::as_str), Some(value), "{name}");
        }
    }
}
