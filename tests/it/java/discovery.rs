//! Tests for plugin discovery in `plugin.path`: which plugins and versions are found, and how they are reported.
//!
//! A `Probe` is a Java test connector whose plugins log the calls that they receive to a file, the journal.

use std::sync::Arc;

use serde_json::json;

use super::{Probe, jars, start_worker, worker};
use crate::support::java_plugins::{
    CONVERTER, HEADER_CONVERTER, NEIGHBOUR, PREDICATE, SINK, SOURCE, TRANSFORMATION, VERSIONS, children,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
pub async fn plugin_versions_are_listed_and_selectable() {
    let probe = Probe::new("version").await;
    let listed = probe.worker.get("/connector-plugins?connectorsOnly=false").await;
    let listed = listed.body.json().as_array().cloned().unwrap_or_default();
    for (class, kind) in [
        (SOURCE, "source"),
        (SINK, "sink"),
        (CONVERTER, "converter"),
        (HEADER_CONVERTER, "header_converter"),
        (TRANSFORMATION, "transformation"),
        (PREDICATE, "predicate"),
    ] {
        for version in VERSIONS {
            let plugin = json!({"class": class, "type": kind, "version": version});
            assert!(listed.contains(&plugin), "{plugin} is not in {listed:#?}");
        }
    }
    // MirrorMaker is listed too, although it is on the class path and not in `plugin.path`.
    assert!(listed.iter().any(|plugin| plugin["class"] == "org.apache.kafka.connect.mirror.MirrorSourceConnector"));

    // Use the alias and request a version: first an older one, then the latest.
    let alias_config = [("connector.class", "ProbeSource"), ("count", "5")];
    for (index, (wanted, version)) in [("1.0", "1.0"), ("[1.0,2.0)", "1.0"), ("latest", "2.0")].into_iter().enumerate()
    {
        probe.put(SOURCE, &[&alias_config[..], &[("connector.plugin.version", wanted)]].concat()).await;
        let started = async || probe.journal.entries("SourceConnector.start").len() == index + 1;
        probe.worker.eventually(&format!("version {wanted} starts"), started).await;
        let starts = probe.journal.entries("SourceConnector.start");
        assert!(starts[index].ends_with(&format!(" {version}")), "{wanted}: {starts:?}");
    }
    let unknown_version = json!({"connector.class": SOURCE, "topic": "any", "connector.plugin.version": "9.0"});
    let reply = probe.worker.call("PUT", "/connectors/none/config", Some(&unknown_version)).await.unwrap();
    assert_eq!(reply.status, 400, "{reply:?}");
    assert!(reply.body.json()["message"].as_str().unwrap_or_default().contains("2.0, 1.0"), "{reply:?}");
    probe.request("DELETE", "").await;
}

/// The `plugins` command also fills the discovery cache, so the worker then starts without launching a JVM.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn plugins_command_lists_working_and_broken_plugins() {
    let jars = jars().await;
    let mut worker = worker(&[&jars.probe, &jars.broken], &[]).await;
    let output = worker.run_command(&["plugins"]).await;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    let has_line = |fragments: &[&str]| text.lines().any(|line| fragments.iter().all(|word| line.contains(word)));
    for version in VERSIONS {
        assert!(has_line(&[SOURCE, version]), "{text}");
    }
    assert!(
        has_line(&["broken.BrokenSourceConnector", "broken/Missing"]),
        "the output should include the reason why the plugin cannot run: {text}"
    );

    worker.start();
    worker.ready().await;
    assert!(children(worker.pid()).is_empty(), "{}", worker.log_tail());
    let listed = worker.get("/connector-plugins").await.body.json().to_string();
    assert!(listed.contains(SOURCE) && !listed.contains("broken."), "broken plugins should not be listed: {listed}");
}

/// Some plugins need to load others, such as a converter that instantiates a delegate named in its settings.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn plugin_can_load_plugins_from_other_locations() {
    let jars = jars().await;
    let probe = Probe::on(&Arc::new(start_worker(&[&jars.probe, &jars.broken], &[]).await), "loading");
    for name in [NEIGHBOUR, "Neighbour"] {
        probe.put(SOURCE, &[("count", "5"), ("loads", name)]).await;
        probe.wait_for_journal(&format!("loaded {name}: {NEIGHBOUR}")).await;
    }
}

/// A jar without manifests is found by scanning its classes, except with `service_load`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn plugins_without_manifest_are_found_by_scan() {
    let jars = jars().await;
    for (mode, is_found) in [("service_load", false), ("hybrid_warn", true)] {
        let worker = worker(&[&jars.plain], &[("plugin.discovery", mode)]).await;
        let output = worker.run_command(&["plugins"]).await;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert_eq!(text.contains(SOURCE), is_found, "{mode}: {text}{}", String::from_utf8_lossy(&output.stderr));
    }
}
