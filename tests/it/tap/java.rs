//! Tests the tap and dry runs with chains that run in a JVM, for built-in connectors and for Java connectors.

use super::*;
use crate::support::java_plugins::{self, SINK, SOURCE, TRANSFORMATION, jars};
use crate::support::process::Worker;

/// This transformation exists only in a jar, so it moves the whole chain into a JVM.
const IN_JVM: &[(&str, &str)] = &[("transforms.off.type", TRANSFORMATION)];

async fn wait_for_task(worker: &Worker, name: &str, state: &str) {
    let is_reached = async || worker.states(name).await.get(1).is_some_and(|found| found == state);
    worker.eventually(&format!("the task of {name} is {state}"), is_reached).await;
}

async fn start(worker: &Worker, name: &str, settings: &[(&str, &str)]) {
    worker.put_config(name, settings).await;
    wait_for_task(worker, name, "RUNNING").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts several JVMs"]
async fn tap_and_dry_runs_show_the_steps_of_java_chains() {
    let setup = Setup::kafka().await;
    let java = java_plugins::settings(&[&jars().probe]);
    let java: Settings = java.iter().map(|(name, value)| (*name, &**value)).collect();
    let mut worker = Worker::new(setup.get("bootstrap.servers"), &[&java[..], &[("java.process", "shared")]].concat());
    worker.start();
    worker.ready().await;
    let (url, journal) = (worker.url(), worker.directory().join("journal").display().to_string());
    let tolerant = [IN_JVM, TOLERANT].concat();
    let java_class = |class| [("connector.class", class), ("journal", &*journal)];

    for (name, class) in [("built-in-sink", "FileStreamSink"), ("java-sink", SINK)] {
        let topic = unique(name);
        setup.create_topic(&topic, 1).await;
        start(&worker, name, &sink_settings(&topic, &[&tolerant[..], &java_class(class)].concat())).await;
        check_tolerant_sink(&setup, url, name, &topic).await;
    }
    let (file, topic) = (worker.directory().join("lines"), unique("lines"));
    let source = source_settings(&file, &topic, &tolerant);
    start(&worker, "built-in-source", &source).await;
    check_tolerant_source(url, "built-in-source", &file).await;
    trial::check_supplied(url, &sink_settings("t", IN_JVM), &source).await;

    // Without `errors.*` settings, a Java task calls its chain itself, and the worker sees only bytes.
    let topic = unique("orders");
    setup.create_topic(&topic, 1).await;
    start(&worker, "strict-sink", &sink_settings(&topic, &[IN_JVM, &java_class(SINK)].concat())).await;
    let good_order = [order(&topic, 0, Some(GOOD_ORDER))];
    TapClient::new(url, "strict-sink").expect_paths(&[GOOD_PATH], async || setup.write(&good_order).await).await;
    setup.write(&[order(&topic, 0, Some(BAD_ORDER))]).await;
    wait_for_task(&worker, "strict-sink", "FAILED").await;
    assert_eq!(input_text(&last_rejected(url, "strict-sink").await), BAD_ORDER);

    // This source counts from 0 to 128, which the chain rejects.
    for (name, errors) in [("strict-source", &[][..]), ("java-source", TOLERANT)] {
        let (topic, counting) = (unique(name), [("count", "129"), ("batch", "200")]);
        let settings = source_settings(&file, &topic, &[IN_JVM, errors, &counting, &java_class(SOURCE)].concat());
        worker.put_config(name, &settings).await;
        let rejected = last_rejected(url, name).await;
        assert_eq!((&*input_text(&rejected), &*path(&rejected)), ("128", "cast Rejected"));

        // The tap stays open when the task restarts.
        let (mut tap, longer) = (TapClient::new(url, name), [("count", "1000000"), ("batch", "1"), ("rests", "100")]);
        tap.poll().await;
        worker.put_config(name, &[&settings[..], &longer, &[("transforms.cast.spec", "n:int32")]].concat()).await;
        let is_complete = |TapSample { trace, .. }: &TapSample| {
            let n = input_text(trace);
            path(trace)
                == format!(r#"off Bypassed | wrap {{"n":"{n}"}} | cast {{"n":{n}}} | converter "{{\"n\":{n}}}""#)
        };
        tap.follow(async || (), |samples| samples.iter().any(is_complete)).await;
        worker.call_ok("DELETE", &format!("/connectors/{name}")).await;
    }
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
}
