//! Adds the record's timestamp to its topic name (Java: `TimestampRouter`). An invalid pattern fails at startup,
//! whereas Java fails on each record.

use connect_api::{
    ConfigDef, ConfigKey, ConnectError, Importance, Plugin, Props, Record, Result, Transformation, Type,
};

use crate::regex_router::check_topic_length;
use crate::timestamp_converter::date_format::DateFormat;

/// The plugin descriptor.
pub const PLUGINS: &[Plugin] = &[Plugin::transformation("org.apache.kafka.connect.transforms.TimestampRouter", || {
    Box::<TimestampRouter>::default()
})];

const TOPIC_FORMAT: &str = "topic.format";
const TIMESTAMP_FORMAT: &str = "timestamp.format";

fn definition() -> ConfigDef {
    let topic = "The format of the new topic name, in which ${topic} and ${timestamp} are replaced with the record's \
                 topic and timestamp.";
    let timestamp = "The java.text.SimpleDateFormat pattern used to format the timestamp, in UTC.";
    ConfigDef::new()
        .define(
            ConfigKey::new(TOPIC_FORMAT, Type::String, Importance::High, topic).default_value("${topic}-${timestamp}"),
        )
        .define(ConfigKey::new(TIMESTAMP_FORMAT, Type::String, Importance::High, timestamp).default_value("yyyyMMdd"))
}

#[derive(Default)]
struct TimestampRouter {
    topic_format: String,
    /// Set by `configure`.
    timestamp_format: Option<DateFormat>,
}

impl Transformation for TimestampRouter {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        let config = definition().parse(props)?;
        self.topic_format = config.string(TOPIC_FORMAT).to_owned();
        let pattern = config.string(TIMESTAMP_FORMAT);
        let format = DateFormat::new(pattern);
        let invalid = |reason| {
            ConnectError::config(format!("{TIMESTAMP_FORMAT} {pattern:?} is not a valid date pattern: {reason}"))
                .with_setting(TIMESTAMP_FORMAT)
        };
        self.timestamp_format = Some(format.map_err(invalid)?);
        Ok(())
    }

    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        let is_kept = self.apply_to(&mut record)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_to(&mut self, record: &mut Record) -> Result<bool> {
        let Some(timestamp) = record.timestamp else {
            return Err(ConnectError::data("cannot build the topic name, because the record has no timestamp"));
        };
        if let Some(format) = &self.timestamp_format {
            // As in Java, the topic is substituted first, so a `${timestamp}` inside the topic name is also replaced.
            let topic = substitute(&self.topic_format, "${topic}", &record.topic)?;
            record.topic = substitute(&topic, "${timestamp}", &format.write(timestamp))?.into();
        }
        Ok(true)
    }
}

fn substitute(template: &str, placeholder: &str, value: &str) -> Result<String> {
    let mut name = String::with_capacity(template.len() + value.len());

    for (index, text) in template.split(placeholder).enumerate() {
        let value = if index == 0 { "" } else { value };
        check_topic_length(name.len() + value.len() + text.len())?;
        name.extend([value, text]);
    }

    Ok(name)
}

#[cfg(test)]
mod tests {
    use connect_api::{ErrorKind, SchemaAndValue};

    use super::*;

    fn routed(settings: &[(&str, &str)], topic: &str, timestamp: Option<i64>) -> Result<String> {
        let mut transformation = TimestampRouter::default();
        let props = settings.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
        transformation.configure(&props)?;
        let record = Record { timestamp, ..Record::new(topic, SchemaAndValue::NULL) };
        Ok(transformation.apply(record)?.expect("TimestampRouter should never drop a record").topic.to_string())
    }

    #[test]
    fn topic_name_includes_record_date() {
        assert_eq!(routed(&[], "t", Some(-1)).unwrap(), "t-19691231");
        assert_eq!(routed(&[(TOPIC_FORMAT, "${timestamp}.${topic}")], "a$1", Some(0)).unwrap(), "19700101.a$1");
        assert_eq!(routed(&[], "t", None).unwrap_err().kind(), ErrorKind::Data);
        assert_eq!(routed(&[(TIMESTAMP_FORMAT, "bogus")], "t", Some(0)).unwrap_err().kind(), ErrorKind::Config);
    }

    #[test]
    fn name_cannot_grow_without_limit() {
        let long_format = "-".repeat(200);

        for topic in ["t".repeat(20_000), "${timestamp}".repeat(100)] {
            let settings = [(TOPIC_FORMAT, "${topic}${topic}"), (TIMESTAMP_FORMAT, long_format.as_str())];

            assert_eq!(routed(&settings, &topic, Some(0)).unwrap_err().kind(), ErrorKind::Data);
        }
    }
}
