//! Removes headers by name (Java: `DropHeaders`).

use connect_api::{ConfigDef, ConfigKey, Importance, Plugin, Props, Record, Result, Transformation, Type, Validator};

use crate::insert_header::non_null;
use crate::support::dedup_list_settings;

/// The plugin descriptor.
pub const PLUGINS: &[Plugin] =
    &[Plugin::transformation("org.apache.kafka.connect.transforms.DropHeaders", || Box::<DropHeaders>::default())];

const HEADERS: &str = "headers";

fn definition() -> ConfigDef {
    let headers = ConfigKey::new(HEADERS, Type::List, Importance::High, "The names of the headers to remove.");
    ConfigDef::new().define(headers.validator(non_null().and(Validator::non_empty_list())))
}

#[derive(Default)]
struct DropHeaders {
    names: Vec<String>,
}

impl Transformation for DropHeaders {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        self.names = definition().parse(&dedup_list_settings(props, &[HEADERS]))?.list(HEADERS).to_vec();
        Ok(())
    }

    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        let is_kept = self.apply_to(&mut record)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_to(&mut self, record: &mut Record) -> Result<bool> {
        record.headers.retain(|header| !self.names.iter().any(|name| **name == *header.key));
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use connect_api::{Header, SchemaAndValue};

    use super::*;

    #[test]
    fn removes_all_headers_with_matching_names() {
        let mut transformation = DropHeaders::default();
        transformation.configure(&[(HEADERS.to_owned(), "a, c".to_owned())].into()).unwrap();
        let mut record = Record::new("t", SchemaAndValue::NULL);
        record.headers = ["a", "b", "a", "A"].map(|key| Header { key: key.into(), value: SchemaAndValue::NULL }).into();
        let remaining = transformation.apply(record).unwrap().unwrap().headers;
        assert_eq!(remaining.iter().map(|header| &*header.key).collect::<Vec<_>>(), ["b", "A"]);
        assert!(transformation.configure(&Props::new()).is_err());
    }
}
