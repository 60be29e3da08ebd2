//! Builds the requirements and updates that commit a snapshot.

use std::collections::HashMap;

use iceberg::spec::{MAIN_BRANCH, Schema, SchemaRef, Snapshot, TableMetadata, TableMetadataBuilder};
use iceberg::{TableRequirement, TableUpdate};

use crate::error::Result;

pub(super) struct Request<'a> {
    metadata: &'a TableMetadata,
    pub requirements: Vec<TableRequirement>,
    pub updates: Vec<TableUpdate>,
}

impl<'a> Request<'a> {
    pub fn new(metadata: &'a TableMetadata) -> Request<'a> {
        let snapshot_id = metadata.current_snapshot_id();
        let requirements = vec![
            TableRequirement::UuidMatch { uuid: metadata.uuid() },
            TableRequirement::RefSnapshotIdMatch { r#ref: MAIN_BRANCH.to_owned(), snapshot_id },
            TableRequirement::CurrentSchemaIdMatch { current_schema_id: metadata.current_schema_id() },
        ];

        Request { metadata, requirements, updates: Vec::new() }
    }

    /// Returns the schema with the ID that the catalog will give it.
    pub fn set_schema(&mut self, schema: &SchemaRef) -> Result<SchemaRef> {
        if schema == self.metadata.current_schema() {
            return Ok(schema.clone());
        }

        let changed = self.builder().add_current_schema(Schema::clone(schema))?.build()?;
        let schema = changed.metadata.current_schema().clone();

        if self.metadata.schema_by_id(schema.schema_id()).is_some() {
            // The library would add the schema again and select the last added one, which need not exist in a catalog.
            self.updates.push(TableUpdate::SetCurrentSchema { schema_id: schema.schema_id() });
        } else {
            let last_assigned_field_id = self.metadata.last_column_id();
            self.requirements.push(TableRequirement::LastAssignedFieldIdMatch { last_assigned_field_id });
            self.updates.extend(changed.changes);
        }

        Ok(schema)
    }

    /// Moves the main branch, and keeps its retention settings.
    pub fn add_snapshot(&mut self, snapshot: Snapshot) -> Result<()> {
        let changed = self.builder().set_branch_snapshot(snapshot, MAIN_BRANCH)?.build()?;
        self.updates.extend(changed.changes);

        Ok(())
    }

    pub fn set_properties(&mut self, updates: HashMap<String, String>) {
        if !updates.is_empty() {
            self.updates.push(TableUpdate::SetProperties { updates });
        }
    }

    fn builder(&self) -> TableMetadataBuilder {
        self.metadata.clone().into_builder(None)
    }
}
