//! Tests that what ran from an installed JAR in a release still does.
//!
//! If a built-in class learns one of these settings, keep the entry and make [`select`] prefer the JAR for it. A new
//! built-in class with a Java name belongs in `gives_way_to_jar`.

use std::fs;
use std::path::Path;

use serde::Deserialize;

use super::*;

#[derive(Deserialize)]
struct Released {
    /// The classes outside `connect.node` that take precedence over a JAR. This list must not grow.
    built_in_first: Vec<String>,
    connectors: Vec<Connector>,
}

#[derive(Deserialize)]
struct Connector {
    classes: Vec<String>,
    /// A configuration that the built-in class runs.
    base: Props,
    /// Additions to it, each of which selects the JAR.
    selects_jar: Vec<Props>,
}

fn released() -> Released {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/runtime/plugin_runtime/tests/released.json");

    serde_json::from_slice(&fs::read(path).unwrap()).unwrap()
}

/// Returns a registry in which every built-in class is also in a JAR.
fn registry_with_all_jars() -> Registry {
    let built_in = Registry::built_in();
    let rows: Vec<String> = built_in.installed().map(|plugin| row(&plugin.class, plugin.factory.as_str())).collect();

    let dir = tempfile::tempdir().unwrap();
    plugin_dir(dir.path(), "all", &rows.iter().map(String::as_str).collect::<Vec<_>>());

    built_in.with_java(&config(dir.path())).unwrap()
}

#[test]
fn no_new_class_takes_over_from_a_jar() {
    let registry = registry_with_all_jars();
    let known = released().built_in_first;
    let mut taken_over = Vec::new();

    for plugin in Registry::built_in().installed() {
        let class = plugin.class.to_string();
        let found = registry.find_installed(plugin.factory.category(), &class).unwrap();

        if found.java.is_none() && !class.starts_with(NATIVE_ONLY_PACKAGE) && !known.contains(&class) {
            taken_over.push(class);
        }
    }

    assert!(taken_over.is_empty(), "these built-in classes must give way to an installed JAR: {taken_over:?}");
}

#[test]
fn no_new_setting_takes_a_connector_from_its_jar() {
    let registry = registry_with_all_jars();
    let mut taken_over = Vec::new();

    for Connector { classes, base, selects_jar } in released().connectors {
        for class in &classes {
            let plugin = registry.find_installed(PluginCategory::Connector, class).unwrap();

            // Otherwise, the additions would prove nothing.
            let selected = select(&registry, plugin, &base, [None; 3]);
            assert!(selected.plugin.java.is_none(), "{class}: {:?}", selected.rejection);

            for addition in &selects_jar {
                let mut settings = base.clone();
                settings.extend(addition.clone());

                if select(&registry, plugin, &settings, [None; 3]).plugin.java.is_none() {
                    taken_over.push(format!("{class} {addition:?}"));
                }
            }
        }
    }

    assert!(taken_over.is_empty(), "these must keep selecting an installed JAR:\n{}", taken_over.join("\n"));
}
