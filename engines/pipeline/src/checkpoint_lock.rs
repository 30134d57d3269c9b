//! Keeps two running pipelines from sharing a source's checkpoint. Each would skip what the other has delivered.

use std::{fs::TryLockError, path::Path};

use qd_os::lock::LockGuard;
use qd_pipeline_model::{BoxFuture, BuildError, ComponentError, Shutdown, Source, SourceOut};

/// Locks a checkpoint file until the source ends. The file's directory must exist. Blocks.
///
/// A source still runs where no lock can be taken, as on a full disk. It reports that when it saves its checkpoint.
pub(crate) fn attach(inner: Box<dyn Source>, checkpoint: &Path) -> Result<Box<dyn Source>, BuildError> {
    // Saving replaces the checkpoint's inode, so the lock needs a file of its own.
    let path = checkpoint.with_extension("lock");
    let opened = qd_os::private::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(path);
    let Ok(file) = opened else { return Ok(inner) };
    match file.try_lock() {
        Ok(()) => Ok(Box::new(LockedSource {
            inner,
            lock: LockGuard(file),
        })),
        Err(TryLockError::WouldBlock) => Err(BuildError::new(format!(
            "{} is already in use by another pipeline; give this one its own `data_dir`, or the source another ID",
            checkpoint.display()
        ))),
        Err(TryLockError::Error(_)) => Ok(inner),
    }
}

struct LockedSource {
    inner: Box<dyn Source>,
    lock: LockGuard,
}

impl Source for LockedSource {
    fn run(self: Box<Self>, out: SourceOut, shutdown: Shutdown) -> BoxFuture<'static, Result<(), ComponentError>> {
        let LockedSource { inner, lock } = *self;
        Box::pin(async move {
            let result = inner.run(out, shutdown).await;
            drop(lock);
            result
        })
    }
}
