//! The engine's error type.

use thiserror::Error;

use crate::boot::BootError;
use crate::probe::ProbeError;

/// An error building or operating a machine.
#[derive(Debug, Error)]
pub enum VmError {
    /// The host cannot run machines.
    #[error(transparent)]
    Host(#[from] ProbeError),
    /// A KVM ioctl failed.
    #[error("KVM failed to {what}: {why}")]
    Kvm {
        /// The operation.
        what: &'static str,
        /// The cause.
        why: std::io::Error,
    },
    /// Guest memory cannot be allocated.
    #[error("cannot allocate {mib} MiB of guest memory: {why}")]
    Memory {
        /// The requested size in MiB.
        mib: u64,
        /// The cause.
        why: String,
    },
    /// A file cannot be opened.
    #[error("cannot open {what} {path}: {why}")]
    Open {
        /// The file's role.
        what: &'static str,
        /// Its path.
        path: String,
        /// The cause.
        why: std::io::Error,
    },
    /// An image is shorter than the length in its headers.
    #[error("the {what} {path} is truncated ({len} of at least {needed} bytes): copy or build it again")]
    Truncated {
        /// The file's role.
        what: &'static str,
        /// Its path.
        path: String,
        /// Its length in bytes.
        len: u64,
        /// The length that its headers require, in bytes.
        needed: u64,
    },
    /// Another VM or program has the drive at this path open, and one of the two would write to it.
    #[error("the drive {0} is in use: stop the VM or program that has it, use a copy, or attach it read-only to both")]
    DriveLocked(String),
    /// A tap cannot be used.
    #[error(transparent)]
    Tap(#[from] qd_vm_devices::virtio::tap::TapError),
    /// A snapshot cannot be written or read.
    #[error("cannot use snapshot {what} {path}: {why}")]
    Snapshot {
        /// Which file.
        what: &'static str,
        /// Its path.
        path: String,
        /// The cause.
        why: String,
    },
    /// The kernel or initrd cannot be loaded.
    #[error(transparent)]
    Boot(#[from] BootError),
    /// No boot source is configured.
    #[error("cannot start the VM: no boot source is configured")]
    NoKernel,
    /// The configuration is invalid or unsupported.
    #[error("{0}")]
    Config(String),
    /// A host resource, such as a thread or eventfd, cannot be created.
    #[error("cannot create {what}: {why}")]
    System {
        /// The resource.
        what: &'static str,
        /// The cause.
        why: std::io::Error,
    },
    /// The machine has ended.
    #[error("the VM has stopped")]
    Ended,
}

/// Returns a function that wraps a KVM error with the name of the operation.
pub(crate) fn kvm(what: &'static str) -> impl Fn(kvm_ioctls::Error) -> VmError {
    move |e| VmError::Kvm {
        what,
        why: std::io::Error::from_raw_os_error(e.errno()),
    }
}

/// Returns a function that wraps an OS error with the name of the resource.
pub(crate) fn system(what: &'static str) -> impl Fn(std::io::Error) -> VmError {
    move |why| VmError::System { what, why }
}
