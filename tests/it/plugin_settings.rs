//! Generates the reference for the settings of the built-in plugins.

use connect_node::plugins::Registry;
use connect_test_docs::settings::{Definitions, assert_documented};

/// The worker sets these itself.
const INTERNAL_SETTINGS: &[&str] = &["converter.type"];

#[test]
fn documentation_lists_every_plugin_setting() {
    let registry = Registry::built_in();
    let mut definitions = Definitions::new();

    for plugin in registry.installed() {
        // Classes that differ only in their package, or in `$Key` and `$Value`, have the same settings.
        let name = plugin.class.rsplit('.').next().unwrap();
        let name = name.split('$').next().unwrap();

        definitions.entry(name).or_insert_with(|| plugin.config().unwrap());
    }

    assert_documented(&definitions, INTERNAL_SETTINGS);
}
