//! Ends a process group when the worker dies. The signal of [`crate::kill_with_worker`] reaches only the direct child.

use std::io;
use std::os::fd::OwnedFd;

use crate::{Observer, Process};

/// On Linux, the kernel kills a process group when this is dropped, or when the worker exits for any reason.
///
/// It is an unused pipe with signal-driven I/O. Closing one end signals the owner of the other, which is the group.
/// Both ends are set up, because the order in which the kernel closes them is unspecified. The kernel refers to the
/// group itself and not to its number, so a reused ID gets no signal.
pub struct Lifeline {
    _ends: [OwnedFd; 2],
}

impl Lifeline {
    pub fn attach<O: Observer>(process: &Process<O>) -> io::Result<Lifeline> {
        let (reader, writer) = io::pipe()?;
        let ends = [OwnedFd::from(reader), OwnedFd::from(writer)];

        for end in &ends {
            kill_group_on_event(end, process.id())?;
        }
        Ok(Lifeline { _ends: ends })
    }
}

#[cfg(target_os = "linux")]
fn kill_group_on_event(end: &OwnedFd, group: u32) -> io::Result<()> {
    use std::os::fd::AsRawFd;

    /// From `asm-generic/fcntl.h`. The `libc` crate does not have it for glibc.
    const F_SETSIG: libc::c_int = 10;

    let owner = -libc::c_int::try_from(group).map_err(io::Error::other)?;

    for (command, argument) in [(libc::F_SETOWN, owner), (F_SETSIG, libc::SIGKILL), (libc::F_SETFL, libc::O_ASYNC)] {
        // SAFETY: the descriptor is open, and each of these commands takes an integer.
        if unsafe { libc::fcntl(end.as_raw_fd(), command, argument) } == -1 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

#[cfg(not(target_os = "linux"))]
fn kill_group_on_event(_end: &OwnedFd, _group: u32) -> io::Result<()> {
    Ok(())
}
