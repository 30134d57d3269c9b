//! Advisory file locks that end with their owner.

use std::fs::File;

/// A locked file that is unlocked when this is dropped.
///
/// Closing the file is not enough. A child process that another thread is starting shares the descriptor until it calls
/// `exec`, and would keep the lock for that long.
#[derive(Debug)]
pub struct LockGuard(pub File);

impl Drop for LockGuard {
    fn drop(&mut self) {
        let _released_by_close = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_descriptor_does_not_keep_the_lock() {
        let path = tempfile::NamedTempFile::new().unwrap();
        let (first, second) = (File::open(&path).unwrap(), File::open(&path).unwrap());
        first.try_lock().unwrap();
        let _inherited = first.try_clone().unwrap();
        let guard = LockGuard(first);
        assert!(second.try_lock().is_err());
        drop(guard);
        second.try_lock().unwrap();
    }
}
