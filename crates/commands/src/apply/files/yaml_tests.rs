//! Tests how YAML files are read, alone and in directories.

use super::*;

const HEAD: &str = "apiVersion: kafka.strimzi.io/v1beta2\nkind: KafkaConnector\n";

/// Returns a resource whose `spec` has a class on line 7, followed by these lines.
fn resource(name: &str, cluster: &str, spec: &str) -> String {
    format!("{HEAD}metadata:\n  name: {name}\n  labels: {{strimzi.io/cluster: {cluster}}}\nspec:\n  class: X\n{spec}")
}

fn read_directory(contents: &[(&str, &str)], selector: Option<&str>) -> Files {
    let directory = tempfile::tempdir().unwrap();
    for (name, content) in contents {
        let path = directory.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    Files::read(&[directory.path().to_owned()], selector)
}

fn read_named(name: &str, content: impl AsRef<[u8]>) -> Files {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join(name), content).unwrap();
    Files::read(&[directory.path().join(name)], None)
}

/// Returns one line for each connector.
#[track_caller]
fn connectors(files: &Files) -> Vec<String> {
    assert_eq!(files.errors, [""; 0]);
    let describe = |definition: &Definition| {
        let settings: String = definition.config.iter().map(|(name, value)| format!(" {name}={value}")).collect();
        let state = definition.initial_state.map(|state| format!(" ({state})")).unwrap_or_default();
        format!("{}{}{state}", definition.name, settings.replace("connector.class", "class"))
    };
    files.connectors.values().map(describe).collect()
}

#[test]
fn a_list_of_tables_is_read_under_any_file_name_and_in_any_encoding() {
    let text = "name: two\nconfig:\n  connector.class: X\n  table.whitelist:\n    - orders\n    - customers\n";
    let expected = ["two class=X table.whitelist=orders,customers"];
    for name in ["a.yaml", "a.YML", "a.properties", "a.json", "a"] {
        assert_eq!(connectors(&read_named(name, text)), expected, "{name}");
    }
    assert_eq!(connectors(&read_directory(&[("a.yml", text)], None)), expected);

    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!([read_named("a", windows), read_named("a", utf16)].map(|it| connectors(&it)), [expected; 2]);
}

#[test]
fn common_forms_are_read() {
    for (text, expected) in [
        ("connector.class: X\na: no\nb: 010\nc: 1.10\nd: ''", &["stem a=no b=010 c=1.10 class=X d="][..]),
        ("config: {name: a, connector.class: X}\ninitial_state: paused", &["a class=X (PAUSED)"]),
        ("name: a\nconnector.class: X\n---\nname: b\nconnector.class: Y\n---", &["a class=X", "b class=Y"]),
        ("- {name: a, config: &c {connector.class: X}}\n- {name: b, config: *c}", &["a class=X", "b class=X"]),
        ("base: &base {connector.class: X, a: 1}\nconfig: {<<: *base, a: 2}", &["stem a=2 class=X"]),
        ("connector.class: X\npassword: [hidden]\nt:\n- hidden", &["stem class=X password=[hidden] t=hidden"]),
        (r#"{"name": "a", "config": {"connector.class": "X"}, "tasks": [], "type": "sink"}"#, &["a class=X"]),
        ("name=a\nconnector.class=X", &["a class=X"]),
    ] {
        assert_eq!(connectors(&read_named("stem.yaml", text)), expected, "{text}");
    }
}

#[test]
fn what_has_no_clear_meaning_is_an_error() {
    for (text, expected) in [
        ("connector.class: X\ntopics:".to_owned(), "line 2: topics has no value"),
        ("connector.class: X\ntopics: []".into(), "line 2: topics is an empty list"),
        ("connector.class: X\ntopics: ['a,b']".into(), "line 2: topics has an element with a comma"),
        ("connector.class: X\ntopics.regex: [a-z]".into(), "line 2: topics.regex cannot be a list"),
        ("connector.class: X\ntransforms:\n  a: b".into(), "line 2: transforms is a mapping"),
        ("config:\n  connector.class: X\ntopics: a".into(), "line 3: topics is not one of name, config"),
        ("name: a\nconfig: {name: b, connector.class: X}".into(), "line 2: name differs"),
        ("name: a\nconnector.class: X\n---\nconnector.class: X".into(), "document 2: the setting `name` is missing"),
        ("name: a\nconnector.class: X\n---\nname: b".into(), "line 4: there is neither"),
        ("# nothing".into(), "defines no connector"),
        (resource("a", "c", "  config:\n    topics: [a, b]"), "line 9: topics is a list"),
        (resource("a", "c", "  config:\n    topics: null"), "line 9: topics has no value"),
        (resource("a", "c", "  config:\n  topics: a"), "line 9: topics is not one of class"),
        (resource("a", "c", "  state: asleep"), "line 8: state must be"),
        (resource("a", "c", "").replace("KafkaConnector", "KafkaConector"), "must be KafkaConnector"),
        (format!("{HEAD}metadata: {{name: a}}\nspec: {{tasksMax: 2}}"), "Kustomize patch"),
        (resource("{{ .Release.Name }}", "c", ""), "line 4: this is a Helm template"),
    ] {
        let errors = read_named("a.yaml", &text).errors;
        assert!(errors.len() == 1 && errors[0].contains(expected), "{text}: {errors:?}");
    }
}

#[test]
fn a_resource_gives_the_settings_that_strimzi_sends() {
    let config = "  config: {a: True, b: no, tasks.max: 9, Name: x}";
    let files = read_named("a.yaml", resource("a", "c", &format!("  tasksMax: 2\n  version: 1.10\n{config}")));
    assert_eq!(connectors(&files), ["a a=true b=no class=X connector.plugin.version=1.10 tasks.max=2"]);

    let warnings = files.connectors["a"].warnings.join("\n");
    let expected = ["line 10: b keeps its spelling", "use spec.tasksMax", "use metadata.name"];
    assert!(warnings.lines().count() == 3 && expected.iter().all(|text| warnings.contains(text)), "{warnings}");
}

#[test]
fn state_overrides_pause_and_automatic_restarts_get_a_note() {
    for (spec, state, notes) in [
        ("  pause: true\n  autoRestart: {}", Some("PAUSED"), 1),
        ("  pause: true\n  state: running\n  autoRestart: {enabled: false}", None, 0),
        ("  state: stopped\n  autoRestart: {maxRestarts: 3}\n  config: {restart.policy: never}", Some("STOPPED"), 0),
    ] {
        let definition = &read_named("a.yaml", resource("a", "c", spec)).connectors["a"];
        assert_eq!((definition.initial_state, definition.notes.len()), (state, notes), "{spec}");
    }
}

#[test]
fn resources_are_found_in_lists_in_json_and_among_other_kinds() {
    let item = r#"{"apiVersion": "kafka.strimzi.io/v1", "kind": "KafkaConnector", "metadata": {"name": "a"},
                   "spec": {"class": "X"}, "status": {}}"#;
    let list = format!(r#"{{"apiVersion": "v1", "kind": "List", "items": [{item}]}}"#);
    assert_eq!(connectors(&read_named("a.json", list)), ["a class=X"]);

    let cluster = "apiVersion: kafka.strimzi.io/v1\nkind: KafkaConnect\nspec: {config: {a: [1]}}";
    assert_eq!(connectors(&read_named("a", format!("{cluster}\n---\n{}", resource("a", "c", "")))), ["a class=X"]);
}

#[test]
fn resources_for_several_clusters_need_a_choice() {
    let text = [resource("a", "one", ""), resource("a", "two", "  tasksMax: 2"), resource("b", "one", "")];
    let text = text.join("\n---\n");
    let read = |selector| read_directory(&[("all.yaml", &text)], selector);
    assert!(read(None).errors[0].contains("several clusters (one, two)"));
    assert!(read(Some("three")).errors[0].contains("the clusters are one, two"));

    let chosen = read(Some("two"));
    assert_eq!(connectors(&chosen), ["a class=X tasks.max=2"]);
    assert_eq!((chosen.suspects.find("b"), chosen.skipped.len()), (None, 0));
}

#[test]
fn a_resource_without_a_label_is_not_in_the_chosen_cluster() {
    let (labelled, unlabelled) = (resource("a", "c", ""), resource("b", "c", "").replace("strimzi.io/cluster", "app"));
    let contents = [("a.yaml", &*labelled), ("b.yaml", &*unlabelled), ("c.yaml", "connector.class: X")];
    assert_eq!(connectors(&read_directory(&contents, None)).len(), 3);

    let chosen = read_directory(&contents, Some("c"));
    assert_eq!(connectors(&chosen), ["a class=X", "c class=X"]);
    assert!(chosen.skipped[0].contains("the resource b has no label") && chosen.suspects.find("b").is_some());
}

#[test]
fn unrelated_files_in_a_directory_are_skipped_and_protect_nothing() {
    let contents = [
        ("a.json", r#"{"connector.class": "X"}"#),
        ("docker-compose.yml", "services:\n  gone:\n    command: curl -d connector.class=X"),
        ("kustomization.yaml", "patches:\n- target:\n    kind: KafkaConnector\n    name: gone"),
        ("topic.yaml", "apiVersion: kafka.strimzi.io/v1\nkind: KafkaTopic\nmetadata: {name: gone}"),
        ("stack.yaml", "a: !Ref gone-too"),
        ("pulumi.yaml", "name: shop\nconfig: {a: 1}"),
    ];
    let files = read_directory(&contents, None);
    assert_eq!((connectors(&files), files.skipped.len()), (vec!["a class=X".to_owned()], 5));
    assert_eq!(files.suspects.find("gone"), None);
}

#[test]
fn a_skipped_file_that_may_define_a_connector_is_a_suspect() {
    let other_group = resource("orders", "c", "").replace("kafka.strimzi.io/v1beta2", "kafka.strimzi.oi/v1");
    for (name, content) in [
        ("a.yaml", "name: orders\nconfig: {conector.class: X}"),
        ("orders.yaml", "conector.class: X"),
        ("a.yaml", "name: orders\n\tbroken"),
        ("a.yaml", "connectors:\n  orders: {connector.class: X}"),
        ("a.yaml", ""),
        ("a.yaml", "apiVersion: v1\nkind: List\nitems: []"),
        ("a.yaml", &other_group),
        ("orders.yaml.txt", "connector.class: X"),
    ] {
        let files = read_directory(&[(name, content)], None);
        assert!(connectors(&files).is_empty() && files.suspects.find("orders").is_some(), "{name}: {content}");
    }
}

#[test]
fn broken_connectors_and_patched_resources_in_a_directory_are_errors() {
    let errors = read_directory(&[("a.yaml", "config:\n\tconnector.class: X")], None).errors;
    assert!(errors[0].contains("a.yaml: line 2: invalid YAML"), "{errors:?}");

    let read = |kustomization| {
        read_directory(&[("a.yaml", &resource("a", "c", "")), ("kustomization.yaml", kustomization)], None).errors
    };
    assert_eq!(read("resources: [a.yaml]"), [""; 0]);
    assert!(read("resources: [a.yaml]\nnamePrefix: prod-")[0].contains("kustomize build"));
}

#[test]
fn a_resource_that_the_kustomization_omits_is_an_error() {
    let (a, b) = (resource("a", "c", ""), resource("b", "c", ""));
    for (kustomization, omitted) in [
        ("resources: [./a.yaml, shop/]", None),
        ("resources: [a.yaml, shop/b.yaml]", None),
        ("apiVersion: kustomize.toolkit.fluxcd.io/v1\nkind: Kustomization\nspec: {path: ./shop}", None),
        ("bases: [shop]", Some("a.yaml: the kustomization")),
        ("resources: [a.yaml]", Some("b.yaml: the kustomization")),
    ] {
        let contents = [
            ("a.yaml", &*a),
            ("c.properties", "connector.class=X"),
            ("kustomization.yaml", kustomization),
            ("shop/b.yaml", &*b),
            ("shop/kustomization.yaml", "resources: [b.yaml, .]"),
        ];

        let errors = read_directory(&contents, None).errors;
        assert_eq!(errors.len(), usize::from(omitted.is_some()), "{kustomization}: {errors:?}");
        assert!(omitted.is_none_or(|text| errors[0].contains(text)), "{kustomization}: {errors:?}");
    }
}

#[test]
fn a_kustomization_that_decides_the_cluster_is_an_error() {
    let a = resource("a", "c", "");
    for (line, selector, field) in [
        ("namespace: test", "c", None),
        ("commonLabels: {app: shop}", "c", None),
        ("namespace: test", "prod/c", Some("`namespace`")),
        ("commonLabels: {strimzi.io/cluster: d}", "c", Some("`commonLabels`")),
        ("labels: [{pairs: {strimzi.io/cluster: d}}]", "c", Some("`labels`")),
    ] {
        let kustomization = format!("resources: [a.yaml]\n{line}");

        let errors = read_directory(&[("a.yaml", &*a), ("kustomization.yaml", &*kustomization)], Some(selector)).errors;
        assert_eq!(errors.len(), usize::from(field.is_some()), "{line}: {errors:?}");
        assert!(field.is_none_or(|field| errors[0].contains(field)), "{line}: {errors:?}");
    }
}

#[test]
fn a_resource_may_stand_beside_its_conversion_if_they_are_equal() {
    let json = r#"{"name": "a", "config": {"connector.class": "X", "tasks.max": "2"}}"#;

    for name in ["a.json", "z.json"] {
        let read = |spec| read_directory(&[("a.yaml", &resource("a", "c", spec)), (name, json)], None);

        let files = read("  tasksMax: 2");
        assert_eq!(connectors(&files), ["a class=X tasks.max=2"]);
        assert!(files.connectors["a"].file.ends_with(name));

        for (spec, difference) in
            [("  tasksMax: 3", "tasks.max"), ("", "tasks.max"), ("  tasksMax: 2\n  state: paused", "initial_state")]
        {
            let errors = read(spec).errors;
            assert!(errors.len() == 1 && errors[0].contains(difference), "{spec}: {errors:?}");
        }
    }
}

#[test]
fn a_properties_file_with_colons_is_read_as_properties() {
    for (lines, expected) in [
        ("password: abc #1", "password=abc #1"),
        ("topics.regex: [a-z]+", "topics.regex=[a-z]+"),
        ("quote: \"", "quote=\""),
        ("prefix:\n  topics: a", "prefix= topics=a"),
    ] {
        let files = read_named("a.properties", format!("connector.class: X\n{lines}"));

        assert_eq!(connectors(&files), [format!("a class=X {expected}")]);
    }
}
