//! Implements the plugin registry, which finds a worker's plugins by name and version. *Native* plugins are written in
//! Rust, and Java plugins come from JARs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use connect_copy::{CopySource, CopyTarget};
use twox_hash::XxHash3_64;

use super::version::{RangeError, VersionRange, compare};
use super::{InstalledPlugin, LookupError, Plugin, PluginCategory, copies};
use super::{LATER_KAFKA_VERSIONS, VERSION};
use connect_config::plugin_names::{search, search_task};
use connect_config::runtime::PluginRuntime;

/// The error for a plugin that is not installed in the requested version.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VersionError {
    /// The requested version or range is malformed.
    #[error(transparent)]
    Range(#[from] RangeError),
    /// No installed version matches the request.
    #[error("no installed version of {class} matches {wanted:?}; installed versions: {installed}")]
    Missing {
        /// The plugin class.
        class: String,
        /// The installed versions, newest first.
        installed: String,
        /// The requested version or range.
        wanted: String,
    },
}

/// The JDBC connectors, if the feature is enabled.
#[cfg(feature = "sql")]
const JDBC_PLUGINS: &[Plugin] = connect_jdbc::PLUGINS;
#[cfg(not(feature = "sql"))]
const JDBC_PLUGINS: &[Plugin] = &[];
/// The CDC connectors, if the feature is enabled.
#[cfg(feature = "changes")]
const CDC_PLUGINS: &[Plugin] = connect_postgres_cdc::PLUGINS;
#[cfg(not(feature = "changes"))]
const CDC_PLUGINS: &[Plugin] = &[];
#[cfg(feature = "mysql-changes")]
const MYSQL_CDC_PLUGINS: &[Plugin] = &[connect_mysql_cdc::PLUGIN];
#[cfg(not(feature = "mysql-changes"))]
const MYSQL_CDC_PLUGINS: &[Plugin] = &[];
#[cfg(feature = "iceberg")]
const ICEBERG_PLUGINS: &[Plugin] = &[connect_iceberg::PLUGIN];
#[cfg(not(feature = "iceberg"))]
const ICEBERG_PLUGINS: &[Plugin] = &[];
/// The MirrorMaker connectors, if the feature is enabled.
#[cfg(feature = "mirror")]
const MIRROR_PLUGINS: &[Plugin] = connect_mirror::PLUGINS;
#[cfg(not(feature = "mirror"))]
const MIRROR_PLUGINS: &[Plugin] = &[];
/// The object store connectors, if the feature is enabled.
#[cfg(feature = "object-store")]
const OBJECT_STORE_PLUGINS: &[Plugin] = connect_object_store::PLUGINS;
#[cfg(not(feature = "object-store"))]
const OBJECT_STORE_PLUGINS: &[Plugin] = &[];
/// The object store classes that give way to JARs.
#[cfg(feature = "object-store")]
const JAR_FIRST_CLASS_NAMES: &[&str] = connect_object_store::JAR_FIRST_CLASS_NAMES;
#[cfg(not(feature = "object-store"))]
const JAR_FIRST_CLASS_NAMES: &[&str] = &[];
/// Alternative class names of built-in plugins. Short names are first matched against the primary class names only, so
/// that an alternative name does not make them ambiguous.
#[cfg(feature = "sql")]
const ALIAS_CLASS_NAMES: &[&str] = connect_jdbc::ALIAS_CLASS_NAMES;
#[cfg(not(feature = "sql"))]
const ALIAS_CLASS_NAMES: &[&str] = &[];

/// All plugins of a worker. A class may be registered several times. The first entry is used unless a config requests a
/// different version.
#[derive(Clone)]
pub struct Registry {
    /// The compiled-in plugins, which can be reused in another registry.
    compiled: Vec<Plugin>,
    /// The compiled-in plugins and the native plugins discovered at startup, plus a header converter for each
    /// converter.
    installed: Vec<InstalledPlugin>,
    /// The plugins of the programs in `plugin.path`, newest first. They are used only if no plugin above has the name.
    in_programs: Vec<InstalledPlugin>,
    /// The directories of the programs that cannot run, each with its reason in one line.
    pub(crate) broken_programs: BTreeMap<String, String>,
    /// The Java runtime for client hooks, if there are no Java plugins. It is opened for the first hook.
    pub(super) hook_runtime: Arc<tokio::sync::OnceCell<Arc<connect_java_host::JavaRuntime>>>,
    /// Why no Java plugin can run.
    pub(crate) java_error: Option<String>,
    /// The Java plugin locations whose scan has failed or timed out.
    pub(crate) unscanned_paths: Vec<String>,
    /// The Java plugin locations that have a truncated JAR.
    pub(crate) truncated_paths: Vec<String>,
    /// Why changes to the Java plugins have not been loaded.
    pub(crate) reload_error: Option<String>,
    /// The Java plugins, newest first. They are used only if no other plugin has the name.
    in_jars: Vec<InstalledPlugin>,
    advertised: AdvertisedNames,
    /// The worker's `plugin.runtime`.
    pub(crate) runtime: PluginRuntime,
    /// How often the worker has reloaded its plugins before this registry.
    pub(crate) generation: u64,
    /// The password settings that each class in `plugin.path` has had in earlier generations.
    pub(super) former_passwords: BTreeMap<Arc<str>, BTreeSet<String>>,
    pub(crate) copy_sources: Vec<&'static dyn CopySource>,
    pub(crate) copy_targets: Vec<&'static dyn CopyTarget>,
}

/// The plugin names that this worker advertises to others. Computed lazily and cached, because computing them takes
/// milliseconds and every member record includes them.
#[derive(Clone, Default)]
struct AdvertisedNames {
    connectors: OnceLock<Arc<BTreeSet<String>>>,
    chain: OnceLock<Arc<BTreeSet<String>>>,
}

const BUILT_IN_CONNECTORS: [&[Plugin]; 7] = [
    connect_basic::PLUGINS,
    JDBC_PLUGINS,
    CDC_PLUGINS,
    MYSQL_CDC_PLUGINS,
    OBJECT_STORE_PLUGINS,
    ICEBERG_PLUGINS,
    MIRROR_PLUGINS,
];

impl InstalledPlugin {
    /// Returns whether a custom worker has added this connector.
    pub(crate) fn is_custom_connector(&self) -> bool {
        let is_built_in = BUILT_IN_CONNECTORS.into_iter().flatten().any(|plugin| plugin.class == &*self.class);

        !is_built_in && !self.in_jar && !self.is_on_plugin_path
    }
}

impl Registry {
    /// Creates a registry with exactly these plugins, in this order. Applications usually extend [`Registry::built_in`]
    /// instead.
    pub fn new(plugins: Vec<Plugin>) -> Self {
        let installed = plugins.iter().copied().map(InstalledPlugin::from).collect();
        let (in_jars, advertised, runtime) = Default::default();
        Registry {
            compiled: plugins,
            installed: with_derived_header_converters(installed),
            in_programs: Vec::new(),
            broken_programs: BTreeMap::new(),
            hook_runtime: Arc::default(),
            java_error: None,
            unscanned_paths: Vec::new(),
            truncated_paths: Vec::new(),
            reload_error: None,
            in_jars,
            advertised,
            runtime,
            generation: 0,
            former_passwords: BTreeMap::new(),
            copy_sources: copies::SOURCES.to_vec(),
            copy_targets: copies::TARGETS.to_vec(),
        }
    }

    /// Returns a registry with connect-node's built-in plugins.
    pub fn built_in() -> Self {
        let schema_registry_plugins = connect_schema_registry::PLUGINS;
        let converters =
            [connect_converters::PLUGINS, connect_converters::headers::PLUGINS, schema_registry_plugins].concat();
        let connectors = BUILT_IN_CONNECTORS.concat();
        let transformations = [connect_transforms::PLUGINS, connect_expressions::PLUGINS].concat();
        Registry::new([converters, connectors, transformations].concat())
    }

    /// Adds plugins, which take precedence over registered plugins with the same class name. If several versions of a
    /// class are added together, the newest is the default.
    #[must_use]
    pub fn with(mut self, plugins: impl IntoIterator<Item = Plugin>) -> Self {
        let mut plugins: Vec<Plugin> = plugins.into_iter().collect();
        plugins.sort_by(|one, other| compare(other.version, one.version));
        self.compiled = plugins.iter().copied().chain(self.compiled).collect();
        self.with_installed(plugins.into_iter().map(InstalledPlugin::from))
    }

    /// Like [`Registry::with`], for plugins discovered at startup.
    #[must_use]
    pub fn with_installed(mut self, plugins: impl IntoIterator<Item = InstalledPlugin>) -> Self {
        let mut plugins: Vec<InstalledPlugin> = plugins.into_iter().collect();
        plugins.sort_by(|one, other| compare(&other.version, &one.version));
        plugins.extend(self.installed);
        self.installed = with_derived_header_converters(plugins);
        self.advertised = AdvertisedNames::default();
        self
    }

    /// Replaces the plugins of programs.
    pub(super) fn with_program_plugins(mut self, mut plugins: Vec<InstalledPlugin>) -> Self {
        plugins.sort_by(|one, other| compare(&other.version, &one.version));
        self.in_programs = plugins;
        self.advertised = AdvertisedNames::default();
        self
    }

    /// Adds Java plugins. Plugins that can run take precedence over those that cannot.
    pub(super) fn with_jars(mut self, plugins: impl IntoIterator<Item = InstalledPlugin>) -> Self {
        self.in_jars.extend(plugins);
        self.in_jars.sort_by(|one, other| {
            other.can_run().cmp(&one.can_run()).then_with(|| compare(&other.version, &one.version))
        });
        self.advertised = AdvertisedNames::default();
        self
    }

    /// Returns a hash of the names and versions of all usable plugins. Workers with the same hash can run the same
    /// connectors.
    pub fn fingerprint(&self) -> u64 {
        let can_run = self.installed().filter(|plugin| plugin.can_run());
        let mut names: Vec<String> = can_run.map(|plugin| format!("{} {}\n", plugin.class, plugin.version)).collect();
        names.sort_unstable();
        XxHash3_64::oneshot(names.concat().as_bytes())
    }

    /// Returns all names that resolve to a connector. Other workers use them to assign connectors.
    pub(crate) fn connector_names(&self) -> Arc<BTreeSet<String>> {
        let names = || Arc::new(self.names(PluginCategory::Connector).map(str::to_owned).collect());
        self.advertised.connectors.get_or_init(names).clone()
    }

    /// Returns all names that resolve to a converter, transformation or predicate, each prefixed with its category.
    /// Other workers also use them to assign connectors.
    pub(crate) fn chain_names(&self) -> Arc<BTreeSet<String>> {
        let categories = [
            PluginCategory::Converter,
            PluginCategory::HeaderConverter,
            PluginCategory::Transformation,
            PluginCategory::Predicate,
        ];
        let names = |category: PluginCategory| self.names(category).map(move |name| category.qualify(name));
        self.advertised.chain.get_or_init(|| Arc::new(categories.into_iter().flat_map(names).collect())).clone()
    }

    /// Returns all names that resolve to a usable plugin of this category. May contain duplicates.
    fn names(&self, category: PluginCategory) -> impl Iterator<Item = &str> {
        let classes =
            self.installed().filter(move |plugin| plugin.factory.category() == category).map(|plugin| &*plugin.class);
        let names = classes.flat_map(move |class| std::iter::once(class).chain(category.aliases(class)));
        names.filter(move |name| self.find_installed(category, name).is_ok_and(|plugin| self.advertises(plugin)))
    }

    /// A built-in class that gives way to JARs is not advertised, so that its connectors stay on the workers that have
    /// the JAR. If no worker has it, they are assigned to any worker.
    fn advertises(&self, plugin: &InstalledPlugin) -> bool {
        let plugin = self.apply_jar_first(plugin, self.runtime);
        let is_fallback = !plugin.in_jar && self.runtime != PluginRuntime::Native && gives_way_to_jar(&plugin.class);
        plugin.can_run() && !is_fallback
    }

    /// Returns the compiled-in plugins in registration order.
    pub fn iter(&self) -> impl Iterator<Item = &Plugin> {
        self.compiled.iter()
    }

    /// Returns all plugins in all versions, with Java plugins last. Each converter appears a second time as a header
    /// converter.
    pub fn installed(&self) -> impl Iterator<Item = &InstalledPlugin> + Clone {
        self.installed.iter().chain(&self.in_programs).chain(&self.in_jars)
    }

    /// Returns whether any version of a class comes from `plugin.path`.
    pub(crate) fn is_on_plugin_path(&self, class: &str) -> bool {
        self.installed().any(|plugin| plugin.is_on_plugin_path && *plugin.class == *class)
    }

    /// Finds a compiled-in connector by its fully qualified class name, its simple name, or its simple name without
    /// `Connector`. The name is case-sensitive, and surrounding whitespace is ignored.
    pub fn find(&self, name: &str) -> Result<&Plugin, LookupError> {
        self.find_compiled(PluginCategory::Connector, name)
    }

    /// Finds a compiled-in key or value converter by class name or alias, like [`Registry::find`].
    pub fn find_converter(&self, name: &str) -> Result<&Plugin, LookupError> {
        self.find_compiled(PluginCategory::Converter, name)
    }

    /// Finds a compiled-in header converter by class name or alias, like [`Registry::find`].
    pub fn find_header_converter(&self, name: &str) -> Result<&Plugin, LookupError> {
        self.find_compiled(PluginCategory::HeaderConverter, name)
    }

    /// Finds a compiled-in transformation by its fully qualified or simple class name.
    pub fn find_transformation(&self, name: &str) -> Result<&Plugin, LookupError> {
        self.find_compiled(PluginCategory::Transformation, name)
    }

    /// Finds a compiled-in predicate by its fully qualified or simple class name.
    pub fn find_predicate(&self, name: &str) -> Result<&Plugin, LookupError> {
        self.find_compiled(PluginCategory::Predicate, name)
    }

    /// Finds a compiled-in connector by the fully qualified name of its task class, as stored in task configs.
    pub fn find_task_class(&self, class: &str) -> Result<&Plugin, LookupError> {
        search_task(class, self.compiled.iter().filter_map(|plugin| Some((plugin.task_class?, plugin))))
    }

    fn find_compiled(&self, category: PluginCategory, name: &str) -> Result<&Plugin, LookupError> {
        let plugins = self.compiled.iter().filter(|plugin| PluginCategory::from(&plugin.kind) == category);
        let plugins = plugins.map(|plugin| (plugin.class, plugin));
        let found = search(category, name, plugins.clone().filter(|(class, _)| !ALIAS_CLASS_NAMES.contains(class)));
        or_else_search(found, category, name, plugins)
    }

    /// Finds any installed plugin by class name or alias. Each of these groups is searched only if the previous one
    /// does not know the name:
    ///
    /// 1. Native plugins under their primary class names, without header converters derived from converters.
    /// 2. All native plugins.
    /// 3. Native plugins, programs and Java plugins.
    /// 4. The built-in classes that give way to JARs, the expressions, the MySQL source, the Iceberg sink and the
    ///    block converter, which the others exclude.
    ///
    /// A later group therefore cannot shadow a name or make it ambiguous, and adding a JAR affects only the plugins
    /// of the last group.
    pub(crate) fn find_installed(&self, category: PluginCategory, name: &str) -> Result<&InstalledPlugin, LookupError> {
        let plugins = self.installed().filter(|plugin| plugin.factory.category() == category);
        let all = plugins.map(|plugin| (&*plugin.class, plugin));
        let plugins = all.clone().filter(|(class, plugin)| plugin.in_jar || !is_searched_last(class));
        let native = plugins.clone().filter(|(_, plugin)| !plugin.in_jar && !plugin.is_on_plugin_path);
        let is_primary = |(class, plugin): &(&str, &InstalledPlugin)| {
            !plugin.derived_from_converter && !ALIAS_CLASS_NAMES.contains(class)
        };
        let found = search(category, name, native.clone().filter(is_primary));
        let found = or_else_search(found, category, name, native);
        let found = or_else_search(found, category, name, plugins);
        let found = or_else_search(found, category, name, all);

        match category {
            PluginCategory::Connector | PluginCategory::Transformation => found.map_err(|it| self.explain_unknown(it)),
            _ => found,
        }
    }

    /// Returns whether a worker without a JAR for this connector runs a built-in one instead.
    pub(crate) fn has_built_in_fallback(&self, name: &str) -> bool {
        self.find_installed(PluginCategory::Connector, name).is_ok_and(|plugin| gives_way_to_jar(&plugin.class))
    }

    /// For a built-in class that gives way to JARs, returns the built-in plugin if `runtime` is `native`, and otherwise
    /// the JAR if there is one. That includes a JAR that cannot run, so that a broken Java installation does not switch
    /// implementations. Any other plugin is returned unchanged.
    pub(crate) fn apply_jar_first<'a>(
        &'a self,
        plugin: &'a InstalledPlugin,
        runtime: PluginRuntime,
    ) -> &'a InstalledPlugin {
        let wants_jar = runtime != PluginRuntime::Native;
        if plugin.in_jar == wants_jar || !gives_way_to_jar(&plugin.class) {
            return plugin;
        }
        self.installed().find(|other| other.class == plugin.class && other.in_jar == wants_jar).unwrap_or(plugin)
    }

    /// Finds the installed plugin for a task class. Connectors may share a task class, so the one named by `connector`
    /// (the `connector.class` value) is preferred. If no plugin declares the task class, falls back to that connector
    /// if it is a Java plugin, because some Java connectors reveal their task class only after they start.
    pub(crate) fn find_task(&self, class: &str, connector: Option<&String>) -> Result<&InstalledPlugin, LookupError> {
        let named_connector =
            connector.and_then(|connector| self.find_installed(PluginCategory::Connector, connector).ok());
        let connector_versions =
            || named_connector.into_iter().flat_map(move |named_connector| self.all_versions_of(named_connector));
        let exact_match = connector_versions().find(|plugin| plugin.task_class.as_deref() == Some(class));
        let all = self.installed().filter_map(|plugin| Some((plugin.task_class.as_deref()?, plugin)));
        let found = exact_match.map_or_else(|| search_task(class, all).map_err(|it| self.explain_unknown(it)), Ok);
        found.or_else(|unknown| connector_versions().find(|plugin| plugin.java.is_some()).ok_or(unknown))
    }

    /// Returns the installed versions of a plugin, newest first.
    pub(crate) fn versions(&self, plugin: &InstalledPlugin) -> Vec<&str> {
        let mut versions: Vec<&str> = self.all_versions_of(plugin).map(|plugin| &*plugin.version).collect();
        versions.sort_by(|one, other| compare(other, one));
        versions.dedup();
        versions
    }

    /// Selects the version of a plugin requested by a `*.plugin.version` setting: `latest`, a version, or ranges.
    /// Returns `plugin` if it matches, and otherwise the newest matching version.
    pub(crate) fn select_version<'a>(
        &'a self,
        plugin: &'a InstalledPlugin,
        wanted: &str,
    ) -> Result<&'a InstalledPlugin, VersionError> {
        let range = VersionRange::parse(wanted)?;
        if range.contains(&plugin.version) {
            return Ok(plugin);
        }
        let matching = self.all_versions_of(plugin).filter(|plugin| range.contains(&plugin.version));
        // If several plugins have the newest version, keep the first.
        let newest =
            matching.reduce(|best, next| if compare(&next.version, &best.version).is_gt() { next } else { best });
        newest.or_else(|| satisfies_pin(plugin, &range).then_some(plugin)).ok_or_else(|| VersionError::Missing {
            class: plugin.class.to_string(),
            installed: self.versions(plugin).join(", ") + &self.load_failures_hint(),
            wanted: wanted.to_owned(),
        })
    }

    /// Like [`Registry::select_version`], but falls back to `plugin` if no version matches, so that a connector moved
    /// from a worker with a different version keeps running.
    pub(crate) fn select_version_or_keep<'a>(
        &'a self,
        plugin: &'a InstalledPlugin,
        wanted: Option<&String>,
    ) -> &'a InstalledPlugin {
        wanted.and_then(|wanted| self.select_version(plugin, wanted).ok()).unwrap_or(plugin)
    }

    /// Returns all versions of a plugin. For a Java plugin, only other Java plugins count, because the caller selected
    /// Java deliberately.
    fn all_versions_of<'a>(&'a self, plugin: &InstalledPlugin) -> impl Iterator<Item = &'a InstalledPlugin> {
        let kind = std::mem::discriminant(&plugin.factory);
        let is_same = move |other: &&InstalledPlugin| {
            other.class == plugin.class
                && std::mem::discriminant(&other.factory) == kind
                && (other.in_jar || !plugin.in_jar)
        };
        self.installed().filter(is_same)
    }
}

/// Returns whether a built-in class gives way to a JAR, unless `plugin.runtime=native` is set.
fn gives_way_to_jar(class: &str) -> bool {
    JAR_FIRST_CLASS_NAMES.contains(&class) || MIRROR_PLUGINS.iter().any(|plugin| plugin.class == class)
}

/// These plugins come last, because existing configurations may use their short names for classes in JARs.
fn is_searched_last(class: &str) -> bool {
    let mut plugins = connect_expressions::PLUGINS.iter().chain(MYSQL_CDC_PLUGINS).chain(ICEBERG_PLUGINS);

    gives_way_to_jar(class) || class == connect_converters::block::CLASS || plugins.any(|plugin| plugin.class == class)
}

/// Returns `found`, or searches `plugins` if the name was unknown.
fn or_else_search<'a, P>(
    found: Result<P, LookupError>,
    category: PluginCategory,
    name: &str,
    plugins: impl Iterator<Item = (&'a str, P)> + Clone,
) -> Result<P, LookupError> {
    match found {
        Err(LookupError::Unknown { .. }) => search(category, name, plugins),
        found => found,
    }
}

/// Adds a derived header converter for each converter whose class has no header converter in any version.
fn with_derived_header_converters(mut plugins: Vec<InstalledPlugin>) -> Vec<InstalledPlugin> {
    plugins.retain(|plugin| !plugin.derived_from_converter);
    let has_header_converter = |class: &str| {
        plugins
            .iter()
            .any(|plugin| *plugin.class == *class && plugin.factory.category() == PluginCategory::HeaderConverter)
    };
    let converters = plugins.iter().filter(|plugin| !has_header_converter(&plugin.class));
    let for_headers: Vec<_> = converters.filter_map(InstalledPlugin::as_header_converter).collect();
    plugins.extend(for_headers);
    plugins
}

/// Returns whether a built-in plugin runs in place of the versions in `range`. One of connect-node's own plugins
/// replaces all of its earlier versions, so that an upgrade of the worker stops no connector.
fn satisfies_pin(plugin: &InstalledPlugin, range: &VersionRange) -> bool {
    if plugin.in_jar {
        false
    } else if &*plugin.version == VERSION {
        range.starts_before(VERSION)
    } else {
        plugin.class.starts_with("org.apache.kafka.") && LATER_KAFKA_VERSIONS.iter().any(|later| range.contains(later))
    }
}
