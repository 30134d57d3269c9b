//! Containers that run without a daemon, on an OCI runtime.
//!
//! A [`Store`] is a directory. Its methods block, and any number of processes may use it at once. A `key` is a
//! container's name, its ID or a unique prefix of that.
//!
//! Each running container has a monitor: the current executable, started as `container monitor`. It holds the overlay
//! in a mount namespace of its own, calls the runtime, runs pasta, writes the log and records the exit. Without root
//! it first enters a user namespace in which the user is root, with the subordinate IDs that were recorded at the
//! container's creation. If a monitor is gone, readers check the recorded process instead.
//!
//! # Format 1
//!
//! | path | contents |
//! | --- | --- |
//! | `ID.json` | a [`Container`] with `"format": 1`, replaced by renaming while the directory is locked with `flock` |
//! | `ID.lock` | locked by the monitor, or by the process that removes the container |
//! | `ID/container.log`, `ID/container.log.1` | the output in the CRI format, at most 10 MiB each |
//! | `ID/upper`, `ID/work`, `ID/lower` | the overlay's changes, its work directory and a link to the image |
//! | `ID/rootfs` | the mount point, or a copy of the image if `ID/copied` exists |
//! | `ID/config.json`, `ID/runtime` | the runtime's bundle and state, written anew for each run |
//! | `volumes/NAME-ID` | the volumes of a removed container, each at its path in that container |

mod attach;
mod cgroup;
mod control;
mod create;
mod error;
mod kept;
mod log;
mod model;
mod monitor;
mod pasta;
mod port;
mod process;
mod protocol;
mod rootfs;
mod rootless;
mod runtime;
mod seccomp;
mod spec;
mod store;
mod volume;

pub use control::RemoveOptions;
pub use error::Error;
pub use kept::KeptVolume;
pub use model::{Config, Container, Limits, Mount, Network, State, Usage};
pub use port::{PortMapping, Protocol};
pub use process::parse_signal;
pub use runtime::{find_runtime, resolve_runtime};
pub use store::Store;
