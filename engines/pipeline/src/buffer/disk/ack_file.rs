//! The file that stores the acknowledged position.
//!
//! Each acknowledgement is written to one of two alternating slots with a sequence number and a checksum, so a torn
//! write leaves the previous one intact. The file is preallocated, so it can be written on a full disk.

use std::{fs::File, io, os::unix::fs::FileExt, path::Path};

use parking_lot::Mutex;

use super::record::MAGIC;

/// The file name in the buffer's directory.
const NAME: &str = "acked";
/// The version of the file that is written, and the only one that is read.
const VERSION: u32 = 2;
/// The size of a slot in bytes.
const LEN: usize = 48;
/// The distance between the slots, which puts them in different disk blocks.
const STRIDE: u64 = 4096;

/// A position between two records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct Position {
    pub(super) segment: u64,
    /// The byte offset in the segment.
    pub(super) at: u64,
    /// The sequence number of the next event.
    pub(super) seq: u64,
}

#[derive(Debug)]
struct State {
    /// The number of the newest slot.
    number: u64,
    saved: Position,
    synced: bool,
}

#[derive(Debug)]
pub(super) struct AckFile {
    file: File,
    state: Mutex<State>,
}

fn read(file: &File, slot: u64) -> Option<(u64, Position)> {
    let mut b = [0; LEN];
    file.read_exact_at(&mut b, slot * STRIDE).ok()?;
    let u32_at = |i: usize| -> Option<u32> { Some(u32::from_le_bytes(b.get(i..i + 4)?.try_into().ok()?)) };
    let u64_at = |i: usize| -> Option<u64> { Some(u64::from_le_bytes(b.get(i..i + 8)?.try_into().ok()?)) };
    let whole = b.get(0..8)? == MAGIC && u32_at(8)? == VERSION && u32_at(44)? == crc32c::crc32c(b.get(0..44)?);
    let place = Position {
        segment: u64_at(20)?,
        at: u64_at(28)?,
        seq: u64_at(36)?,
    };
    whole.then_some((u64_at(12)?, place))
}

impl AckFile {
    /// Opens or creates the file in a directory, and returns the stored position, if any.
    pub(super) fn open(dir: &Path) -> io::Result<(AckFile, Option<Position>)> {
        let file = qd_os::private::options()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .open(dir.join(NAME))?;
        let newest = [0, 1].into_iter().filter_map(|slot| read(&file, slot)).max();
        if newest.is_none() {
            file.write_all_at(&[0; STRIDE as usize + LEN], 0)?;
        }
        let (number, place) = newest.unwrap_or_default();
        let state = State {
            number,
            saved: place,
            synced: true,
        };
        let file = AckFile {
            file,
            state: Mutex::new(state),
        };
        Ok((file, newest.map(|(_, place)| place)))
    }

    fn write(&self, state: &mut State, place: Position) -> io::Result<()> {
        let number = state.number + 1;
        let mut b = Vec::with_capacity(LEN);
        b.extend(MAGIC);
        b.extend(VERSION.to_le_bytes());
        b.extend(number.to_le_bytes());
        b.extend(place.segment.to_le_bytes());
        b.extend(place.at.to_le_bytes());
        b.extend(place.seq.to_le_bytes());
        b.extend(crc32c::crc32c(&b).to_le_bytes());
        self.file.write_all_at(&b, (number % 2) * STRIDE)?;
        *state = State {
            number,
            saved: place,
            synced: false,
        };
        Ok(())
    }

    /// Saves a position if it is after the last one saved. It then survives a process crash.
    pub(super) fn save(&self, place: Position) -> io::Result<()> {
        let mut state = self.state.lock();
        if place <= state.saved {
            return Ok(());
        }
        self.write(&mut state, place)
    }

    /// Saves a position, even if it is before the last one saved.
    pub(super) fn reset(&self, place: Position) -> io::Result<()> {
        let mut state = self.state.lock();
        if place == state.saved {
            return Ok(());
        }
        self.write(&mut state, place)
    }

    /// Syncs the file to disk. Blocks.
    pub(super) fn sync(&self) -> io::Result<()> {
        let number = {
            let state = self.state.lock();
            if state.synced {
                return Ok(());
            }
            state.number
        };
        // Without the lock: acknowledgements do not wait for a slow disk.
        self.file.sync_data()?;
        let mut state = self.state.lock();
        state.synced |= state.number == number;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(segment: u64, at: u64) -> Position {
        Position { segment, at, seq: at }
    }

    #[test]
    fn the_newest_whole_slot_counts() {
        let dir = tempfile::tempdir().unwrap();
        let (file, none) = AckFile::open(dir.path()).unwrap();
        assert_eq!(none, None);
        for at in 1..=5 {
            file.save(place(0, at)).unwrap();
        }
        file.save(place(0, 2)).unwrap();
        let len = file.file.metadata().unwrap().len();
        assert_eq!(AckFile::open(dir.path()).unwrap().1, Some(place(0, 5)));
        // Simulate a torn write of the newest slot.
        file.file.write_all_at(&[0xff; 9], STRIDE + 20).unwrap();
        assert_eq!(AckFile::open(dir.path()).unwrap().1, Some(place(0, 4)));
        file.sync().unwrap();
        assert_eq!(file.file.metadata().unwrap().len(), len, "it never grows");
    }
}
