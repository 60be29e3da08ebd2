//! Wraps librdkafka's topic partition list.

use std::ptr::{self, NonNull};
use std::slice;

use connect_api::TopicPartition;
use rdkafka::bindings as rd;
use rdkafka::bindings::rd_kafka_resp_err_t as Code;

use super::codes::Operation;
use super::errors::error_from_code;
use super::ffi::AnyCode;
use super::text::{c_string, copy_c_string};
use crate::{BackendError, Result};

/// A list of partitions with an offset each.
pub(in crate::kafka) struct PartitionList(NonNull<rd::rd_kafka_topic_partition_list_t>);

// SAFETY: the list is plain memory that is not shared.
unsafe impl Send for PartitionList {}

impl PartitionList {
    pub(in crate::kafka) fn new<'a>(
        partitions: impl IntoIterator<Item = (&'a TopicPartition, i64)>,
    ) -> Result<PartitionList> {
        // SAFETY: the call only allocates. The list grows as needed.
        let list = NonNull::new(unsafe { rd::rd_kafka_topic_partition_list_new(0) })
            .ok_or_else(|| BackendError::Retriable("out of memory while allocating a partition list".into()))?;
        let list = PartitionList(list);
        for (partition, offset) in partitions {
            let topic = c_string("the topic name", &partition.topic)?;
            // SAFETY: the list is valid and copies the name. The returned element is valid until the next addition.
            unsafe {
                let element = rd::rd_kafka_topic_partition_list_add(list.ptr(), topic.as_ptr(), partition.partition);
                (*element).offset = offset;
            }
        }
        Ok(list)
    }

    /// Sets the metadata string that a commit stores with each offset. Call this only on a new list.
    pub(super) fn set_metadata<'a>(&self, texts: impl Iterator<Item = &'a str>) {
        // SAFETY: the list is valid and has `cnt` elements. It frees their metadata, which is allocated with
        // librdkafka's allocator.
        unsafe {
            for (index, text) in texts.enumerate().take((*self.ptr()).cnt as usize).filter(|(_, text)| !text.is_empty())
            {
                let element = (*self.ptr()).elems.add(index);
                let copy = rd::rd_kafka_mem_malloc(ptr::null_mut(), text.len());
                if !copy.is_null() {
                    ptr::copy_nonoverlapping(text.as_ptr(), copy.cast(), text.len());
                    ((*element).metadata, (*element).metadata_size) = (copy, text.len());
                }
            }
        }
    }

    pub(super) fn partitions(&self) -> Vec<TopicPartition> {
        self.elements().into_iter().map(|(partition, _)| partition).collect()
    }

    /// Returns each partition with its offset or error code.
    pub(super) fn elements(&self) -> Vec<(TopicPartition, Result<i64, AnyCode>)> {
        // SAFETY: the list is valid.
        unsafe { elements(self.ptr()) }
    }

    pub(super) fn ptr(&self) -> *mut rd::rd_kafka_topic_partition_list_t {
        self.0.as_ptr()
    }

    /// Fails with the first per-partition error that a call stored in the list.
    pub(super) fn check_elements(&self, what: &str) -> Result<()> {
        self.elements().into_iter().try_for_each(|(partition, offset)| {
            offset
                .map(|_| ())
                .map_err(|code| error_from_code(code, Operation::Consume, &format!("{what} partition {partition}"), ""))
        })
    }
}

impl Drop for PartitionList {
    fn drop(&mut self) {
        // SAFETY: we own the list.
        unsafe { rd::rd_kafka_topic_partition_list_destroy(self.ptr()) }
    }
}

/// Copies each element's partition and its offset or error code.
///
/// # Safety
/// `list` must be null or a valid list.
pub(super) unsafe fn elements(
    list: *const rd::rd_kafka_topic_partition_list_t,
) -> Vec<(TopicPartition, Result<i64, AnyCode>)> {
    if list.is_null() {
        return Vec::new();
    }
    // SAFETY: the list is valid and has `cnt` elements.
    unsafe {
        (0..(*list).cnt as usize)
            .map(|index| {
                let element = &*(*list).elems.add(index);
                let partition = TopicPartition::new(copy_c_string(element.topic), element.partition);
                let code = AnyCode::read(&raw const element.err);
                let offset = if code == Code::RD_KAFKA_RESP_ERR_NO_ERROR { Ok(element.offset) } else { Err(code) };
                (partition, offset)
            })
            .collect()
    }
}

/// Copies the commit metadata of each element.
///
/// # Safety
/// `list` must be null or a valid list.
pub(super) unsafe fn metadata(list: *const rd::rd_kafka_topic_partition_list_t) -> Vec<String> {
    if list.is_null() {
        return Vec::new();
    }
    let text = |element: &rd::rd_kafka_topic_partition_t| {
        if element.metadata.is_null() {
            return String::new();
        }
        // SAFETY: the element is valid, and `metadata_size` is the length of its metadata.
        let bytes = unsafe { slice::from_raw_parts(element.metadata.cast::<u8>(), element.metadata_size) };
        String::from_utf8_lossy(bytes).into_owned()
    };
    // SAFETY: the list is valid and has `cnt` elements.
    unsafe { (0..(*list).cnt as usize).map(|index| text(&*(*list).elems.add(index))).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn element_keeps_code_unknown_to_librdkafka() {
        let partition = TopicPartition::new("t", 0);
        let list = PartitionList::new([(&partition, 7)]).unwrap();
        assert_eq!(list.elements(), [(partition.clone(), Ok(7))]);
        // SAFETY: the list is valid and has one element, whose code is a plain integer in C.
        unsafe { (&raw mut (*(*list.ptr()).elems).err).cast::<i32>().write(106) };
        assert_eq!(list.elements(), [(partition, Err(AnyCode::from(106)))]);
        let paused = list.check_elements("pausing");
        assert!(matches!(paused, Err(BackendError::Retriable(_))), "{paused:?}");
    }
}
