//! Moves a machine to another process of this host through files in memory.
//!
//! Unlike a restored snapshot, the result is the same machine: it keeps its generation ID, its drives, its kind of
//! memory and the pages that its next diff snapshot must contain.

use std::fs::File;
use std::io;
use std::time::Instant;

use qd_os::descriptors::{memory_file, read_whole};

use super::{SavedState, failed, file, memory};
use crate::machine::{Machine, Options};
use crate::model::VmConfig;
use crate::{VmError, assemble, setup};

/// Stands for the path in error messages.
const IN_MEMORY: &str = "(in memory)";

/// A suspended machine.
#[derive(Debug)]
pub struct MachineImage {
    /// vCPUs, devices and the dirty page bitmap.
    pub state: File,
    /// Guest memory, with holes for pages of zeros.
    pub memory: File,
}

impl Machine {
    /// Pauses the machine and copies it. It must not run again if the image is resumed.
    ///
    /// # Errors
    /// When it has ended, a drive cannot be opened again, or the host has no memory for the copy.
    pub fn suspend(&self) -> Result<MachineImage, VmError> {
        self.check_drives()?;
        self.pause()?;
        let copy = || -> io::Result<File> {
            let file = memory_file(&[])?;
            memory::write_to(&self.memory, None, &file).map(|()| file)
        };
        let memory = copy().map_err(failed("memory file", IN_MEMORY))?;
        let mut dirty = self.dirty.lock();
        if tracks_dirty_pages(&self.config) {
            dirty.gather(&self.vm, &self.memory)?;
        }
        let state = file::bytes(&(self.saved()?, &dirty.regions))?;
        let state = memory_file(&state).map_err(failed("state file", IN_MEMORY))?;
        Ok(MachineImage { state, memory })
    }

    /// Builds a paused machine from an image. `config` is the machine's, with paths that are valid in this process.
    /// Fails like [`Machine::restore`].
    pub fn from_image(image: &MachineImage, config: VmConfig, options: Options) -> Result<Machine, VmError> {
        let start = Instant::now();
        let state = read_whole(&image.state).map_err(failed("state file", IN_MEMORY))?;
        let (saved, dirty_pages): (SavedState, _) = file::parse(&state).map_err(|e| file::damaged(IN_MEMORY, &e))?;
        let devices = setup::devices(&config, &options.mmds, setup::Startup::Upgrade)?;
        let memory = assemble::memory(&config.machine_config.clone().unwrap_or_default())?;
        memory::read_from(&image.memory, &memory).map_err(failed("memory file", IN_MEMORY))?;
        let parts = assemble::Parts::new(&crate::probe::host()?, &config, devices, memory, &options)?;
        let cpus = saved.apply(&parts, IN_MEMORY)?;
        let machine = parts.start(cpus, config, options, start)?;
        if tracks_dirty_pages(&machine.config) {
            let mut dirty = machine.dirty.lock();
            // Loading the image marked every page as written.
            dirty.gather(&machine.vm, &machine.memory)?;
            (dirty.regions, dirty.total) = (dirty_pages, 0);
        }
        Ok(machine)
    }
}

fn tracks_dirty_pages(config: &VmConfig) -> bool {
    config.machine_config.as_ref().is_some_and(|m| m.track_dirty_pages)
}
