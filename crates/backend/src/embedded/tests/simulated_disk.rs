//! Implements an in-memory disk that simulates power loss, torn writes, I/O errors and running out of space. Each
//! write, resize or sync is recorded as a "step", so that a test can fail a step or replay the steps up to a power
//! loss.

use std::io;
use std::path::Path;
use std::sync::{Arc, mpsc};

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};
use tokio::sync::Notify;

use super::super::disk::Disk;

/// The unit that a disk writes atomically, even during a power loss.
const SECTOR_BYTES: usize = 512;

#[derive(Debug, Clone)]
pub enum Step {
    Write { offset: u64, data: Vec<u8> },
    Resize(u64),
    Sync,
}

#[derive(Debug, Default)]
struct State {
    /// The content returned by reads.
    image: Vec<u8>,
    /// The content of the file before the first step.
    initial_image: Vec<u8>,
    steps: Vec<Step>,
    is_full: bool,
    /// The number of steps that succeed before one fails, and whether the failed step is applied anyway.
    failing: Option<(usize, bool)>,
    /// The number of upcoming reads that fail.
    failing_reads: usize,
    /// If set, the next sync notifies the test and blocks until its `SyncGuard` is dropped.
    hold: Option<(Arc<Notify>, mpsc::Receiver<()>)>,
    free_bytes: u64,
}

/// Blocks the next sync until it is dropped.
pub struct SyncGuard {
    reached: Arc<Notify>,
    _release: mpsc::Sender<()>,
}

impl SyncGuard {
    /// Waits until a sync is blocked.
    pub async fn reached(&self) {
        self.reached.notified().await;
    }
}

/// A simulated disk that holds one file. Clones share the same state.
#[derive(Debug, Clone)]
pub struct SimulatedDisk(Arc<Mutex<State>>);

fn apply(image: &mut Vec<u8>, step: &Step) {
    match step {
        Step::Write { offset, data } => {
            let at = *offset as usize;
            if image.len() < at + data.len() {
                image.resize(at + data.len(), 0);
            }
            image[at..at + data.len()].copy_from_slice(data);
        }
        Step::Resize(length) => image.resize(*length as usize, 0),
        Step::Sync => {}
    }
}

impl SimulatedDisk {
    pub fn new() -> SimulatedDisk {
        SimulatedDisk::from_image(Vec::new())
    }

    fn from_image(image: Vec<u8>) -> SimulatedDisk {
        let state = State { initial_image: image.clone(), image, free_bytes: u64::MAX, ..State::default() };
        SimulatedDisk(Arc::new(Mutex::new(state)))
    }

    /// Returns the number of steps performed so far.
    pub fn steps(&self) -> usize {
        self.0.lock().steps.len()
    }

    /// Makes every write fail, regardless of the reported free space.
    pub fn set_full(&self, is_full: bool) {
        self.0.lock().is_full = is_full;
    }

    /// Makes one step fail after `steps` further steps. If `applied` is set, the failed step still takes effect.
    pub fn fail_after(&self, steps: usize, applied: bool) {
        self.0.lock().failing = Some((steps, applied));
    }

    /// Makes the next `count` reads fail.
    pub fn fail_reads(&self, count: usize) {
        self.0.lock().failing_reads = count;
    }

    /// Blocks the next sync until the returned guard is dropped.
    pub fn hold_next_sync(&self) -> SyncGuard {
        let (release, released) = mpsc::channel();
        let reached = Arc::new(Notify::new());
        self.0.lock().hold = Some((Arc::clone(&reached), released));
        SyncGuard { reached, _release: release }
    }

    fn wait_if_held(&self) {
        let hold = self.0.lock().hold.take();
        if let Some((reached, released)) = hold {
            reached.notify_one();
            // Nothing is ever sent, so this returns when the guard is dropped.
            assert!(released.recv().is_err());
        }
    }

    /// Sets the reported free space.
    pub fn set_free_bytes(&self, free_bytes: u64) {
        self.0.lock().free_bytes = free_bytes;
    }

    /// Returns a copy of the disk as if the process were killed now. Unsynced writes survive.
    pub fn after_kill(&self) -> SimulatedDisk {
        self.power_loss_at(self.steps(), |_| true)
    }

    /// Returns a copy of the disk as if the power were lost now. Unsynced writes are lost.
    pub fn after_power_loss(&self) -> SimulatedDisk {
        self.power_loss_at(self.steps(), |_| false)
    }

    /// Returns a copy of the disk as if the power had been lost after `count` steps. `survives` gets the size of each
    /// unsynced sector and decides whether it was written.
    pub fn power_loss_at(&self, count: usize, mut survives: impl FnMut(usize) -> bool) -> SimulatedDisk {
        let state = self.0.lock();
        let steps = &state.steps[..count];
        let synced = steps.iter().rposition(|step| matches!(step, Step::Sync)).map_or(0, |at| at + 1);
        let mut image = state.initial_image.clone();
        steps[..synced].iter().for_each(|step| apply(&mut image, step));
        for step in &steps[synced..] {
            match step {
                Step::Write { offset, data } => {
                    for (sector, data) in data.chunks(SECTOR_BYTES).enumerate() {
                        if survives(data.len()) {
                            let offset = offset + (sector * SECTOR_BYTES) as u64;
                            apply(&mut image, &Step::Write { offset, data: data.to_vec() });
                        }
                    }
                }
                // Skip unsynced truncations: a real disk does not shrink a file before its old content has been
                // released.
                Step::Resize(length) if (*length as usize) < image.len() => {}
                step => apply(&mut image, step),
            }
        }
        SimulatedDisk::from_image(image)
    }
}

impl Disk for SimulatedDisk {
    fn open(&self) -> io::Result<Box<dyn StorageBackend>> {
        Ok(Box::new(self.clone()))
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(self.0.lock().free_bytes)
    }

    fn file_bytes(&self) -> io::Result<u64> {
        Ok(self.0.lock().image.len() as u64)
    }

    fn path(&self) -> &Path {
        Path::new("/simulated/store.redb")
    }
}

impl SimulatedDisk {
    fn step(&self, step: Step) -> io::Result<()> {
        let mut state = self.0.lock();
        if state.is_full {
            return Err(io::Error::from(io::ErrorKind::StorageFull));
        }
        let failed = state.failing.filter(|(steps_left, _)| *steps_left == 0);
        state.failing = state.failing.and_then(|(steps_left, applied)| Some((steps_left.checked_sub(1)?, applied)));
        if failed.is_none_or(|(_, applied)| applied) {
            apply(&mut state.image, &step);
            state.steps.push(step);
        }
        match failed {
            Some(_) => Err(io::Error::other("injected I/O error")),
            None => Ok(()),
        }
    }
}

impl StorageBackend for SimulatedDisk {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file_bytes()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let mut state = self.0.lock();
        if state.failing_reads > 0 {
            state.failing_reads -= 1;
            return Err(io::Error::other("injected read error").into());
        }
        let from = offset as usize;
        let bytes = state.image.get(from..from + out.len());
        out.copy_from_slice(bytes.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.step(Step::Resize(len))?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.wait_if_held();
        Ok(self.step(Step::Sync)?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.step(Step::Write { offset, data: data.to_vec() })?)
    }
}
