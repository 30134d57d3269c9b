//! The demo guest with a small drive, both held in memory: nothing is left on disk.

use std::fs::File;
use std::io::{Seek, Write};

use qd_vm::model::VmConfig;
use rustix::fs::MemfdFlags;

use crate::shelf::path_of;

/// Bytes of the demo's drive.
const DRIVE: u64 = 1 << 20;

/// Why there is no demo.
#[derive(Debug, thiserror::Error)]
pub enum NoDemo {
    /// The guest was not built.
    #[error("the demo guest is not in this build: it needs a C compiler for x86-64 when Quarterdeck is built")]
    NotBuilt,
    /// There is no memory for it.
    #[error("the demo guest could not be put into memory: {0}")]
    Memory(#[from] std::io::Error),
}

/// The demo guest's files. Its configuration is good as long as this lives.
#[derive(Debug)]
pub struct Demo {
    kernel: File,
    drive: File,
}

impl Demo {
    /// Puts them into memory.
    ///
    /// # Errors
    /// This build has no guest, or there is no memory.
    pub fn new() -> Result<Demo, NoDemo> {
        let image = qd_vm_guest::demo().ok_or(NoDemo::NotBuilt)?;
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
