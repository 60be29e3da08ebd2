//! Tests the tap and dry runs with chains that run in a JVM, for built-in connectors and for Java connectors.

use super::*;
use crate::scenarios::client::Body;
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

/// Waits until a step of task 0 has received and passed on these numbers of records.
async fn wait_for_step_counts(worker: &Worker, name: &str, step: &str, expected: [i64; 2]) {
    let (connector, step) = (format!("connector=\"{name}\""), format!("step=\"transforms.{step}\""));
    let are_counted = async || {
        let Body::Other(metrics) = worker.get("/metrics").await.body else { panic!("metrics are text") };
        let samples = metrics.lines().filter(|line| line.contains(&connector) && line.contains(&step));
        samples.filter_map(|line| line.rsplit(' ').next()?.parse::<i64>().ok()).eq(expected)
    };
    worker.eventually(&format!("{step} of {name} has the counts {expected:?}"), are_counted).await;
}

/// Checks that a record that is too large for the JVM to copy passes all steps, and is shown without content.
async fn check_huge_record(worker: &Worker) {
    let (file, topic) = (worker.directory().join("huge"), unique("huge"));
    let chain = [("transforms", "same,wrap"), ("transforms.same.type", TRANSFORMATION), ("transforms.same.suffix", "")];
    let compressed = [("producer.override.max.request.size", "4000000"), ("producer.override.compression.type", "lz4")];
    start(worker, "huge", &source_settings(&file, &topic, &[&chain[..], &compressed].concat())).await;
    let (mut tap, line) = (TapClient::new(worker.url(), "huge"), "x".repeat(1_500_000) + "\n");
    tap.follow(async || append(&file, &line), |samples| !samples.is_empty()).await;
    let trace = &tap.samples[0].trace;
    assert!(trace.input.truncated && trace.input.value.is_none(), "{:?}", trace.input.topic);
    assert_eq!(Vec::from_iter(trace.steps.iter().map(|step| step.outcome)), [StepOutcome::Passed; 3]);
}

/// Checks that dropped records are counted, whether the worker or the Java task calls the chain.
async fn check_filtering_sources(worker: &Worker, file: &Path, journal: &str) {
    let dropping = [("transforms", "five"), ("transforms.five.type", TRANSFORMATION), ("transforms.five.drop", "5")];
    let java = [("connector.class", SOURCE), ("journal", journal), ("count", "10")];
    for (name, more) in [("drops", &[][..]), ("drops-in-task", &java), ("drops-tolerant", &[&java, TOLERANT].concat())]
    {
        let topic = unique(name);
        start(worker, name, &source_settings(file, &topic, &[&dropping, more].concat())).await;
        append(file, "0\n1\n2\n3\n4\n5\n6\n7\n8\n9\n");
        wait_for_step_counts(worker, name, "five", [10, 9]).await;
        worker.call_ok("DELETE", &format!("/connectors/{name}")).await;
    }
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
        // Of each four records, the converter rejects one and `drop` filters one.
        let rounds = setup.count(&topic).await / 4;
        wait_for_step_counts(&worker, name, "drop", [3 * rounds, 2 * rounds]).await;
    }
    check_filtering_sources(&worker, &worker.directory().join("digits"), &journal).await;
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
    setup.write(&[order(&topic, 0, None)]).await;
    let records = setup.count(&topic).await;
    wait_for_step_counts(&worker, "strict-sink", "drop", [records, records - 1]).await;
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
    check_huge_record(&worker).await;
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
}
