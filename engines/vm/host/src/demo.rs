//! The demo guest with a small drive, both held in memory: nothing is left on disk.

use std::fs::File;
use std::io::{Seek, Write};

use qd_vm::model::VmConfig;
use rustix::fs::MemfdFlags;

use crate::snapshots::path_of;

const DRIVE: u64 = 1 << 20;

/// An error preparing the demo guest.
#[derive(Debug, thiserror::Error)]
pub enum DemoError {
    /// The guest was not built.
    #[error("the demo guest is not in this build: it needs a C compiler for x86-64 when Quarterdeck is built")]
    NotBuilt,
    /// There is no memory for it.
    #[error("cannot create the demo guest's in-memory files: {0}")]
    Memory(#[from] std::io::Error),
}

/// The demo guest's files. Its configuration is valid while this value exists.
#[derive(Debug)]
pub struct Demo {
    kernel: File,
    drive: File,
}

impl Demo {
    /// Creates the in-memory files. Fails if this build has no demo guest, or memory is exhausted.
    pub fn new() -> Result<Demo, DemoError> {
        let image = qd_vm_guest::demo().ok_or(DemoError::NotBuilt)?;
        let file = |name| rustix::fs::memfd_create(name, MemfdFlags::CLOEXEC).map(File::from);
        let mut kernel = file("qd-demo-kernel").map_err(std::io::Error::from)?;
        kernel.write_all(image)?;
        kernel.rewind()?;
        let drive = file("qd-demo-drive").map_err(std::io::Error::from)?;
        drive.set_len(DRIVE)?;
        Ok(Demo { kernel, drive })
    }

    /// The machine's configuration: one vCPU, 16 MiB, the drive, entropy.
    pub fn config(&self) -> VmConfig {
        let text = serde_json::json!({
            "boot-source": { "kernel_image_path": path_of(&self.kernel), "boot_args": "" },
            "machine-config": { "vcpu_count": 1, "mem_size_mib": 16 },
            "drives": [{ "drive_id": "scratch", "is_root_device": false, "path_on_host": path_of(&self.drive) }],
            "entropy": {},
        });
        VmConfig::read(&text.to_string()).unwrap_or_default()
    }
}
