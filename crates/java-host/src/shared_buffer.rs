//! Provides shared memory that the worker writes and a sink task's JVM reads. Records are packed into the buffer and a
//! frame carries only their location in it, which saves two copies compared with the socket.
//!
//! The JVM opens the buffer through a path in `/proc`. If that fails, or the buffer is full, records are sent over the
//! socket.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::slice;
use std::sync::Arc;

use bytes::Bytes;
use connect_api::Props;
use memmap2::MmapRaw;
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{FallocateFlags, MemfdFlags, SealFlags, fallocate, fcntl_add_seals, memfd_create};
use rustix::process::{Resource, getrlimit};

/// Buffer size: two batches of 500 records of 16 kB. Only pages that have been written use memory.
const SIZE: usize = 16 << 20;

/// Smaller blocks are allocated on the heap, so that a low-volume sink uses no shared memory.
const BLOCK_MIN: usize = 16 << 10;

/// A cloneable handle to the shared memory. If the OS does not provide shared memory, all blocks are allocated on the
/// heap.
#[derive(Clone, Default)]
pub struct SharedBuffer(Option<Arc<Mapping>>);

struct Mapping {
    name: String,
    file: File,
    map: MmapRaw,
    allocations: Mutex<Allocations>,
}

/// The allocated blocks, as a map from start offset to end offset.
#[derive(Default)]
struct Allocations(BTreeMap<usize, usize>);

impl Allocations {
    /// Allocates first-fit, so that the same bytes are reused while they are still in the CPU cache.
    fn allocate(&mut self, size: usize) -> Option<Range<usize>> {
        let mut gap_start = 0;
        for (&start, &end) in &self.0 {
            if start - gap_start >= size {
                break;
            }
            gap_start = end;
        }
        (size <= SIZE - gap_start).then(|| {
            self.0.insert(gap_start, gap_start + size);
            gap_start..gap_start + size
        })
    }

    /// Returns the end of the last allocated block.
    fn end(&self) -> usize {
        self.0.last_key_value().map_or(0, |(_, end)| *end)
    }
}

/// A range of the buffer that is exclusively owned until this is dropped.
struct Block {
    mapping: Arc<Mapping>,
    range: Range<usize>,
}

impl AsRef<[u8]> for Block {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: the range is within the mapping, whose file is sealed against shrinking. The JVM only reads it.
        unsafe { slice::from_raw_parts(self.mapping.map.as_ptr().add(self.range.start), self.range.len()) }
    }
}

impl AsMut<[u8]> for Block {
    fn as_mut(&mut self) -> &mut [u8] {
        // SAFETY: as above, and no other block overlaps this range.
        unsafe { slice::from_raw_parts_mut(self.mapping.map.as_mut_ptr().add(self.range.start), self.range.len()) }
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        self.mapping.allocations().0.remove(&self.range.start);
    }
}

impl Mapping {
    fn new() -> io::Result<Mapping> {
        // Exceeding the file size limit would make the OS kill the worker.
        if getrlimit(Resource::Fsize).current.is_some_and(|bytes| bytes < SIZE as u64) {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        // Use a random name that the JVM can verify: in another PID namespace, the same path could lead to a different
        // file.
        let name = format!("connect-node-{:032x}", fastrand::u128(..));
        let file = File::from(memfd_create(&name, MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?);
        file.set_len(SIZE as u64)?;
        fcntl_add_seals(&file, SealFlags::SHRINK | SealFlags::GROW | SealFlags::SEAL)?;
        Ok(Mapping { name, map: MmapRaw::map_raw(&file)?, file, allocations: Mutex::default() })
    }

    fn allocations(&self) -> MutexGuard<'_, Allocations> {
        self.allocations.lock()
    }
}

impl SharedBuffer {
    pub fn open() -> SharedBuffer {
        let mapping =
            Mapping::new().inspect_err(|error| tracing::debug!(%error, "cannot create shared memory for Java"));
        SharedBuffer(mapping.ok().map(Arc::new))
    }

    /// Allocates a block of `size` bytes. `fill` must write all of them.
    pub fn block(&self, size: usize, fill: impl FnOnce(&mut [u8])) -> Bytes {
        let allocate = |mapping: &Arc<Mapping>| {
            Some(Block { range: mapping.allocations().allocate(size)?, mapping: mapping.clone() })
        };
        if let Some(mut block) = self.0.as_ref().filter(|_| size >= BLOCK_MIN).and_then(allocate) {
            fill(block.as_mut());
            return Bytes::from_owner(block);
        }
        let mut block = vec![0; size];
        fill(&mut block);
        block.into()
    }

    /// Returns the properties that the JVM needs to open the buffer.
    pub(super) fn host_props(&self) -> Props {
        let Some(mapping) = &self.0 else { return Props::new() };
        let path = format!("/proc/{}/fd/{}", std::process::id(), mapping.file.as_raw_fd());
        Props::from([("window.path".to_owned(), path), ("window.name".to_owned(), mapping.name.clone())])
    }

    /// Returns the offset of `block` in the buffer, or `None` if it is not in the buffer.
    pub(super) fn offset_of(&self, block: &[u8]) -> Option<usize> {
        let start = self.0.as_ref()?.map.as_ptr();
        block.as_ptr().addr().checked_sub(start.addr()).filter(|offset| *offset < SIZE)
    }

    /// Releases the memory after the last allocated block, so that the OS can reuse it.
    pub(super) fn trim(&self) {
        let Some(mapping) = &self.0 else { return };
        // Hold the lock so that no block is allocated in the meantime.
        let allocations = mapping.allocations();
        let (end, flags) = (allocations.end(), FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE);
        // On failure the memory stays allocated and is reused.
        _ = fallocate(&mapping.file, flags, end as u64, (SIZE - end) as u64);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileExt, MetadataExt};

    use super::*;

    fn filled(buffer: &SharedBuffer, size: usize, byte: u8) -> Bytes {
        buffer.block(size, |block| block.fill(byte))
    }

    /// Opens the buffer the way the JVM does.
    fn opened(buffer: &SharedBuffer) -> File {
        File::options().read(true).write(true).open(&buffer.host_props()["window.path"]).unwrap()
    }

    #[test]
    fn blocks_never_overlap_and_are_visible_to_jvm() {
        let (buffer, mut random) = (SharedBuffer::open(), fastrand::Rng::with_seed(23));
        let (file, mut blocks, mut heap_blocks) = (opened(&buffer), Vec::new(), 0);
        for byte in 1..=u8::MAX {
            if blocks.len() == 12 {
                let (block, byte): (Bytes, u8) = blocks.swap_remove(random.usize(..blocks.len()));
                let mut seen = block.to_vec();
                match buffer.offset_of(&block) {
                    Some(offset) => file.read_exact_at(&mut seen, offset as u64).unwrap(),
                    None => heap_blocks += 1,
                }
                assert!(seen == vec![byte; block.len()], "block {byte} was overwritten");
                buffer.trim();
            }
            blocks.push((filled(&buffer, random.usize(BLOCK_MIN..SIZE / 6), byte), byte));
        }
        assert!((1..100).contains(&heap_blocks), "the buffer was full {heap_blocks} times");
    }

    #[test]
    fn small_and_oversized_blocks_use_heap() {
        let buffer = SharedBuffer::open();
        let offsets =
            [BLOCK_MIN - 1, BLOCK_MIN, SIZE, SIZE + 1].map(|size| buffer.offset_of(&filled(&buffer, size, 1)));
        assert_eq!(offsets, [None, Some(0), Some(0), None]);
        assert_eq!(filled(&SharedBuffer::default(), BLOCK_MIN, 1), vec![1; BLOCK_MIN]);
    }

    #[test]
    fn trim_releases_memory_and_file_cannot_shrink() {
        let buffer = SharedBuffer::open();
        let file = opened(&buffer);
        drop(filled(&buffer, 1 << 20, 1));
        assert!(file.metadata().unwrap().blocks() > 0);
        buffer.trim();
        assert_eq!(file.metadata().unwrap().blocks(), 0);
        assert!(file.set_len(0).is_err());
    }
}
