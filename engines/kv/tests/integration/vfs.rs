//! A SQLite VFS and a [`FileShim`] that inject disk faults (<https://sqlite.org/vfs.html>).
//!
//! Writes pass through, and each sector's content at its last sync is saved. A power loss restores a random subset of
//! sectors, which drops and reorders writes and tears pages. Sectors whose sync failed stay at risk even after a later
//! sync succeeds, as on Linux.

#![allow(unsafe_code, reason = "SQLite's VFS is a C interface; this is test support")]

use std::collections::BTreeMap;
use std::ffi::{CStr, c_char, c_int, c_void};
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use parking_lot::Mutex;
use qd_kv::store::FileShim;
use rusqlite::ffi::{self, SQLITE_OK, sqlite3_file, sqlite3_io_methods, sqlite3_vfs};

const SECTOR: usize = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// All writes fail, as with `EIO` or a power loss.
    Dead,
    /// `ENOSPC`.
    Full,
    /// Syncs fail.
    SyncFails,
    /// Syncs succeed and do nothing.
    SyncLies,
}

#[derive(Default)]
struct Unsynced {
    /// Sector contents at the last sync, by offset.
    dirty: BTreeMap<i64, [u8; SECTOR]>,
    /// The same for those whose sync failed.
    abandoned: BTreeMap<i64, [u8; SECTOR]>,
}

/// By directory: the fault, and how many operations succeed before it.
static FAULTS: Mutex<BTreeMap<PathBuf, (Fault, u64)>> = Mutex::new(BTreeMap::new());
static FILES: Mutex<BTreeMap<PathBuf, Unsynced>> = Mutex::new(BTreeMap::new());

/// Injects a fault under a directory after `after` more writes and syncs.
pub(crate) fn inject(dir: &Path, fault: Fault, after: u64) {
    FAULTS.lock().insert(dir.to_owned(), (fault, after));
}

pub(crate) fn repair(dir: &Path) {
    FAULTS.lock().remove(dir);
}

/// Simulates a power loss under a directory, whose databases must be closed. Returns the number of sectors lost.
pub(crate) fn lose_power(dir: &Path, seed: u64) -> usize {
    let mut lost = 0;
    for (path, unsynced) in FILES.lock().extract_if(.., |path, _| path.starts_with(dir)) {
        let Ok(file) = std::fs::OpenOptions::new().write(true).open(&path) else {
            continue;
        };
        for (offset, old) in unsynced.dirty.iter().chain(&unsynced.abandoned) {
            let mut rng = DefaultHasher::new();
            (seed, offset, path.strip_prefix(dir).unwrap()).hash(&mut rng);
            // All of them, half, or a few.
            if rng.finish().is_multiple_of([1, 2, 16][seed as usize % 3]) {
                file.write_all_at(old, offset.unsigned_abs()).unwrap();
                lost += 1;
            }
        }
    }
    repair(dir);
    lost
}

fn fault(path: &Path) -> Option<Fault> {
    let mut faults = FAULTS.lock();
    let (_, (fault, after)) = faults.iter_mut().find(|(dir, _)| path.starts_with(dir))?;
    *after = after.saturating_sub(1);
    (*after == 0).then_some(*fault)
}

/// Saves the sectors that a write will change. `read` leaves zeros beyond the end of the file.
fn before_write(path: &Path, offset: i64, len: i64, read: impl Fn(&mut [u8; SECTOR], i64)) -> Result<(), Fault> {
    if let Some(fault @ (Fault::Dead | Fault::Full)) = fault(path) {
        return Err(fault);
    }
    let mut files = FILES.lock();
    let Unsynced { dirty, abandoned } = files.entry(path.to_owned()).or_default();
    for sector in (offset - offset % SECTOR as i64..offset + len).step_by(SECTOR) {
        dirty.entry(sector).or_insert_with(|| {
            let mut old = [0u8; SECTOR];
            read(&mut old, sector);
            abandoned.remove(&sector).unwrap_or(old)
        });
    }
    Ok(())
}

impl From<Fault> for io::Error {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Full => Self::new(io::ErrorKind::StorageFull, "disk is full"),
            _ => Self::other("disk I/O error"),
        }
    }
}

struct Shim;

impl FileShim for Shim {
    fn before_write(&self, path: &Path, file: &File, offset: u64, len: usize) -> io::Result<()> {
        Ok(before_write(path, offset as i64, len as i64, |old, at| {
            file.read_at(old, at.unsigned_abs()).unwrap();
        })?)
    }

    /// Skips the real sync, because durability is simulated.
    fn sync(&self, path: &Path) -> io::Result<()> {
        let mut files = FILES.lock();
        let Unsynced { dirty, abandoned } = files.entry(path.to_owned()).or_default();
        match fault(path) {
            Some(fault @ (Fault::Dead | Fault::SyncFails)) => {
                abandoned.append(dirty);
                return Err(fault.into());
            }
            Some(Fault::SyncLies) => {}
            Some(Fault::Full) | None => dirty.clear(),
        }
        Ok(())
    }

    fn before_remove(&self, path: &Path) -> io::Result<()> {
        if fault(path) == Some(Fault::Dead) {
            return Err(Fault::Dead.into());
        }
        FILES.lock().remove(path);
        Ok(())
    }
}

type Open = unsafe extern "C" fn(*mut sqlite3_vfs, *const c_char, *mut sqlite3_file, c_int, *mut c_int) -> c_int;
type Delete = unsafe extern "C" fn(*mut sqlite3_vfs, *const c_char, c_int) -> c_int;
static REAL: OnceLock<(Open, Delete)> = OnceLock::new();

/// Makes it the default VFS of this process.
pub(crate) fn install() {
    qd_kv::store::install_shim(&Shim);

    // SAFETY: the default VFS exists and is never freed; the copy that is registered is leaked, so it lives as long.
    REAL.get_or_init(|| unsafe {
        let real = *ffi::sqlite3_vfs_find(std::ptr::null());
        let shim = sqlite3_vfs {
            zName: c"faulty".as_ptr(),
            xOpen: Some(open),
            xDelete: Some(delete),
            ..real
        };
        assert_eq!(ffi::sqlite3_vfs_register(Box::into_raw(Box::new(shim)), 1), SQLITE_OK);
        (real.xOpen.unwrap(), real.xDelete.unwrap())
    });
}

/// The target of an open file's `pMethods`, from `open` to `close`.
#[repr(C)]
struct Hooked {
    methods: sqlite3_io_methods,
    real: sqlite3_io_methods,
    path: PathBuf,
}

unsafe extern "C" fn open(
    vfs: *mut sqlite3_vfs,
    name: *const c_char,
    file: *mut sqlite3_file,
    flags: c_int,
    out: *mut c_int,
) -> c_int {
    // SAFETY: the arguments are SQLite's, for a VFS with the real one's sizes; a file that was opened has methods.
    unsafe {
        let code = REAL.wait().0(vfs, name, file, flags, out);
        if code == SQLITE_OK && !name.is_null() {
            let real = *(*file).pMethods;
            let methods = sqlite3_io_methods {
                xWrite: Some(write),
                xSync: Some(sync),
                xClose: Some(close),
                ..real
            };
            let path = CStr::from_ptr(name).to_str().unwrap().into();
            (*file).pMethods = Box::into_raw(Box::new(Hooked { methods, real, path })).cast();
        }
        code
    }
}

unsafe extern "C" fn delete(vfs: *mut sqlite3_vfs, name: *const c_char, sync_dir: c_int) -> c_int {
    // SAFETY: the arguments are SQLite's; the name is a C string.
    unsafe {
        let path = Path::new(CStr::from_ptr(name).to_str().unwrap());
        if Shim.before_remove(path).is_err() {
            return ffi::SQLITE_IOERR_DELETE;
        }
        REAL.wait().1(vfs, name, sync_dir)
    }
}

unsafe extern "C" fn close(file: *mut sqlite3_file) -> c_int {
    // SAFETY: `open` made the box, and SQLite closes a file once.
    unsafe {
        let hooked = (*file).pMethods.cast::<Hooked>().cast_mut();
        let code = (*hooked).real.xClose.unwrap()(file);
        drop(Box::from_raw(hooked));
        code
    }
}

unsafe extern "C" fn write(file: *mut sqlite3_file, data: *const c_void, len: c_int, offset: i64) -> c_int {
    // SAFETY: only files that `open` has hooked have this method.
    let Hooked { real, path, .. } = unsafe { &*(*file).pMethods.cast::<Hooked>() };
    let allowed = before_write(path, offset, len.into(), |old, at| {
        // SAFETY: the buffer has that length.
        unsafe { real.xRead.unwrap()(file, old.as_mut_ptr().cast(), SECTOR as c_int, at) };
    });
    match allowed {
        // SAFETY: the arguments are SQLite's.
        Ok(()) => unsafe { real.xWrite.unwrap()(file, data, len, offset) },
        Err(Fault::Full) => ffi::SQLITE_FULL,
        Err(_) => ffi::SQLITE_IOERR_WRITE,
    }
}

unsafe extern "C" fn sync(file: *mut sqlite3_file, _flags: c_int) -> c_int {
    // SAFETY: only files that `open` has hooked have this method.
    let Hooked { path, .. } = unsafe { &*(*file).pMethods.cast::<Hooked>() };
    Shim.sync(path).map_or(ffi::SQLITE_IOERR_FSYNC, |()| SQLITE_OK)
}
