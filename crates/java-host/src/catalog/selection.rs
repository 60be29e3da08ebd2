//! Selects the plugin for a converter, transformation or predicate named in a connector's configuration.

use connect_api::{ConnectError, Result};
use connect_config::plugin_names::{LookupError, search};
use connect_config::plugin_version::{VersionRange, compare};

use super::{DiscoveredPlugin, JavaPluginKind, PluginLocation};

/// Selects a converter, transformation or predicate by class name or alias. If the class is installed in several
/// locations (jars or directories), these criteria decide, in order:
///
/// 1. The plugin can be instantiated.
/// 2. It has the requested version. A version that is not installed is ignored, as it is for built-in plugins.
/// 3. It is in the connector's own location.
/// 4. It is newer.
/// 5. It was found first.
pub(super) fn select_plugin<'a>(
    plugins: &'a [DiscoveredPlugin],
    connector_location: Option<&PluginLocation>,
    kind: JavaPluginKind,
    name: &str,
    version: Option<&str>,
) -> Result<&'a DiscoveredPlugin> {
    let category = kind
        .category()
        .ok_or_else(|| ConnectError::config(format!("{name} is not a converter, transformation or predicate")))?;
    let candidates = plugins.iter().filter(|plugin| plugin.kind == kind);
    let first_match =
        search(category, name, candidates.clone().map(|plugin| (&*plugin.class, plugin))).map_err(|error| {
            let hint = if matches!(error, LookupError::Unknown { .. }) {
                ". Check that plugin.path includes the plugin's jars"
            } else {
                ""
            };
            ConnectError::config(format!("{error}{hint}"))
        })?;
    let range = version.and_then(|version| VersionRange::parse(version).ok());
    let rank = |plugin: &DiscoveredPlugin| {
        let has_requested_version = range.as_ref().is_some_and(|range| range.contains(&plugin.version));
        (plugin.error.is_none(), has_requested_version, connector_location == Some(&plugin.location))
    };
    let compare_rank = |one: &DiscoveredPlugin, other: &DiscoveredPlugin| {
        rank(one).cmp(&rank(other)).then_with(|| compare(&one.version, &other.version))
    };
    let same_class = candidates.filter(|plugin| plugin.class == first_match.class);
    Ok(same_class.fold(first_match, |best, next| if compare_rank(next, best).is_gt() { next } else { best }))
}

#[cfg(test)]
mod tests {
    use connect_api::ConfigDef;

    use super::super::plugin::CLASS_PATH;
    use super::*;

    fn found(class: &str, kind: JavaPluginKind, version: &str, location: &str) -> DiscoveredPlugin {
        DiscoveredPlugin {
            class: class.into(),
            kind,
            version: version.into(),
            location: if location == CLASS_PATH {
                PluginLocation::ClassPath
            } else {
                PluginLocation::Path(location.into())
            },
            task_class: None,
            settings: ConfigDef::new(),
            error: None,
        }
    }

    #[test]
    fn selects_plugin_by_class_alias_and_version() {
        const AVRO: &str = "io.example.AvroConverter";
        let mut broken = found(AVRO, JavaPluginKind::Converter, "9", "/broken");
        broken.error = Some("a library is missing".to_owned());
        let all = [
            broken,
            found(AVRO, JavaPluginKind::Converter, "7.9", "/a"),
            found(AVRO, JavaPluginKind::Converter, "8.0", "/b"),
            found(AVRO, JavaPluginKind::Converter, "8.0", "/c"),
            found("a.JsonConverter", JavaPluginKind::Converter, "4.3.0", CLASS_PATH),
            found("a.JsonConverter", JavaPluginKind::HeaderConverter, "4.3.0", CLASS_PATH),
            found("a.Cast$Value", JavaPluginKind::Transformation, "4.3.0", CLASS_PATH),
        ];
        let location = |connector: Option<&str>, kind, name: &str, version| {
            let connector = connector.map(|location| PluginLocation::Path(location.into()));
            select_plugin(&all, connector.as_ref(), kind, name, version).map(|found| found.location.to_string())
        };
        for (connector, name, version, expected) in [
            (None, "Avro", None, "/b"),
            (None, AVRO, Some("latest"), "/b"),
            (None, AVRO, Some("[7,8)"), "/a"),
            (None, AVRO, Some("5"), "/b"),
            (Some("/a"), "AvroConverter", None, "/a"),
            (Some("/a"), AVRO, Some("8.0"), "/b"),
            (Some("/c"), AVRO, Some("8.0"), "/c"),
            (Some("/a"), "Json", None, CLASS_PATH),
        ] {
            assert_eq!(
                location(connector, JavaPluginKind::Converter, name, version).unwrap(),
                expected,
                "{connector:?} {name}"
            );
        }
        assert!(location(None, JavaPluginKind::HeaderConverter, "a.JsonConverter", None).is_ok());
        assert!(location(None, JavaPluginKind::Transformation, "a.Cast$Value", None).is_ok());
        let unknown = location(None, JavaPluginKind::HeaderConverter, "Avro", None).unwrap_err();
        assert!(unknown.message().contains("plugin.path"), "{unknown}");
    }
}
