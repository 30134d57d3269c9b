//! The microVM engine: Firecracker-compatible machines on KVM.
//!
//! A [`Machine`] owns its memory, its KVM descriptors, one thread per vCPU and one thread for all devices. It is built
//! from a [`model::VmConfig`], can be paused, and stops with an [`StopReason`]. A guest can never stop anything
//! but its own machine. Serial output goes to a [`Console`]. The owner is notified of changes through a [`Watch`]
//! callback, and the machine never waits for an observer.
//!
//! An [`EmulatedMachine`] runs the same guests on an installed QEMU, where there is no KVM.
//!
//! Devices are in `engines/vm/devices`, kernel loading in [`boot`], and the configuration and API in
//! [`model`]. None of them depends on KVM.

#![cfg(target_arch = "x86_64")]

mod assemble;
pub mod boot;
mod console;
mod cpu;
mod drive;
mod emulated;
mod error;
mod gate;
mod machine;
mod metrics;
pub mod model;
mod output_file;
mod probe;
mod seccomp;
mod setup;
mod snapshot;
mod state;
mod truncation;
mod update;
mod vcpu;
mod wiring;
mod worker;

pub use console::{Console, ConsoleChunk};
pub use drive::open_for_reading;
pub use emulated::{ChoiceError, EmulatedMachine, Emulator, EngineChoice, unsupported};
pub use error::VmError;
pub use machine::{Counts, DriveCounts, Exits, Machine, Options, Seccomp, State, Watch};
pub use metrics::since;
pub use probe::{Host, ProbeError, host};
pub use setup::{Kind, limiter};
pub use snapshot::{MachineImage, copy_sparse, snapshot_version};
pub use vcpu::StopReason;

pub use qd_vm_devices as devices;
