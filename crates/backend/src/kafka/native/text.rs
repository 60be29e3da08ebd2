//! Converts strings and timeouts to and from their C representations.

use std::ffi::{CStr, CString, c_char, c_int};
use std::time::Duration;

use crate::{BackendError, Result};

/// Size of the buffer for librdkafka error messages.
pub(super) const ERROR_TEXT_BYTES: usize = 512;

pub(super) fn c_string(what: &str, text: &str) -> Result<CString> {
    CString::new(text).map_err(|_| BackendError::Rejected(format!("{what} contains a zero byte")))
}

/// Copies a C string. Returns an empty string for a null pointer.
///
/// # Safety
/// `text` must be null or point to a NUL-terminated string.
pub(super) unsafe fn copy_c_string(text: *const c_char) -> String {
    if text.is_null() {
        return String::new();
    }
    // SAFETY: guaranteed by the caller.
    unsafe { CStr::from_ptr(text) }.to_string_lossy().into_owned()
}

/// Returns the message that C wrote to an error buffer.
pub(super) fn buffer_to_string(buffer: &[c_char; ERROR_TEXT_BYTES]) -> String {
    let bytes: Vec<u8> = buffer.iter().take_while(|c| **c != 0).map(|c| *c as u8).collect();
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Converts a timeout to milliseconds. A non-zero timeout becomes at least 1, because 0 means no wait. A very long one
/// saturates, because wrapping could yield -1, which means forever.
pub(super) fn milliseconds(wait: Duration) -> c_int {
    let ms = c_int::try_from(wait.as_millis()).unwrap_or(c_int::MAX);
    if wait.is_zero() { 0 } else { ms.max(1) }
}
