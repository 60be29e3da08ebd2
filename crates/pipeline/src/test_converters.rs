//! Provides stub converters and chains for tests of the task runners that do not inspect record contents. A remote
//! chain stands for converters and transformations that run in another process.

use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use bytes::Bytes;
use connect_api::converter::RawHeader;
use connect_api::{
    ConfigDef, ConnectError, Converter, Header, HeaderConverter, Props, Record, Schema, SchemaAndValue, SinkRecord,
    SourceRecord, Value,
};
use tokio::sync::Notify;

use super::convert::Converters;
use super::record_error::ChainStep;
use super::remote_chain::{RejectedRecord, RemoteChain, RemoteError};

/// A value that the stub converter fails to deserialize.
pub(super) const BAD: &str = "bad";

/// Deserializes everything as null and serializes everything to the same bytes.
struct StubConverter;

/// Returns stub converters for keys, values and headers.
pub(super) fn converters() -> Converters {
    Converters { key: Box::new(StubConverter), value: Box::new(StubConverter), header: Box::new(StubConverter) }
}

/// A remote chain that holds each batch until the test releases it, and then passes it through unchanged.
#[derive(Clone, Default)]
pub(super) struct GatedChain(Arc<Notify>);

impl GatedChain {
    /// Lets the waiting batch through, or the next one if none is waiting.
    pub(super) fn release_batch(&self) {
        self.0.notify_one();
    }
}

#[async_trait]
impl RemoteChain for GatedChain {
    async fn start(&mut self) -> connect_api::Result<()> {
        Ok(())
    }
    async fn convert(
        &mut self,
        records: &[SourceRecord],
        _: bool,
        converted: &mut Vec<Option<Record>>,
    ) -> Result<(), RemoteError> {
        self.0.notified().await;
        converted.extend(records.iter().map(|record| Some(record.record.clone())));
        Ok(())
    }
    async fn decode(
        &mut self,
        records: &[SinkRecord],
        _: bool,
        decoded: &mut Vec<SinkRecord>,
    ) -> Result<(), RemoteError> {
        self.0.notified().await;
        decoded.extend_from_slice(records);
        Ok(())
    }
    async fn stop(&mut self) -> connect_api::Result<()> {
        Ok(())
    }
}

/// A remote chain that accepts one record and then fails a given number of times, with a retriable error.
#[derive(Clone, Default)]
pub(super) struct RejectingChain(Arc<Mutex<RejectionState>>);

#[derive(Default)]
struct RejectionState {
    is_colocated_with_task: bool,
    rejections_left: usize,
    passed: usize,
    /// The record count and `resume` flag of each call.
    calls: Vec<(usize, bool)>,
}

impl RejectingChain {
    pub(super) fn new(rejections: usize) -> Self {
        RejectingChain(Arc::new(Mutex::new(RejectionState {
            rejections_left: rejections,
            ..RejectionState::default()
        })))
    }

    /// Returns a chain that rejects nothing and runs in the same process as its task.
    pub(super) fn colocated_with_task() -> Self {
        RejectingChain(Arc::new(Mutex::new(RejectionState {
            is_colocated_with_task: true,
            ..RejectionState::default()
        })))
    }

    pub(super) fn calls(&self) -> Vec<(usize, bool)> {
        self.0.lock().unwrap().calls.clone()
    }

    /// Returns how many of `count` records succeed, and the error if one fails.
    fn process(&self, count: usize, resume: bool) -> (usize, Result<(), RemoteError>) {
        let mut rejections = self.0.lock().unwrap();
        rejections.calls.push((count, resume));
        let index =
            1_usize.checked_sub(rejections.passed).filter(|index| *index < count && rejections.rejections_left > 0);
        let Some(index) = index else {
            rejections.passed += count;
            return (count, Ok(()));
        };
        rejections.rejections_left -= 1;
        rejections.passed += index;
        let (step, error) = (ChainStep::Transformation(0, "a".to_owned()), ConnectError::retriable("not yet"));
        (index, Err(RemoteError::Rejected(Box::new(RejectedRecord { index, step, error, record: None }))))
    }
}

#[async_trait]
impl RemoteChain for RejectingChain {
    fn is_colocated_with_task(&self) -> bool {
        self.0.lock().unwrap().is_colocated_with_task
    }
    async fn start(&mut self) -> connect_api::Result<()> {
        Ok(())
    }
    async fn convert(
        &mut self,
        records: &[SourceRecord],
        resume: bool,
        converted: &mut Vec<Option<Record>>,
    ) -> Result<(), RemoteError> {
        let (passed, result) = self.process(records.len(), resume);
        converted.extend(records[..passed].iter().map(|record| Some(record.record.clone())));
        result
    }
    async fn decode(
        &mut self,
        records: &[SinkRecord],
        resume: bool,
        decoded: &mut Vec<SinkRecord>,
    ) -> Result<(), RemoteError> {
        let (passed, result) = self.process(records.len(), resume);
        decoded.extend_from_slice(&records[..passed]);
        result
    }
    async fn stop(&mut self) -> connect_api::Result<()> {
        Ok(())
    }
}

impl Converter for StubConverter {
    fn config(&self) -> ConfigDef {
        ConfigDef::new()
    }
    fn configure(&mut self, _: &Props, _: bool) -> connect_api::Result<()> {
        Ok(())
    }
    fn from_connect_data(
        &mut self,
        _: &str,
        _: &[Header],
        _: Option<&Schema>,
        _: &Value,
    ) -> connect_api::Result<Option<Bytes>> {
        Ok(Some(Bytes::from_static(b"v")))
    }
    fn to_connect_data(
        &mut self,
        _: &str,
        _: &[RawHeader],
        bytes: Option<&Bytes>,
    ) -> connect_api::Result<SchemaAndValue> {
        match bytes {
            Some(bytes) if bytes == BAD => Err(ConnectError::data("it cannot be read")),
            _ => Ok(SchemaAndValue::NULL),
        }
    }
}

impl HeaderConverter for StubConverter {
    fn config(&self) -> ConfigDef {
        ConfigDef::new()
    }
    fn configure(&mut self, _: &Props) -> connect_api::Result<()> {
        Ok(())
    }
    fn from_connect_header(&mut self, _: &str, _: &str, _: &SchemaAndValue) -> connect_api::Result<Option<Bytes>> {
        Ok(None)
    }
    fn to_connect_header(&mut self, _: &str, _: &str, _: Option<&Bytes>) -> connect_api::Result<SchemaAndValue> {
        Ok(SchemaAndValue::NULL)
    }
}

/// Calls a closure for each value to decide whether it fails. Produces only nulls.
pub(super) struct HookConverter<F>(pub F);

impl<F: FnMut() -> connect_api::Result<()> + Send> Converter for HookConverter<F> {
    fn config(&self) -> ConfigDef {
        ConfigDef::new()
    }
    fn configure(&mut self, _: &Props, _: bool) -> connect_api::Result<()> {
        Ok(())
    }
    fn from_connect_data(
        &mut self,
        _: &str,
        _: &[Header],
        _: Option<&Schema>,
        _: &Value,
    ) -> connect_api::Result<Option<Bytes>> {
        (self.0)().map(|()| None)
    }
    fn to_connect_data(&mut self, _: &str, _: &[RawHeader], _: Option<&Bytes>) -> connect_api::Result<SchemaAndValue> {
        (self.0)().map(|()| SchemaAndValue::NULL)
    }
}

/// Deserializes with a closure. Serializes everything as null.
pub(super) struct DecodeWith<F>(pub F);

impl<F: FnMut(Option<&Bytes>) -> SchemaAndValue + Send> Converter for DecodeWith<F> {
    fn config(&self) -> ConfigDef {
        ConfigDef::new()
    }
    fn configure(&mut self, _: &Props, _: bool) -> connect_api::Result<()> {
        Ok(())
    }
    fn from_connect_data(
        &mut self,
        _: &str,
        _: &[Header],
        _: Option<&Schema>,
        _: &Value,
    ) -> connect_api::Result<Option<Bytes>> {
        Ok(None)
    }
    fn to_connect_data(
        &mut self,
        _: &str,
        _: &[RawHeader],
        bytes: Option<&Bytes>,
    ) -> connect_api::Result<SchemaAndValue> {
        Ok((self.0)(bytes))
    }
}
