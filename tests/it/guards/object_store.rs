//! Mutation tests for the object store sink.

use super::Guard;

pub(super) const GUARDS: &[Guard] = &[
    Guard {
        name: "a former owner of a partition cannot publish a file",
        file: "plugins/object-store/src/sink/commit_log.rs",
        guard: "if is_fenced {",
        removed: "if is_fenced && false {",
        test: "object_store::sink::tests::simulation::competing_owners_write_each_record_once",
    },
    Guard {
        name: "a field with the name of a directory is not an error that can be tolerated",
        file: "plugins/object-store/src/sink/open_files.rs",
        guard: "ConnectError::config(reason)",
        removed: "ConnectError::data(reason)",
        test: "object_store::sink::tests::field_named_like_a_directory_fails_the_task_and_drops_nothing",
    },
    Guard {
        name: "a record that is already in a file is not written again",
        file: "plugins/object-store/src/sink/open_files.rs",
        guard: "if writer.is_duplicate(record)? {",
        removed: "if writer.is_duplicate(record)? && false {",
        test: "object_store::sink::tests::simulation::competing_owners_write_each_record_once",
    },
];
