//! Tests that the plugin registry finds plugins by name, alias and version.

use connect_api::testing::props;
use connect_api::{
    ConfigDef, ConfigKey, ConnectError, ExactlyOnceSupport, Importance, Props, SchemaAndValue, Type, Value,
};
use connect_basic::{file_sink, file_source};

use super::*;

fn connector(class: &'static str) -> Plugin {
    let file_sink = *Registry::built_in().find("FileStreamSink").expect("built in");
    Plugin { class, ..file_sink }
}

fn class<E>(found: Result<&Plugin, E>) -> Result<&str, E> {
    found.map(|plugin| plugin.class)
}

fn version<E>(found: Result<&InstalledPlugin, E>) -> Result<&str, E> {
    found.map(|plugin| &*plugin.version)
}

#[test]
fn connectors_resolve_by_full_simple_and_short_name() {
    let registry = Registry::built_in();
    for name in [file_source::CLASS, "FileStreamSourceConnector", "FileStreamSource", " FileStreamSource "] {
        assert_eq!(class(registry.find(name)), Ok(file_source::CLASS), "{name}");
    }
    for name in [
        "org.apache.kafka.connect.file.FileStreamSource",
        "filestreamsource",
        file_source::TASK_CLASS,
        "FileStreamSourceTask",
        "Stream",
        "",
    ] {
        assert!(matches!(registry.find(name), Err(LookupError::Unknown { .. })), "{name}");
    }
}

#[test]
fn lookup_error_reports_no_installed_plugins() {
    let error = Registry::new(Vec::new()).find_transformation("InsertField$Value").err().unwrap().to_string();
    assert_eq!(error, "unknown transformation \"InsertField$Value\"; installed: none");
}

#[test]
fn tasks_are_found_by_their_class() {
    let registry = Registry::built_in();
    assert_eq!(class(registry.find_task_class(file_sink::TASK_CLASS)), Ok(file_sink::CLASS));
    assert!(registry.find_task_class("FileStreamSinkTask").is_err());
}

#[test]
fn shared_task_class_resolves_to_named_connector() {
    let registry = Registry::new(vec![connector("a.First"), connector("b.Second")]);
    for (name, expected) in [(Some("First"), "a.First"), (Some("Second"), "b.Second"), (None, "a.First")] {
        let found = registry.find_task(file_sink::TASK_CLASS, name.map(str::to_owned).as_ref());
        assert_eq!(found.map(|plugin| &*plugin.class), Ok(expected));
    }
}

#[test]
fn ambiguous_alias_is_rejected() {
    let registry = Registry::new(vec![connector("a.Orders"), connector("b.OrdersConnector"), connector("Orders")]);
    assert_eq!(class(registry.find("Orders")), Ok("Orders"), "an exact class name takes precedence");
    let registry = Registry::new(vec![connector("a.Orders"), connector("b.OrdersConnector")]);
    let error = registry.find("Orders").err();
    assert_eq!(
        error.map(|error| error.to_string()).as_deref(),
        Some("\"Orders\" is ambiguous and matches a.Orders, b.OrdersConnector; use the full class name")
    );
    assert_eq!(class(registry.find("OrdersConnector")), Ok("b.OrdersConnector"));
}

#[cfg(feature = "sql")]
#[test]
fn aliases_resolve_to_primary_class_name() {
    let registry = Registry::built_in();
    let (confluent, aiven) = ("io.confluent.connect.jdbc.JdbcSinkConnector", "io.aiven.connect.jdbc.JdbcSinkConnector");
    let source = "io.confluent.connect.jdbc.JdbcSourceConnector";
    for (name, expected) in
        [("JdbcSink", confluent), ("JdbcSinkConnector", confluent), ("JdbcSource", source), (aiven, aiven)]
    {
        assert_eq!(class(registry.find(name)), Ok(expected), "{name}");
        assert_eq!(
            registry.find_installed(PluginCategory::Connector, name).map(|plugin| &*plugin.class),
            Ok(expected),
            "{name}"
        );
        assert!(registry.connector_names().contains(name), "{name}");
    }
}

#[cfg(feature = "iceberg")]
#[test]
fn iceberg_copy_sink_takes_no_name_of_apaches_sink() {
    let apache = "org.apache.iceberg.connect.IcebergSinkConnector";
    let registry = Registry::new(vec![connect_iceberg::PLUGIN, connector(apache)]);

    for name in [apache, "IcebergSinkConnector", "IcebergSink"] {
        assert_eq!(class(registry.find(name)), Ok(apache));
    }
    assert_eq!(class(Registry::built_in().find("IcebergCopySink")), Ok(connect_iceberg::PLUGIN.class));
}

#[cfg(feature = "iceberg")]
#[test]
fn iceberg_copy_sink_leaves_its_alias_to_a_users_plugin() {
    let registry = Registry::new(vec![connect_iceberg::PLUGIN, connector("a.IcebergCopySink")]);

    let found = registry.find_installed(PluginCategory::Connector, "IcebergCopySink");

    assert_eq!(found.map(|plugin| &*plugin.class), Ok("a.IcebergCopySink"));
}

#[test]
fn nested_classes_have_no_aliases() {
    let registry = Registry::new(vec![connector("a.Outer$Inner")]);
    assert!(registry.find("a.Outer$Inner").is_ok());
    assert!(registry.find("Outer$Inner").is_err());
}

#[test]
fn all_resolvable_connector_names_are_advertised() {
    let classes = ["a.OrdersConnector", "a.Outer$Inner", "a.Twice", "b.Twice"];
    let converter = Plugin::converter("a.Json", || unreachable!());
    let registry = Registry::new(classes.map(connector).into_iter().chain([converter]).collect());
    let names: Vec<String> = registry.connector_names().iter().cloned().collect();
    assert_eq!(names, ["Orders", "OrdersConnector", "a.OrdersConnector", "a.Outer$Inner", "a.Twice", "b.Twice"]);
}

#[test]
fn chain_plugin_names_are_advertised_with_kind() {
    let mask = |class| Plugin::transformation(class, || unreachable!());
    let plugins = vec![
        connector("a.OrdersConnector"),
        Plugin::converter("a.AvroConverter", || unreachable!()),
        Plugin::header_converter("a.PlainHeaderConverter", || unreachable!()),
        mask("a.Mask$Key"),
        mask("a.Twice"),
        mask("b.Twice"),
        Plugin::predicate("a.IsOld", || unreachable!()),
    ];
    let names: Vec<String> = Registry::new(plugins).chain_names().iter().cloned().collect();
    let expected = [
        "converter Avro",
        "converter AvroConverter",
        "converter a.AvroConverter",
        "header converter Avro",
        "header converter AvroConverter",
        "header converter Plain",
        "header converter PlainHeaderConverter",
        "header converter a.AvroConverter",
        "header converter a.PlainHeaderConverter",
        "predicate IsOld",
        "predicate a.IsOld",
        "transformation a.Mask$Key",
        "transformation a.Twice",
        "transformation b.Twice",
    ];
    assert_eq!(names, expected);
}

#[test]
fn first_registered_plugin_wins_regardless_of_version() {
    let [old, new] = ["0.1", "99"].map(|version| connector("a.Orders").version(version));
    for [first, second] in [[old, new], [new, old]] {
        for registry in [Registry::new(vec![first, second]), Registry::new(vec![second]).with([first])] {
            assert_eq!(registry.find("Orders").map(|plugin| plugin.version), Ok(first.version));
            assert_eq!(version(registry.find_installed(PluginCategory::Connector, "Orders")), Ok(first.version));
        }
    }
}

#[test]
fn newest_version_added_together_is_default() {
    let orders = connector("a.Orders");
    let registry = Registry::built_in().with(["1.9", "1.10", "1.10-rc1"].map(|version| orders.version(version)));
    let newest = registry.find_installed(PluginCategory::Connector, "Orders").unwrap();
    assert_eq!(&*newest.version, "1.10");
    assert_eq!(registry.find("Orders").map(|plugin| plugin.version), Ok("1.10"));
    assert_eq!(registry.versions(newest), ["1.10", "1.10-rc1", "1.9"]);
    for (wanted, found) in [("latest", "1.10"), ("1.9", "1.9"), ("[1.0,1.10)", "1.10-rc1")] {
        assert_eq!(version(registry.select_version(newest, wanted)), Ok(found), "{wanted}");
        assert_eq!(&*registry.select_version_or_keep(newest, Some(&wanted.to_owned())).version, found);
    }
    let missing = version(registry.select_version(newest, "2")).unwrap_err().to_string();
    assert_eq!(missing, "no installed version of a.Orders matches \"2\"; installed versions: 1.10, 1.10-rc1, 1.9");
    assert_eq!(
        &*registry.select_version_or_keep(newest, Some(&"2".to_owned())).version,
        "1.10",
        "falls back to the default version"
    );
    assert_ne!(registry.fingerprint(), Registry::built_in().with([orders.version("1.10")]).fingerprint());
}

#[test]
fn built_in_plugin_pinned_to_earlier_release_is_accepted() {
    let registry = Registry::built_in().with([connector("a.Orders").version("1.9")]);
    let datagen = registry.find_installed(PluginCategory::Connector, "DatagenSource").unwrap();
    for pinned in ["0.1.0", "[0.3.0]", "[0.5,0.6)", "0.6.0", "(,0.6]"] {
        assert_eq!(version(registry.select_version(datagen, pinned)), Ok(VERSION), "{pinned}");
    }
    for pinned in ["99.0.0", &format!("({VERSION},)")] {
        assert!(registry.select_version(datagen, pinned).is_err(), "{pinned}");
    }
    let orders = registry.find_installed(PluginCategory::Connector, "Orders").unwrap();
    assert!(registry.select_version(orders, "0.1.0").is_err());
}

#[test]
fn built_in_kafka_plugin_accepts_a_pin_from_kafka_4_4() {
    let registry = Registry::built_in();
    let json = registry.find_installed(PluginCategory::Converter, "JsonConverter").unwrap();

    for pinned in ["4.3.0", "4.4.0", "[4.4,)"] {
        assert_eq!(version(registry.select_version(json, pinned)), Ok("4.3.0"), "{pinned}");
    }
    assert!(registry.select_version(json, "4.5.0").is_err());
}

#[test]
fn plugins_have_individual_versions() {
    let plugin = |class| Plugin::converter(class, || unreachable!());
    let kafka_plugin = plugin("org.apache.kafka.Own");
    let registry =
        Registry::new(vec![plugin("com.example.Plain"), plugin("com.example.Own").version("7"), kafka_plugin]);
    for (class, expected) in [("Plain", VERSION), ("com.example.Own", "7"), ("org.apache.kafka.Own", "4.3.0")] {
        assert_eq!(registry.find_converter(class).map(|plugin| plugin.version), Ok(expected), "{class}");
    }
}

#[test]
fn discovered_plugin_has_static_settings_and_fallible_constructor() {
    let failing_constructor = || Err(ConnectError::fatal("the library is gone"));
    let settings = ConfigDef::new().define(ConfigKey::new("mask", Type::String, Importance::Low, "The mask."));
    let class = |number: u8| format!("com.example.Mask{number}");
    let with_settings =
        InstalledPlugin::transformation(class(1), failing_constructor).version("2.1").settings(settings);
    let registry = Registry::built_in()
        .with_installed([with_settings, InstalledPlugin::transformation(class(2), failing_constructor)]);
    let keys = registry.find_installed(PluginCategory::Transformation, "Mask1").unwrap().config().unwrap();
    assert_eq!(keys.keys().iter().map(|key| &*key.name).collect::<Vec<_>>(), ["mask"]);
    let without_settings = registry.find_installed(PluginCategory::Transformation, "Mask2").unwrap();
    assert_eq!(without_settings.config().map(drop).unwrap_err().message(), "the library is gone");
    assert!(registry.find("FileStreamSink").is_ok(), "the other plugins are still registered");
}

#[test]
fn custom_plugin_overrides_built_in_but_not_header_converter_alias() {
    let own = connector(file_sink::CLASS).version("1.0");
    let json = Plugin { class: "com.example.JsonConverter", ..*Registry::built_in().find_converter("Json").unwrap() };
    let registry = Registry::built_in().with([own, json]);
    let found = registry.find_installed(PluginCategory::Connector, "FileStreamSink").unwrap();
    for (wanted, expected) in [("latest", "1.0"), ("[1,)", "1.0"), ("4.3.0", "4.3.0")] {
        assert_eq!(version(registry.select_version(found, wanted)), Ok(expected), "{wanted}");
    }
    let headers = |name| registry.find_installed(PluginCategory::HeaderConverter, name).map(|plugin| &*plugin.class);
    assert_eq!(headers("JsonConverter"), Ok("org.apache.kafka.connect.json.JsonConverter"));
    assert_eq!(headers(json.class), Ok(json.class));
}

#[test]
fn converter_handles_headers_unless_header_converter_exists() {
    let registry = Registry::built_in();
    let make = |registry: &Registry, name| match &registry
        .find_installed(PluginCategory::HeaderConverter, name)
        .unwrap()
        .factory
    {
        PluginFactory::HeaderConverter(make) => make().unwrap(),
        _ => panic!("{name} is not a header converter"),
    };
    let mut json = make(&registry, "JsonConverter");
    json.configure(&Props::from([("schemas.enable".to_owned(), "false".to_owned())])).unwrap();
    let number = SchemaAndValue::new(None, Value::Int32(7));
    assert_eq!(json.from_connect_header("topic", "key", &number).unwrap().as_deref(), Some(&b"7"[..]));

    let integer_converter = registry.find_converter("Integer").unwrap().version("99");
    let header_converter =
        Plugin { class: integer_converter.class, ..*registry.find_header_converter("Simple").unwrap() };
    for plugins in [[integer_converter, header_converter], [header_converter, integer_converter]] {
        let registry = Registry::new(plugins.to_vec());
        assert_eq!(registry.installed().count(), 2);
        // A header converter derived from the integer converter would write four bytes.
        let bytes = make(&registry, "Integer").from_connect_header("", "", &SchemaAndValue::new(None, Value::Int32(7)));
        assert_eq!(bytes.unwrap().as_deref(), Some(&b"7"[..]));
    }
}

#[test]
fn documentation_lists_sources_without_exactly_once_support() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/guides/exactly-once.md");
    let text = std::fs::read_to_string(path).unwrap();
    let settings = props([("file", "in"), ("topic", "t")]);

    for plugin in Registry::built_in().iter() {
        let PluginKind::Source(make, _) = plugin.kind else { continue };
        let is_supported = make().exactly_once_support(&settings) == ExactlyOnceSupport::Supported;
        let name = plugin.simple_name().trim_end_matches("Connector");
        assert_eq!(
            text.contains(&format!("`{name}`")),
            !is_supported,
            "docs/guides/exactly-once.md must list {name} if and only if it does not support exactly-once delivery"
        );
    }
}
