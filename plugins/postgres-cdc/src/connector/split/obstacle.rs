//! Names the reasons why a table is not split, and tells the user about the tables that this puts at risk.

use connect_api::{Condition, HealthReporter};
use connect_capture::first_names;

use crate::connector::definition::{LSN_FLUSH_MODE, PUBLICATION_NAME, PUBLISH_VIA_PARTITION_ROOT};

/// Why a partitioned table is in the main publication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Obstacle {
    ForeignPublication,
    PartitionNames,
    ManualFlush,
    Restriction,
    Ownership,
    SignalTable,
    OtherReaders,
    Privileges,
    OpenTransactions,
    Lock,
}

const ALL: [Obstacle; 10] = [
    Obstacle::ForeignPublication,
    Obstacle::PartitionNames,
    Obstacle::ManualFlush,
    Obstacle::Restriction,
    Obstacle::Ownership,
    Obstacle::SignalTable,
    Obstacle::OtherReaders,
    Obstacle::Privileges,
    Obstacle::OpenTransactions,
    Obstacle::Lock,
];

impl Obstacle {
    fn cause_and_remedy(self) -> (&'static str, &'static str) {
        match self {
            Obstacle::ForeignPublication => (
                "the connector does not manage the publication",
                "create the copy without settings for its publication or skipped operations",
            ),
            Obstacle::PartitionNames => (
                "the publication sends changes under the names of partitions",
                "create the copy with publish.via.partition.root=true",
            ),
            Obstacle::ManualFlush => ("the connector does not advance its slot", "set lsn.flush.mode=connector"),
            Obstacle::Restriction => (
                "the publication has a row filter or a column list for the table",
                "remove that from the publication. A column list does not work with FULL, so use column.exclude.list",
            ),
            Obstacle::Ownership => (
                "the connector's user does not own the table and all of its partitions",
                "grant the roles of their owners to that user",
            ),
            Obstacle::SignalTable => ("no signal may wait for its partition", "use a signal table without partitions"),
            Obstacle::OtherReaders => (
                "other slots may read the publication",
                "run `CREATE PUBLICATION SLOT_NAME` for each slot that does not read it. The connector then \
                 publishes the partitions one by one",
            ),
            Obstacle::Privileges => (
                "the connector cannot create or alter its publications",
                "give its user CREATE on the database, and make it the owner of the publications",
            ),
            Obstacle::OpenTransactions => {
                ("the connector has yet to read the transactions that are open", "end the oldest transactions")
            }
            Obstacle::Lock => (
                "the connector cannot lock the table to change that",
                "let its vacuums, migrations and long transactions end. The connector keeps trying",
            ),
        }
    }

    fn setting(self) -> Option<&'static str> {
        match self {
            Obstacle::ForeignPublication => Some(PUBLICATION_NAME),
            Obstacle::PartitionNames => Some(PUBLISH_VIA_PARTITION_ROOT),
            Obstacle::ManualFlush => Some(LSN_FLUSH_MODE),
            _ => None,
        }
    }
}

/// Sets one note for each obstacle that has tables. It is not a warning, because the copy is right, and the application
/// may never create an unsafe partition. `readers` names the slots for [`Obstacle::OtherReaders`].
pub(super) fn report(health: &HealthReporter, tables: &[(String, Obstacle)], readers: &[String]) {
    for obstacle in ALL {
        let key = format!("whole partitioned tables: {obstacle:?}");
        let names = first_names(tables.iter().filter(|table| table.1 == obstacle).map(|table| table.0.clone()));

        if names.is_empty() {
            health.clear(&key);
            continue;
        }

        let (cause, remedy) = obstacle.cause_and_remedy();
        let cause = match obstacle {
            Obstacle::OtherReaders => format!("{cause}: {}", first_names(readers.iter().cloned())),
            _ => cause.to_owned(),
        };

        let mut note = Condition::info(format!(
            "new partitions of {names} are published at once, because {cause}. The server may reject their updates and \
             deletes. Give each REPLICA IDENTITY FULL in the transaction that creates it, or {remedy}"
        ));
        note.setting = obstacle.setting().map(str::to_owned);
        health.set(&key, note);
    }
}
