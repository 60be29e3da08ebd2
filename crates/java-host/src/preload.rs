//! Starts a connector's JVM and loads its plugins there, so that its first task starts sooner.

use std::sync::Arc;

use connect_api::{Props, Result};

use super::jvm::Jvm;
use super::jvm_pool::JvmKey;
use super::unit::connector_name;
use super::wire::{FrameBuilder, ToHost};
use super::{ChainSettings, DiscoveredPlugin, JavaPluginKind, JavaRuntime};

/// The classes to load for one connector.
pub struct Preload {
    java: Arc<JavaRuntime>,
    key: JvmKey,
    /// The location of each class.
    classes: Props,
}

/// Keeps a JVM running, even if it has no units.
pub struct PreloadedJvm {
    _jvm: Arc<Jvm>,
}

impl JavaRuntime {
    /// Plans the preloading for a connector with this class and these settings. `plugin` is `None` if only its chain
    /// runs in a JVM.
    pub fn preload(
        self: &Arc<Self>,
        class: &str,
        plugin: Option<&DiscoveredPlugin>,
        chain: &ChainSettings,
        settings: &Props,
    ) -> Result<Preload> {
        let location = plugin.map(|plugin| &plugin.location);
        let owner = location.map_or_else(|| class.to_owned(), ToString::to_string);
        let key = self.key_for(connector_name(settings), &owner, settings)?;

        let converters = [&chain.key, &chain.value].map(|spec| (JavaPluginKind::Converter, spec));
        let steps = chain.transformations.iter().map(|step| (JavaPluginKind::Transformation, &step.plugin));
        let in_jars = steps.chain(converters).filter_map(|(kind, spec)| spec.find(kind, &self.catalog, location).ok());

        let mut classes = Props::new();
        for plugin in in_jars.chain(plugin) {
            for class in plugin.task_class.iter().chain([&plugin.class]) {
                classes.insert(class.to_string(), plugin.location.to_string());
            }
        }

        Ok(Preload { java: self.clone(), key, classes })
    }
}

impl Preload {
    /// Returns once the classes have been loaded. A class that cannot be loaded is not an error.
    pub async fn run(self) -> Result<PreloadedJvm> {
        let jvm = self.java.jvm(self.key).await?;

        let mut request = FrameBuilder::request(ToHost::Preload);
        request.props(&self.classes);
        jvm.control.request(&request).await?;

        Ok(PreloadedJvm { _jvm: jvm })
    }
}
