//! Keeps track of the embedded stores that this process has open, so that all callers that open the same directory
//! share one store.

use std::collections::HashMap;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Weak};
use std::thread::JoinHandle;

use parking_lot::{Condvar, Mutex};

use super::cleanup::LogCleaner;
use super::directory::{LockedDirectory, create_and_canonicalize};
use super::disk::{Disk, FileDisk};
use super::engine::Engine;
use super::store::Store;
use crate::{BackendError, Result};

/// The stores that this process has open or is closing, by directory.
static OPEN_STORES: LazyLock<Mutex<HashMap<PathBuf, Weak<OpenStore>>>> = LazyLock::new(Mutex::default);
/// Notified when a store has been closed.
static STORE_CLOSED: Condvar = Condvar::new();

/// Returns the store in `directory`, opening it if it is not open yet.
pub(super) fn open_store(directory: &Path) -> Result<Arc<OpenStore>> {
    let path = create_and_canonicalize(directory)?;
    let mut open_stores = OPEN_STORES.lock();
    while let Some(weak_store) = open_stores.get(&path) {
        match weak_store.upgrade() {
            Some(store) => return Ok(store),
            // The store is being closed. Wait until that has finished.
            None => STORE_CLOSED.wait(&mut open_stores),
        }
    }
    let directory = LockedDirectory::lock(path.clone())?;
    let disk = Box::new(FileDisk::new(directory.store_file_path()));
    let store = Arc::new(OpenStore::start(disk, Some((path.clone(), directory)))?);
    open_stores.insert(path, Arc::downgrade(&store));
    Ok(store)
}

/// An open store with its writer and cleanup threads. Every handle holds a reference, and dropping the last one closes
/// the store.
pub(super) struct OpenStore {
    pub(super) engine: Arc<Engine>,
    pub(super) cleaner: Arc<LogCleaner>,
    threads: Vec<JoinHandle<()>>,
    /// The store's directory, which stays locked until the threads have exited.
    directory: Option<(PathBuf, LockedDirectory)>,
}

impl OpenStore {
    pub(super) fn start(disk: Box<dyn Disk>, directory: Option<(PathBuf, LockedDirectory)>) -> Result<OpenStore> {
        let (store, meta) = Store::open(disk)?;
        let engine = Arc::new(Engine::new(store, meta));
        let cleaner = Arc::new(LogCleaner::default());
        // Set `directory` only once both threads run. Otherwise a failed spawn would deadlock: `drop` takes the
        // `OPEN_STORES` lock to release the directory, and the caller already holds that lock.
        let mut opened = OpenStore { engine, cleaner, threads: Vec::new(), directory: None };
        let engine = Arc::clone(&opened.engine);
        opened.spawn("embedded-writer", move || engine.run())?;
        let (engine, cleaner) = (Arc::clone(&opened.engine), Arc::clone(&opened.cleaner));
        opened.spawn("embedded-upkeep", move || cleaner.run_until_stopped(&engine))?;
        opened.directory = directory;
        Ok(opened)
    }

    fn spawn(&mut self, name: &str, run: impl FnOnce() + Send + 'static) -> Result<()> {
        let thread = std::thread::Builder::new().name(name.into()).spawn(run);
        let spawn_error = |error| BackendError::Retriable(format!("cannot start thread {name}: {error}"));
        self.threads.push(thread.map_err(spawn_error)?);
        Ok(())
    }
}

impl Deref for OpenStore {
    type Target = Engine;

    fn deref(&self) -> &Engine {
        &self.engine
    }
}

impl Drop for OpenStore {
    fn drop(&mut self) {
        self.cleaner.stop();
        self.engine.stop();
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a thread of store {} panicked", self.engine.store.path().display());
            }
        }
        self.engine.store.close();
        if let Some((path, directory)) = self.directory.take() {
            let mut open_stores = OPEN_STORES.lock();
            drop(directory);
            // Remove only a dead entry: this store may never have been registered, or a newer store may have replaced
            // it.
            if open_stores.get(&path).is_some_and(|weak_store| weak_store.strong_count() == 0) {
                open_stores.remove(&path);
            }
            drop(open_stores);
            STORE_CLOSED.notify_all();
        }
    }
}
