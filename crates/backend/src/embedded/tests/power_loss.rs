//! Tests that acknowledged data survives a power loss at any disk operation (a "step"). Each test history is a random
//! sequence of commit groups. A commit group is a set of rows (record batches) that one database transaction stores.

use std::sync::Arc;

use connect_test_size::seeds;

use super::super::disk::Disk;
use super::super::planner::{NewRow, Planner};
use super::super::store::Store;
use super::super::wire::RowBuilder;
use super::SimulatedDisk;

/// Number of commit groups per history.
const GROUPS: usize = 25;
/// Number of simulated power losses per history.
const POWER_LOSSES: usize = 60;
/// Number of histories in a normal run.
const DEFAULT_HISTORIES: u64 = 1;
/// Number of histories in a full run.
const HISTORIES: u64 = 4;

/// The records of each partition, as offset and value. The value is the number of the record's commit group.
type Content = Vec<Vec<(i64, usize)>>;

fn content(disk: &SimulatedDisk) -> Content {
    let (store, meta) = Store::open(Box::new(disk.clone())).unwrap();
    let Some(topic) = meta.topics.get("topic") else { return vec![Vec::new(); 2] };
    let read = |partition: usize| {
        let mut found = Vec::new();
        for row in store.rows(topic.id, partition as i32, 0, i64::MAX, usize::MAX).unwrap() {
            let mut records = row.record_decoder();
            while let Some(record) = records.next().unwrap() {
                let group = String::from_utf8(record.value.unwrap()[..8].to_vec()).unwrap();
                found.push((record.offset, group.trim().parse().unwrap()));
            }
        }
        assert_eq!(topic.partitions[partition].end, found.last().map_or(0, |(offset, _)| offset + 1));
        found
    };
    (0..2).map(read).collect()
}

/// Builds a row with a few records, some of them large.
fn row(random: &mut fastrand::Rng, partition: i32, group: usize) -> NewRow {
    let mut records = RowBuilder::default();
    for _ in 0..random.usize(1..20) {
        let size = if random.bool() { random.usize(8..200) } else { random.usize(8..20_000) };
        let value = format!("{group:<size$}");
        records.push(records.count(), 0, None, Some(value.as_bytes()), &[]);
    }
    NewRow { topic: Arc::from("topic"), partition, keyless: true, records }
}

#[test]
#[ignore = "slow: runs in .ci/full"]
fn acknowledged_records_survive_power_loss_at_any_step() {
    for seed in seeds(0..HISTORIES, DEFAULT_HISTORIES) {
        let mut random = fastrand::Rng::with_seed(seed);
        let disk = SimulatedDisk::new();
        let (store, meta) = Store::open(Box::new(disk.clone())).unwrap();
        let mut planner = Planner::new(meta);
        let (reply, _response) = tokio::sync::oneshot::channel();
        let (name, config) = ("topic".to_owned(), std::collections::BTreeMap::new());
        let disk_space = Ok(());
        drop(
            planner
                .plan(super::super::planner::Command::CreateTopic { name, partitions: 2, config, reply }, disk_space),
        );
        // Pairs of a disk step count and the number of records acknowledged per partition by then.
        let mut acknowledged = vec![(0, [0, 0])];
        let mut sent: Content = vec![Vec::new(); 2];
        for group in 0..GROUPS {
            for partition in 0..2 {
                let row = row(&mut random, partition, group);
                let count = i64::from(row.records.count());
                let base = planner.append(row).unwrap();
                sent[partition as usize].extend((base..base + count).map(|offset| (offset, group)));
            }
            let effects = std::mem::take(&mut planner.effects);
            store.commit(&effects, &planner.meta).unwrap();
            acknowledged.push((disk.steps(), [sent[0].len(), sent[1].len()]));
        }
        for _ in 0..POWER_LOSSES {
            let (first_commit_step, _) = acknowledged[1];
            let loss_step = random.usize(first_commit_step..=disk.steps());
            let survival_chance = random.f64();
            let disk_after_loss = disk.power_loss_at(loss_step, |_| random.f64() < survival_chance);
            let (_, acknowledged_counts) = acknowledged.iter().rev().find(|(steps, _)| *steps <= loss_step).unwrap();
            let found = content(&disk_after_loss);
            for partition in 0..2 {
                let found = &found[partition];
                assert!(
                    found.len() >= acknowledged_counts[partition],
                    "seed {seed}, power loss at step {loss_step}: acknowledged records were lost"
                );
                assert_eq!(found[..], sent[partition][..found.len()], "seed {seed}, power loss at step {loss_step}");
            }
        }
    }
}

#[test]
fn corrupt_file_error_includes_path() {
    let disk = SimulatedDisk::new();
    drop(Store::open(Box::new(disk.clone())).unwrap());
    disk_write(&disk, 0, &[0xAA; 4096]);
    let error = Store::open(Box::new(disk.clone())).unwrap_err().to_string();
    assert!(error.contains("/simulated/store.redb"), "{error}");
}

fn disk_write(disk: &SimulatedDisk, offset: u64, data: &[u8]) {
    disk.open().unwrap().write(offset, data).unwrap();
}
