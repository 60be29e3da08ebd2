//! Provides transformations, predicates and converters that fail on demand. A phase is a callback that the
//! `fault.phase` setting can select.

use connect_api::converter::RawHeader;
use connect_api::{
    Bytes, ConfigDef, Converter, Header, HeaderConverter, Predicate, Props, Record, Result, Schema, SchemaAndValue,
    Transformation, Value,
};

use super::fault::Fault;
use super::to_line;

/// Passes records through unchanged. Phases: `configure`, `apply`.
#[derive(Default)]
pub struct FaultyTransformation {
    fault: Fault,
}

impl Transformation for FaultyTransformation {
    fn config(&self) -> ConfigDef {
        ConfigDef::new()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        self.fault = Fault::from_props(props)?;
        self.fault.enter_sync("configure")
    }

    fn apply(&mut self, record: Record) -> Result<Option<Record>> {
        self.fault.enter_sync("apply")?;
        Ok(Some(record))
    }
}

/// Matches every record. Phases: `configure`, `test`.
#[derive(Default)]
pub struct FaultyPredicate {
    fault: Fault,
}

impl Predicate for FaultyPredicate {
    fn config(&self) -> ConfigDef {
        ConfigDef::new()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        self.fault = Fault::from_props(props)?;
        self.fault.enter_sync("configure")
    }

    fn test(&mut self, _record: &Record) -> Result<bool> {
        self.fault.enter_sync("test").map(|()| true)
    }
}

/// Serializes a value as one line and deserializes it as a string. Phases: `configure`, `from_connect_data`,
/// `to_connect_data`.
#[derive(Default)]
pub struct FaultyConverter {
    fault: Fault,
}

impl Converter for FaultyConverter {
    fn config(&self) -> ConfigDef {
        ConfigDef::new()
    }

    fn configure(&mut self, props: &Props, _is_key: bool) -> Result<()> {
        self.fault = Fault::from_props(props)?;
        self.fault.enter_sync("configure")
    }

    fn from_connect_data(
        &mut self,
        _topic: &str,
        _headers: &[Header],
        _schema: Option<&Schema>,
        value: &Value,
    ) -> Result<Option<Bytes>> {
        self.fault.enter_sync("from_connect_data")?;
        Ok((!value.is_null()).then(|| to_line(value).into()))
    }

    fn to_connect_data(
        &mut self,
        _topic: &str,
        _headers: &[RawHeader],
        bytes: Option<&Bytes>,
    ) -> Result<SchemaAndValue> {
        self.fault.enter_sync("to_connect_data")?;
        let text = bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        Ok(SchemaAndValue { schema: None, value: text.into() })
    }
}

/// Like [`FaultyConverter`], for headers. Phases: `configure`, `from_connect_header`, `to_connect_header`.
#[derive(Default)]
pub struct FaultyHeaderConverter {
    fault: Fault,
}

impl HeaderConverter for FaultyHeaderConverter {
    fn config(&self) -> ConfigDef {
        ConfigDef::new()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        self.fault = Fault::from_props(props)?;
        self.fault.enter_sync("configure")
    }

    fn from_connect_header(&mut self, _topic: &str, _key: &str, value: &SchemaAndValue) -> Result<Option<Bytes>> {
        self.fault.enter_sync("from_connect_header")?;
        Ok((!value.value.is_null()).then(|| to_line(&value.value).into()))
    }

    fn to_connect_header(&mut self, _topic: &str, _key: &str, bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
        self.fault.enter_sync("to_connect_header")?;
        let text = bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        Ok(SchemaAndValue { schema: None, value: text.into() })
    }
}
