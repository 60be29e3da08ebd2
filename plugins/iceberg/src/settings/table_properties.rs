//! Parses the user's properties for new tables. An invalid one must not reach a table, where only another engine could
//! correct it.

use std::collections::HashMap;

use connect_api::Props;
use iceberg::spec::{FormatVersion, PartitionSpec, Schema, SortOrder, TableMetadataBuilder};

use super::{Parsed, TABLE_PROPERTY_PREFIX, invalid};
use crate::columns::FINITE_TIMES_PROPERTY;
use crate::error::Result;
use crate::files::writer_properties;
use crate::upkeep::HISTORY_BYTES_PROPERTY;

/// The beginnings of the properties that belong to the sink, or that it would not follow.
const RESERVED: [&str; 5] = ["connect.", "encryption.", "location", "write.data.path", "write.metadata.path"];

const PROPERTIES_MAX: usize = 200;

pub(super) fn parse(props: &Props) -> Parsed<HashMap<String, String>> {
    let mut properties = HashMap::new();

    for (setting, value) in props {
        let Some(name) = setting.strip_prefix(TABLE_PROPERTY_PREFIX) else { continue };

        match (name, &*value.trim().to_ascii_lowercase()) {
            ("format-version", "2") | ("write.format.default", "parquet") => continue,
            ("format-version" | "write.format.default", _) => {
                return Err(invalid(setting, "the sink writes only Parquet files, in tables of format 2; remove it"));
            }
            (FINITE_TIMES_PROPERTY, "true" | "false") => {}
            (FINITE_TIMES_PROPERTY, _) => return Err(invalid(setting, "must be true or false")),
            (HISTORY_BYTES_PROPERTY, bytes) if bytes.parse::<usize>().is_ok() => {}
            (HISTORY_BYTES_PROPERTY, _) => return Err(invalid(setting, "must be a number of bytes")),
            _ if name.is_empty() || RESERVED.iter().any(|reserved| name.starts_with(reserved)) => {
                return Err(invalid(setting, "this table property is not supported; remove it"));
            }
            _ if properties.len() == PROPERTIES_MAX => {
                return Err(invalid(setting, format!("at most {PROPERTIES_MAX} table properties can be set")));
            }
            _ => {}
        }

        properties.insert(name.to_owned(), value.trim().to_owned());
        try_on_empty_table(properties.clone()).map_err(|error| invalid(setting, error.message))?;
    }
    Ok(properties)
}

/// The library parses each property only when it is read.
fn try_on_empty_table(properties: HashMap<String, String>) -> Result<()> {
    let schema = Schema::builder().build()?;
    let spec = PartitionSpec::unpartition_spec();
    let order = SortOrder::unsorted_order();

    let builder = TableMetadataBuilder::new(schema, spec, order, "/table".to_owned(), FormatVersion::V2, properties)?;
    let metadata = builder.build()?.metadata;
    writer_properties(&metadata)?;

    let parsed = metadata.table_properties();
    parsed.write_target_file_size_bytes()?;
    parsed.default_name_mapping()?;
    parsed.min_snapshots_to_keep()?;
    parsed.max_snapshot_age_ms()?;
    Ok(())
}
