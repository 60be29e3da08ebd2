//! Tests for plugins in the worker that a chain in a JVM calls. A fake replaces the host.

use std::future::pending;

use connect_api::{BatchTransformation, ConfigDef, Props, async_trait};

use super::*;
use crate::connection::EventHandlers;
use crate::connection::tests::connection;
use crate::wire::FromHost;
use crate::wire::tests::{host_frame, payload, payload_of};

/// Does what the value of a record says.
struct Obedient {
    takes_batches: bool,
}

impl Transformation for Obedient {
    fn config(&self) -> ConfigDef {
        ConfigDef::new()
    }

    fn configure(&mut self, _: &Props) -> Result<()> {
        Ok(())
    }

    fn apply(&mut self, record: Record) -> Result<Option<Record>> {
        match record.value.value.to_string().as_str() {
            "drop" => Ok(None),
            "route" => Ok(Some(Record { topic: format!("at-{:?}", record.kafka_offset).into(), ..record })),
            "reject" => Err(ConnectError::data("it is bad").caused_by("really")),
            "retry" => Err(ConnectError::retriable("not yet")),
            _ => Ok(Some(record)),
        }
    }

    fn as_batch(&mut self) -> Option<&mut dyn BatchTransformation> {
        if self.takes_batches { Some(self) } else { None }
    }
}

#[async_trait]
impl BatchTransformation for Obedient {
    async fn apply_batch(&mut self, records: Vec<Record>) -> Result<Vec<Result<Option<Record>>>> {
        if records[0].value.value == Value::from("hang") {
            pending::<()>().await;
        }

        Ok(records.into_iter().map(|record| self.apply(record)).collect())
    }
}

fn steps(takes_batches: bool) -> WorkerSteps {
    let spec = WorkerPluginSpec {
        step: 1,
        is_predicate: false,
        create: Arc::new(move || Ok(WorkerPlugin::Transformation(Box::new(Obedient { takes_batches })))),
        timeout: Duration::from_secs(60),
        is_outage: ConnectError::is_retriable,
    };

    WorkerSteps::create(&[spec]).unwrap().unwrap()
}

fn request(values: &[&'static str]) -> FrameBuilder {
    let mut encoder = DataEncoder::default();
    let mut out = host_frame(FromHost::RunStep);
    encoder.begin(out.i32(0));

    for (offset, value) in (0..).zip(values) {
        out.i64(offset).text("orders").i32(-1).i64(-1);
        encoder.write(&mut out, &SchemaAndValue::NULL).unwrap();
        encoder.write(&mut out, &SchemaAndValue::new(None, *value)).unwrap();
        out.count(0);
    }

    out
}

/// Describes the entries of a result, or its failure.
fn describe(mut result: Payload) -> Vec<String> {
    let failure = |result: &mut Payload| {
        let error = result.failure().unwrap().to_connect_error();
        format!("{:?} {error} ({})", error.kind(), error.source().map(ToString::to_string).unwrap_or_default())
    };

    if result.u8() == Ok(FAILED) {
        return vec![failure(&mut result)];
    }

    assert_eq!(result.i32(), Ok(0));
    let mut entries = Vec::new();

    while !result.is_exhausted() {
        entries.push(match result.u8().unwrap() {
            NO => "dropped".to_owned(),
            YES => "unchanged".to_owned(),
            REJECTED => failure(&mut result),
            _ => {
                assert_eq!((result.u8(), result.i32()), (Ok(TOPIC), Ok(0)), "only the topic is sent back");
                result.required_text().unwrap().to_string()
            }
        });
    }

    entries
}

#[tokio::test]
async fn only_a_batch_transformation_continues_after_an_outage() {
    let expected = ["unchanged", "dropped", "at-Some(2)", "Data it is bad (really)", "Retriable not yet ()", "dropped"];

    for (takes_batches, count) in [(false, 5), (true, 6)] {
        let request = payload(request(&["keep", "drop", "route", "reject", "retry", "drop"]));
        let result = steps(takes_batches).run(request).await;

        assert_eq!(describe(payload_of(&result)), expected[..count]);
    }
}

#[tokio::test(start_paused = true)]
async fn batch_that_hangs_fails_the_call() {
    let result = steps(true).run(payload(request(&["hang"]))).await;

    let failure = describe(payload_of(&result)).concat();
    assert!(failure.starts_with("Fatal transformation number 2 of the chain failed (it did not return"), "{failure}");
}

#[tokio::test(start_paused = true)]
async fn host_is_released_when_the_worker_cancels_its_request() {
    let (connection, mut host) = connection(EventHandlers::default());
    let mut connection = connection.with_worker_steps(Some(steps(true)));

    connection.send_request(FrameBuilder::new(ToHost::Prepare).finish()).await;
    host.expect_frame(ToHost::Prepare).await;
    host.send(request(&["hang"])).await;
    assert!(timeout(Duration::from_secs(1), connection.last_response()).await.is_err());

    connection.send_request(FrameBuilder::new(ToHost::PreCommit).finish()).await;
    let play_host = async {
        host.expect_frame(ToHost::PreCommit).await;
        assert!(describe(host.expect_frame(ToHost::StepResult).await).concat().contains("cancelled"));
        host.send_failure(0, "cancelled").await;
        host.send(host_frame(FromHost::Committable)).await;
    };

    let (response, ()) = tokio::join!(connection.last_response(), play_host);
    assert_eq!(response.unwrap().kind, FromHost::Committable);
}

#[test]
fn reordered_map_counts_as_changed() {
    let record = |keys: [i32; 2]| {
        let entries: Vec<(Value, Value)> = keys.into_iter().map(|key| (Value::Int32(key), Value::Null)).collect();
        Record::new("orders", SchemaAndValue::new(None, entries))
    };
    let input = record([1, 2]);

    assert_eq!(changed_parts(&input, &input.clone()), 0);
    assert_eq!(changed_parts(&input, &record([2, 1])), VALUE);
}

#[test]
fn failure_keeps_its_remedy_and_setting() {
    let named = ConnectError::data("no such field").with_remedy(Remedy::EditCredentials).with_setting("field");
    let wrapped = ConnectError::fatal("failed").caused_by(named);
    let plain = ConnectError::fatal("connection refused");

    for (error, expected) in [(wrapped, (Some(Remedy::EditCredentials), Some("field"))), (plain, (None, None))] {
        let mut out = FrameBuilder::new(ToHost::StepResult);
        write_failure(&mut out, ErrorKind::Data, &error);

        let restored = payload_of(&out.finish()).failure().unwrap().to_connect_error();
        assert_eq!((restored.remedy(), restored.setting()), expected);
    }
}
