//! Creates devices from a configuration. Files, taps and sockets are opened here, before the KVM VM is created.

use std::fs::{File, OpenOptions};
use std::path::Path;
use std::sync::Arc;

use qd_vm_devices::limiter::{Bucket, Limiter};
use qd_vm_devices::mmds::{Format, Mmds, Session, stack::Stack};
use qd_vm_devices::virtio::Device;
use qd_vm_devices::virtio::balloon::{self, Balloon};
use qd_vm_devices::virtio::block::{self, Block};
use qd_vm_devices::virtio::entropy::Entropy;
use qd_vm_devices::virtio::net::{self, Net};
use qd_vm_devices::virtio::tap::Tap;
use qd_vm_devices::virtio::vsock::Vsock;

use crate::VmError;
use crate::boot::{has_parameter, layout};
use crate::model::VmConfig;
use crate::model::config::{CacheType, Drive, MmdsVersion, NetworkInterface, RateLimiter, TokenBucket};

/// The kind of a virtio device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A drive.
    Drive,
    /// A network interface.
    Network,
    /// The socket between guest and host.
    Vsock,
    /// The balloon.
    Balloon,
    /// The source of random bytes.
    Entropy,
}

pub(crate) struct NamedDevice {
    pub(crate) kind: Kind,
    pub(crate) id: String,
    pub(crate) device: Box<dyn Device>,
}

/// Converts a bucket's configuration. Returns `None` if it is unlimited.
pub(crate) fn bucket(b: &TokenBucket) -> Option<Bucket> {
    Bucket::new(b.size, b.one_time_burst.unwrap_or(0), b.refill_time, 0)
}

/// Builds a rate limiter from its configuration.
pub fn limiter(limits: Option<RateLimiter>) -> Limiter {
    let limits = limits.unwrap_or_default();
    Limiter {
        bytes: limits.bandwidth.as_ref().and_then(bucket),
        ops: limits.ops.as_ref().and_then(bucket),
    }
}

/// Opens a file and rejects directories.
pub(crate) fn open(what: &'static str, path: &str, write: bool) -> Result<File, VmError> {
    let failed = |why| VmError::Open {
        what,
        path: path.to_owned(),
        why,
    };
    let file = OpenOptions::new().read(true).write(write).open(path).map_err(failed)?;
    if file.metadata().map_err(failed)?.is_dir() {
        return Err(failed(std::io::ErrorKind::IsADirectory.into()));
    }
    Ok(file)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Startup {
    Boot,
    /// Our other machines may have the drives: Firecracker's API gives clones of a snapshot no way to name other files.
    Restore,
    /// The guest already uses the drives, so nothing is refused.
    Upgrade,
}

fn drive(d: &Drive, startup: Startup) -> Result<Block, VmError> {
    let path = d.path_on_host.as_deref().unwrap_or_default();
    let file = crate::drive::open(d, path, startup)?;
    if startup == Startup::Boot {
        crate::truncation::check("drive", path, &file)?;
    }
    let options = block::Options {
        read_only: d.read_only(),
        writeback: d.cache_type == CacheType::Writeback,
    };
    Block::new(file, &d.drive_id, options, limiter(d.rate_limiter)).map_err(|why| VmError::Open {
        what: "drive",
        path: path.to_owned(),
        why,
    })
}

fn interface(n: &NetworkInterface, config: &VmConfig, mmds: &Arc<Mmds>) -> Result<Net, VmError> {
    let reaches = config
        .mmds_config
        .as_ref()
        .filter(|m| m.network_interfaces.contains(&n.iface_id));
    let options = net::Options {
        mac: n.guest_mac.map(|m| m.0),
        mtu: n.mtu,
        rx: limiter(n.rx_rate_limiter),
        tx: limiter(n.tx_rate_limiter),
        mmds: reaches.map(|m| Stack::new(Arc::clone(mmds), m.address())),
    };
    Ok(Net::new(Tap::open(&n.host_dev_name)?, options))
}

/// Fills `out` from `getrandom`. On failure, which happens only before the kernel's RNG is ready, the rest stays 0.
pub(crate) fn random(out: &mut [u8]) {
    let mut done = 0;
    while let Some(rest) = out.get_mut(done..).filter(|r| !r.is_empty()) {
        #[allow(unsafe_code)]
        // SAFETY: the kernel writes at most the slice's length at its beginning.
        let n = unsafe { libc::getrandom(rest.as_mut_ptr().cast(), rest.len(), 0) };
        match usize::try_from(n) {
            Ok(n) => done += n,
            Err(_) if std::io::Error::last_os_error().kind() == std::io::ErrorKind::Interrupted => {}
            Err(_) => return,
        }
    }
}

/// Creates the configured devices in the order in which the kernel discovers them.
pub(crate) fn devices(config: &VmConfig, mmds: &Arc<Mmds>, startup: Startup) -> Result<Vec<NamedDevice>, VmError> {
    let mut all = Vec::new();
    let mut add = |kind, id: &str, device: Box<dyn Device>| {
        all.push(NamedDevice {
            kind,
            id: id.to_owned(),
            device,
        });
    };
    if let Some(b) = &config.balloon {
        let options = balloon::Options {
            amount_mib: b.amount_mib,
            deflate_on_oom: b.deflate_on_oom,
            polling_s: b.stats_polling_interval_s,
            hinting: b.free_page_hinting,
            reporting: b.free_page_reporting,
        };
        add(Kind::Balloon, "balloon", Box::new(Balloon::new(options)));
    }
    for d in &config.drives {
        add(Kind::Drive, &d.drive_id, Box::new(drive(d, startup)?));
    }
    if let Some(m) = &config.mmds_config {
        let session = match m.version {
            MmdsVersion::V1 => Session::Open,
            MmdsVersion::V2 => Session::Token,
        };
        mmds.configure(session, if m.imds_compat { Format::Imds } else { Format::AsAsked });
    }
    for n in &config.network_interfaces {
        add(Kind::Network, &n.iface_id, Box::new(interface(n, config, mmds)?));
    }
    if let Some(v) = &config.vsock {
        let device = Vsock::new(v.guest_cid, Path::new(&v.uds_path)).map_err(|why| VmError::Open {
            what: "vsock socket",
            path: v.uds_path.clone(),
            why,
        })?;
        add(Kind::Vsock, "vsock", Box::new(device));
    }
    if let Some(e) = &config.entropy {
        let device = Entropy::new(limiter(e.rate_limiter), Box::new(random));
        add(Kind::Entropy, "entropy", Box::new(device));
    }
    let most = usize::try_from(layout::IRQS).unwrap_or(0);
    if all.len() > most {
        return Err(VmError::Config(format!(
            "too many devices: {} are configured, but there are IRQs for only {most}",
            all.len()
        )));
    }
    Ok(all)
}

/// Returns the kernel command line with the root device's parameters added.
///
/// A given `root=` stays, together with its `ro`, unless the drive names a partition. A lone `ro` is overridden as in
/// Firecracker, whose clients pass it with writable drives.
pub(crate) fn command_line(config: &VmConfig, given: &str) -> String {
    let mut line = given.to_owned();
    let Some(root) = config.drives.iter().find(|d| d.is_root_device) else {
        return line;
    };
    let mode = if root.read_only() { "ro" } else { "rw" };
    let added = match &root.partuuid {
        Some(id) => format!("root=PARTUUID={id} {mode}"),
        None if !has_parameter(given, "root") => format!("root=/dev/vda {mode}"),
        None if has_parameter(given, "ro") => return line,
        None => mode.to_owned(),
    };
    crate::boot::add_parameter(&mut line, &added);
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_given_root_is_not_overridden() {
        let text = r#"{"drives": [{"drive_id": "d", "is_root_device": true, "path_on_host": "d"}]}"#;
        let config = VmConfig::read(text).unwrap();
        for (given, expected) in [
            ("root=/dev/vda2", "root=/dev/vda2 rw"),
            ("ro \"root=LABEL=a b\"", "ro \"root=LABEL=a b\""),
            ("ro nfsroot=a rootwait", "ro nfsroot=a rootwait root=/dev/vda rw"),
            ("a=\"b root=c\"", "a=\"b root=c\" root=/dev/vda rw"),
            ("quiet -- root=a", "quiet root=/dev/vda rw -- root=a"),
        ] {
            assert_eq!(command_line(&config, given), expected);
        }
    }
}
