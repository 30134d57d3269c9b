//! The memory file and dirty page tracking.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::fs::FileExt;

use kvm_ioctls::VmFd;
use qd_vm_devices::{Backing, Memory, PAGE, allocate_on};
use rustix::fs::SeekFrom;
use vm_memory::{Bytes, GuestMemoryBackend, GuestMemoryRegion, GuestRegionMmap, MemoryRegionAddress};

use super::file::PendingFile;
use crate::VmError;
use crate::error::kvm;

const CHUNK_SIZE: usize = 256 << 10;
const SIZE: usize = 4096;

/// One bitmap per region of the pages written since the last snapshot.
#[derive(Debug, Default)]
pub(crate) struct DirtyPages {
    pub(super) regions: Vec<Vec<u64>>,
    /// Pages found dirty, summed over all calls of [`DirtyPages::gather`].
    pub(crate) total: u64,
}

impl DirtyPages {
    /// Adds the pages that vCPUs and devices have written since the last call.
    pub(crate) fn gather(&mut self, vm: &VmFd, memory: &Memory) -> Result<(), VmError> {
        self.regions.resize(memory.num_regions(), Vec::new());
        for (i, (region, bits)) in memory.iter().zip(&mut self.regions).enumerate() {
            let slot = u32::try_from(i).unwrap_or(u32::MAX);
            let size = usize::try_from(region.len()).unwrap_or(usize::MAX);
            let log = vm.get_dirty_log(slot, size).map_err(kvm("read the dirty page log"))?;
            let ours = region.get_mmap().bitmap().take_dirty();
            self.total += log
                .iter()
                .zip(&ours)
                .map(|(a, b)| u64::from((a | b).count_ones()))
                .sum::<u64>();
            bits.resize(log.len().max(ours.len()), 0);
            for source in [&log, &ours] {
                bits.iter_mut().zip(source).for_each(|(b, s)| *b |= s);
            }
        }
        Ok(())
    }

    /// Clears the bitmaps after a successful snapshot.
    pub(super) fn clear(&mut self) {
        self.regions.clear();
    }

    fn has(&self, region: usize, page: usize) -> bool {
        let word = self.regions.get(region).and_then(|r| r.get(page / 64));
        word.is_some_and(|w| w >> (page % 64) & 1 != 0)
    }
}

/// Copies a file into an empty one: by reflink where the file system can, otherwise preserving holes.
/// Fails if reading or writing fails, for example on a full disk.
pub fn copy_sparse(mut from: &File, mut to: &File) -> io::Result<()> {
    if rustix::fs::ioctl_ficlone(to, from).is_ok() {
        return Ok(());
    }
    let size = from.metadata()?.len();
    to.set_len(size)?;
    let mut at = 0;
    while at < size {
        let data = match rustix::fs::seek(from, SeekFrom::Data(at)) {
            Ok(data) => data,
            Err(rustix::io::Errno::NXIO) => break,
            Err(e) => return Err(e.into()),
        };
        let end = rustix::fs::seek(from, SeekFrom::Hole(data))?;
        from.seek(io::SeekFrom::Start(data))?;
        to.seek(io::SeekFrom::Start(data))?;
        if io::copy(&mut from.take(end - data), &mut to)? < end - data {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        at = end;
    }
    Ok(())
}

/// Writes the pages of one region that `wanted` names, in runs. `base` is where the region begins in the file.
fn region(
    from: &GuestRegionMmap<qd_vm_devices::Mapping>,
    file: &File,
    base: u64,
    wanted: impl Fn(usize, &[u8]) -> bool,
) -> io::Result<()> {
    let mut piece = vec![0; CHUNK_SIZE];
    let mut at = 0u64;
    while at < from.len() {
        let n = usize::try_from(from.len() - at).unwrap_or(CHUNK_SIZE).min(CHUNK_SIZE);
        let Some(bytes) = piece.get_mut(..n) else { break };
        from.read_slice(bytes, MemoryRegionAddress(at))
            .map_err(io::Error::other)?;
        let first = usize::try_from(at / PAGE).unwrap_or(0);
        let mut run: Option<usize> = None;
        for (i, page) in bytes.chunks(SIZE).enumerate() {
            match (wanted(first + i, page), run) {
                (true, None) => run = Some(i),
                (false, Some(from)) => {
                    put(file, bytes, from, i, base + at)?;
                    run = None;
                }
                _ => {}
            }
        }
        if let Some(from) = run {
            put(file, bytes, from, n.div_ceil(SIZE), base + at)?;
        }
        at += u64::try_from(n).unwrap_or(0);
    }
    Ok(())
}

fn put(file: &File, bytes: &[u8], from: usize, to: usize, at: u64) -> io::Result<()> {
    let (from, to) = (from * SIZE, (to * SIZE).min(bytes.len()));
    let part = bytes.get(from..to).unwrap_or(&[]);
    file.write_all_at(part, at + u64::try_from(from).unwrap_or(0))
}

/// Writes all memory, or only `pages`, to a temporary file. In a full snapshot, zero pages become holes.
pub(super) fn write(memory: &Memory, pages: Option<&DirtyPages>, path: &str) -> io::Result<PendingFile> {
    let size: u64 = memory.iter().map(GuestMemoryRegion::len).sum();
    let out = PendingFile::create(path)?;
    if pages.is_some()
        && let Ok(old) = File::open(path)
        && old.metadata().is_ok_and(|m| m.is_file() && m.len() == size)
    {
        copy_sparse(&old, out.file())?;
    }
    write_to(memory, pages, out.file())?;
    out.file().sync_all()?;
    Ok(out)
}

/// Writes the given pages, or all that are not zero, into an open file.
pub(super) fn write_to(memory: &Memory, pages: Option<&DirtyPages>, file: &File) -> io::Result<()> {
    file.set_len(memory.iter().map(GuestMemoryRegion::len).sum())?;
    let mut base = 0;
    for (i, r) in memory.iter().enumerate() {
        match pages {
            None => region(r, file, base, |_, page| page != [0; SIZE])?,
            Some(dirty) => region(r, file, base, |page, _| dirty.has(i, page))?,
        }
        base += r.len();
    }
    Ok(())
}

/// Copies a memory file into zeroed memory. Holes are skipped, so that their pages stay unallocated.
pub(super) fn read_from(file: &File, memory: &Memory) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK_SIZE];
    let mut base = 0;
    for region in memory.iter() {
        let (mut at, end) = (base, base + region.len());
        while at < end {
            let data = match rustix::fs::seek(file, SeekFrom::Data(at)) {
                Err(rustix::io::Errno::NXIO) => return Ok(()),
                other => other?,
            };
            at = rustix::fs::seek(file, SeekFrom::Hole(data))?.min(end);
            for offset in (data..at).step_by(CHUNK_SIZE) {
                let (chunk, _) =
                    buffer.split_at_mut(usize::try_from(at - offset).unwrap_or(CHUNK_SIZE).min(CHUNK_SIZE));
                file.read_exact_at(chunk, offset)?;
                region
                    .write_slice(chunk, MemoryRegionAddress(offset - base))
                    .map_err(io::Error::other)?;
            }
        }
        base = end;
    }
    Ok(())
}

/// Maps a memory file privately, so that guest writes do not reach it.
pub(super) fn open(path: &str, bytes: u64) -> Result<Memory, VmError> {
    let no = |why: String| VmError::Snapshot {
        what: "memory file",
        path: path.to_owned(),
        why,
    };
    let file = File::open(path).map_err(|e| no(e.to_string()))?;
    let has = file.metadata().map_err(|e| no(e.to_string()))?.len();
    if has != bytes {
        return Err(no(format!("the file has {has} bytes, expected {bytes}")));
    }
    allocate_on(bytes, Backing::File(&file)).map_err(no)
}
