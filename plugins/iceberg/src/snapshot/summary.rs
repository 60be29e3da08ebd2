//! Computes the operation and the counters of a snapshot.

use iceberg::spec::{DataContentType, DataFile, Operation, SnapshotSummaryCollector, Summary, TableMetadata};

use super::manifests::Difference;

pub(crate) const TOTAL_DATA_FILES: &str = "total-data-files";
pub(crate) const TOTAL_DELETE_FILES: &str = "total-delete-files";

pub(super) fn summarize(metadata: &TableMetadata, difference: &Difference<'_>) -> Summary {
    let (schema, spec) = (metadata.current_schema(), metadata.default_partition_spec());
    let mut collector = SnapshotSummaryCollector::default();
    for file in &difference.added {
        collector.add_file(file, schema.clone(), spec.clone());
    }
    for file in difference.removed.values() {
        collector.remove_file(file, schema.clone(), spec.clone());
    }

    let is_data = |file: &&DataFile| file.content_type() == DataContentType::Data;
    let (data, deletes): (Vec<_>, Vec<_>) = difference.all.iter().copied().partition(is_data);
    let totals = [
        (TOTAL_DATA_FILES, data.len() as u64),
        (TOTAL_DELETE_FILES, deletes.len() as u64),
        ("total-records", data.iter().map(|file| file.record_count()).sum()),
        ("total-position-deletes", deletes.iter().map(|file| file.record_count()).sum()),
        ("total-equality-deletes", 0),
        ("total-files-size", difference.all.iter().map(|file| file.file_size_in_bytes()).sum()),
    ];

    let mut additional_properties = collector.build();
    additional_properties.extend(totals.map(|(name, total)| (name.to_owned(), total.to_string())));

    let operation = if difference.removed.is_empty() && difference.added.iter().all(is_data) {
        Operation::Append
    } else if difference.added.iter().any(is_data) {
        Operation::Overwrite
    } else {
        Operation::Delete
    };

    Summary { operation, additional_properties }
}
