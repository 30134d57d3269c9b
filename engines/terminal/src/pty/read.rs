//! Reads a program's output and feeds it to the emulator.

use std::{cell::RefCell, os::fd::OwnedFd};

use rustix::io::Errno;

use super::{BUFFER_SIZE, HolderSlot, ReadStatus};
use crate::{TerminalError, Vt};

thread_local! {
    /// One read buffer for all terminals of a thread: a pane must cost nothing while it is idle.
    static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

enum PtyRead {
    Bytes(usize),
    End(ReadStatus),
}

fn read(master: &OwnedFd, buffer: &mut [u8]) -> Result<PtyRead, TerminalError> {
    loop {
        return match rustix::io::read(master, &mut *buffer) {
            // The kernel returns EIO once every process has closed the slave side.
            Ok(0) | Err(Errno::IO) => Ok(PtyRead::End(ReadStatus::Eof)),
            Ok(n) => Ok(PtyRead::Bytes(n)),
            Err(Errno::INTR) => continue,
            Err(Errno::AGAIN) => Ok(PtyRead::End(ReadStatus::Drained)),
            Err(e) => Err(TerminalError::Io {
                doing: "reading",
                source: e.into(),
            }),
        };
    }
}

/// Reads into the thread's buffer and parses from there.
pub(super) fn read_plain(
    master: &OwnedFd,
    vt: &mut Vt,
    on_read: &mut dyn FnMut(&[u8]),
    budget: usize,
) -> Result<(usize, ReadStatus), TerminalError> {
    let mut bytes = 0;
    BUFFER.with_borrow_mut(|buffer| {
        buffer.resize(BUFFER_SIZE, 0);
        while bytes < budget {
            // The kernel returns 4 KB at a time, and the emulator is faster with larger chunks.
            let want = BUFFER_SIZE.min(budget - bytes);
            let mut got = 0;
            let mut end = None;
            while got < want && end.is_none() {
                match read(master, &mut buffer[got..want]) {
                    Ok(PtyRead::Bytes(n)) => got += n,
                    Ok(PtyRead::End(more)) => end = Some(Ok((bytes + got, more))),
                    Err(e) => end = Some(Err(e)),
                }
            }
            bytes += got;
            vt.feed(&buffer[..got]);
            on_read(&buffer[..got]);
            if let Some(end) = end {
                return end;
            }
        }
        Ok((bytes, ReadStatus::Pending))
    })
}

/// Reads into the store and parses from there.
pub(super) fn read_held(
    master: &OwnedFd,
    vt: &mut Vt,
    on_read: &mut dyn FnMut(&[u8]),
    held: &mut HolderSlot,
    budget: usize,
) -> Result<(usize, ReadStatus), TerminalError> {
    let mut bytes = 0;
    while bytes < budget {
        let want = BUFFER_SIZE.min(budget - bytes);
        let mut got = 0;
        let mut end = None;
        while got < want && end.is_none() {
            let Some(room) = held.store.room(want - got) else { break };
            let piece = room.len();
            match read(master, room) {
                Ok(PtyRead::Bytes(n)) => {
                    held.store.advance(n);
                    got += n;
                    // The ring wraps here, so the next bytes are not contiguous.
                    if n == piece && held.store.at_seam() {
                        break;
                    }
                }
                Ok(PtyRead::End(more)) => end = Some(Ok((bytes + got, more))),
                Err(e) => end = Some(Err(e)),
            }
        }
        bytes += got;
        vt.feed(held.store.last(got));
        on_read(held.store.last(got));
        if let Some(end) = end {
            return end;
        }
        if held.store.is_full() {
            return Ok((bytes, ReadStatus::Pending));
        }
    }
    Ok((bytes, ReadStatus::Pending))
}
