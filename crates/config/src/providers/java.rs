//! Connects the provider classes that are not built in to the code that runs them in a JVM.
//!
//! That code depends on this crate, and is needed while the worker's settings are still being loaded. The program
//! therefore registers it once per process, with [`set_java_provider_factory`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use connect_api::{ConnectError, Props, Result};

use super::remote::{ConfigData, RemoteProvider};
use super::{PROVIDERS_SETTING, Providers, SecretScope};
use crate::prefix::with_prefix;
use crate::worker::JavaConfig;

/// Describes a provider that runs in a JVM.
pub struct JavaProviderSpec {
    /// The provider's name in `config.providers`.
    pub name: String,
    pub class: String,
    /// The `param.` settings, without their prefix and with their references resolved.
    pub params: Props,
    pub java: JavaConfig,
}

/// Creates a provider without starting its JVM.
pub type JavaProviderFactory = fn(JavaProviderSpec) -> Result<Box<dyn RemoteProvider>>;

static FACTORY: OnceLock<JavaProviderFactory> = OnceLock::new();

/// Enables providers from JARs in this process. Only the first call has an effect.
pub fn set_java_provider_factory(factory: JavaProviderFactory) {
    FACTORY.get_or_init(|| factory);
}

/// A provider from a JAR. It is created on first use, so a provider that nothing references needs no Java.
pub(super) struct LazyJavaProvider {
    name: String,
    pub class: String,
    /// The worker's unresolved settings.
    worker: Props,
    variables: BTreeMap<String, String>,
    created: OnceLock<Box<dyn RemoteProvider>>,
}

impl LazyJavaProvider {
    pub fn new(name: &str, class: &str, worker: &Props, variables: &BTreeMap<String, String>) -> Self {
        let (name, class) = (name.to_owned(), class.to_owned());
        LazyJavaProvider { name, class, worker: worker.clone(), variables: variables.clone(), created: OnceLock::new() }
    }

    fn create(&self) -> Result<Box<dyn RemoteProvider>> {
        let factory = FACTORY.get().ok_or_else(|| {
            ConnectError::config(format!(
                "{} is not built in, and this program has not called enable_java_config_providers",
                self.class
            ))
        })?;

        // The provider outlives the connector or request that uses it first.
        factory(SecretScope::worker().enter(|| self.spec())?)
    }

    /// Resolves the settings that the JVM needs. They can reference only built-in providers, which rules out cycles.
    fn spec(&self) -> Result<JavaProviderSpec> {
        let all = Providers::new(&self.worker, &self.variables)?;
        let resolve = |settings: &Props| {
            if let Some((name, _)) = all.java_providers().find(|(name, _)| Providers::is_referenced(name, settings)) {
                return Err(ConnectError::config(format!(
                    "the parameters of a provider from a JAR, plugin.* and java.* cannot reference the provider \
                     {name}, because it is not built in"
                )));
            }
            Ok(all.resolve(settings)?.into_settings())
        };
        let params = resolve(&with_prefix(&self.worker, &format!("{PROVIDERS_SETTING}.{}.param.", self.name)))?;
        let java = JavaConfig::from_worker_props(&self.worker, &resolve)?;
        Ok(JavaProviderSpec { name: self.name.clone(), class: self.class.clone(), params, java })
    }
}

impl RemoteProvider for LazyJavaProvider {
    fn get(&self, path: &str, keys: &BTreeSet<&str>) -> Result<ConfigData> {
        let provider = match self.created.get() {
            Some(provider) => provider,
            None => {
                let provider = self.create()?;
                self.created.get_or_init(|| provider)
            }
        };
        provider.get(path, keys)
    }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::super::ENV_VAR_CLASS;
    use super::*;

    fn spec(setting: (&str, &str)) -> Result<JavaProviderSpec> {
        let worker = props([
            ("config.providers", "env,vault"),
            ("config.providers.env.class", ENV_VAR_CLASS),
            ("config.providers.vault.class", "a.Vault"),
            ("config.providers.vault.param.token", "${env:TOKEN}"),
            ("plugin.path", "${env:PLUGINS}"),
            ("ssl.key.password", "${vault:worker:password}"),
            setting,
        ]);
        let variables = props([("TOKEN", "hunter2-of-a-vault"), ("PLUGINS", "/plugins")]);
        LazyJavaProvider::new("vault", "a.Vault", &worker, &variables).spec()
    }

    #[test]
    fn settings_of_java_provider_can_reference_built_in_providers() {
        let spec = spec(("config.providers.vault.param.prefix", " a ")).unwrap();
        assert_eq!(spec.params, props([("token", "hunter2-of-a-vault"), ("prefix", " a ")]));
        assert_eq!(spec.java.plugin_path, [std::path::Path::new("/plugins")]);
    }

    #[test]
    fn java_provider_cannot_depend_on_a_java_provider() {
        for setting in ["config.providers.vault.param.role", "java.libs"] {
            let error = spec((setting, "${vault:a:b}")).err().expect(setting);
            assert!(error.message().contains("cannot reference the provider vault"), "{error}");
        }
    }
}
