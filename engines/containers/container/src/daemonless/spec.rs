//! Builds a container's `config.json`, with Docker's defaults.

use std::path::{Path, PathBuf};

use rustix::process::Pid;
use serde_json::{Value, json};

use crate::daemonless::{Config, Container, Error, Network, cgroup, rootfs, seccomp};

/// All capabilities, in the kernel's order.
const CAPABILITIES: &str = "CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID KILL SETGID SETUID SETPCAP \
    LINUX_IMMUTABLE NET_BIND_SERVICE NET_BROADCAST NET_ADMIN NET_RAW IPC_LOCK IPC_OWNER SYS_MODULE SYS_RAWIO \
    SYS_CHROOT SYS_PTRACE SYS_PACCT SYS_ADMIN SYS_BOOT SYS_NICE SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG MKNOD LEASE \
    AUDIT_WRITE AUDIT_CONTROL SETFCAP MAC_OVERRIDE MAC_ADMIN SYSLOG WAKE_ALARM BLOCK_SUSPEND AUDIT_READ PERFMON BPF \
    CHECKPOINT_RESTORE";
const DEFAULT_CAPABILITIES: &str = "CHOWN DAC_OVERRIDE FOWNER FSETID KILL SETGID SETUID SETPCAP NET_BIND_SERVICE \
    NET_RAW SYS_CHROOT MKNOD AUDIT_WRITE SETFCAP";
const MASKED_PATHS: &str = "/proc/acpi /proc/asound /proc/interrupts /proc/kcore /proc/keys /proc/latency_stats \
    /proc/sched_debug /proc/scsi /proc/timer_list /proc/timer_stats /sys/devices/virtual/powercap /sys/firmware";
const READ_ONLY_PATHS: &str = "/proc/bus /proc/fs /proc/irq /proc/sys /proc/sysrq-trigger";

/// The facts about one run that the settings do not determine.
pub(crate) struct Placement {
    pub(crate) is_rootless: bool,
    pub(crate) uses_systemd: bool,
    /// The kind of network, also when it is another container's. It is never `Container`.
    pub(crate) network: Network,
    pub(crate) network_target: Option<Pid>,
    pub(crate) pid_target: Option<Pid>,
    /// The directories that stay writable in a read-only root, relative to it.
    pub(crate) writable: Vec<PathBuf>,
}

pub(crate) fn words(text: &str) -> Vec<&str> {
    text.split_whitespace().collect()
}

/// Returns a container's capabilities without the `CAP_` prefix. Only those added by name may exceed `available`.
pub(crate) fn capabilities(config: &Config, network: &Network, available: u64) -> Result<Vec<&'static str>, Error> {
    let (known, mut defaults) = (words(CAPABILITIES), words(DEFAULT_CAPABILITIES));
    // Older versions of pasta pass forged packets on to the host's loopback.
    defaults.retain(|name| *name != "NET_RAW" || *network != Network::Private);
    let parse = |text: &String| {
        let upper = text.to_ascii_uppercase();
        let name = upper.strip_prefix("CAP_").unwrap_or(&upper);
        let found = known.iter().copied().chain(["ALL"]).find(|known| *known == name);
        found.ok_or_else(|| Error::Invalid(format!("invalid capability `{text}`: see capabilities(7)")))
    };
    let added = config.cap_add.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    let dropped = config.cap_drop.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    let is_kept = |(bit, name): &(usize, &str)| {
        let is_implied = added.contains(&"ALL") || (defaults.contains(name) && !dropped.contains(&"ALL"));
        added.contains(name) || (is_implied && !dropped.contains(name) && available >> bit & 1 == 1)
    };
    Ok(known
        .iter()
        .copied()
        .enumerate()
        .filter(is_kept)
        .map(|(_, name)| name)
        .collect())
}

fn bounding_set() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let digits = status.lines().find_map(|line| line.strip_prefix("CapBnd:"));
    digits
        .and_then(|digits| u64::from_str_radix(digits.trim(), 16).ok())
        .unwrap_or(u64::MAX)
}

/// Returns the options of a read-only bind mount of a directory. They cover the mounts below it since Linux 5.12.
fn read_only_options() -> &'static str {
    let system = rustix::system::uname();
    let release = system.release().to_string_lossy();
    let mut numbers = release.split(['.', '-']).map(|part| part.parse().unwrap_or(0));
    if (numbers.next(), numbers.next()) >= (Some(5), Some(12)) {
        "ro rro"
    } else {
        "ro"
    }
}

fn mount(destination: &str, kind: &str, source: &str, options: &str) -> Value {
    json!({"destination": destination, "type": kind, "source": source, "options": words(options)})
}

fn mounts(container: &Container, bundle: &Path, placement: &Placement) -> Vec<Value> {
    let has_tty_group = !placement.is_rootless || container.id_map.as_ref().is_some_and(|map| map.last_ids().1 >= 5);
    let terminal_group = if has_tty_group { "gid=5" } else { "" };
    let terminals = format!("nosuid noexec newinstance ptmxmode=0666 mode=0620 {terminal_group}");
    let label = cgroup::label(&container.id);
    // A directory that is bound to itself stays writable when the root becomes read-only. All other mounts cover these.
    let mut mounts = Vec::from_iter(placement.writable.iter().map(|path| {
        let (destination, source) = (Path::new("/").join(path), bundle.join("rootfs").join(path));
        mount(
            &destination.to_string_lossy(),
            "bind",
            &source.to_string_lossy(),
            "bind",
        )
    }));
    mounts.extend([
        mount("/proc", "proc", "proc", "nosuid noexec nodev"),
        mount("/dev", "tmpfs", "tmpfs", "nosuid strictatime mode=755 size=65536k"),
        mount("/dev/pts", "devpts", "devpts", &terminals),
        mount("/dev/shm", "tmpfs", &label, "nosuid noexec nodev mode=1777 size=65536k"),
        mount("/dev/mqueue", "mqueue", "mqueue", "nosuid noexec nodev"),
    ]);
    // Mounting sysfs needs privileges over the network namespace.
    mounts.push(if placement.is_rootless && placement.network == Network::Host {
        // A writable /sys/fs/cgroup would give the container control of all the user's cgroups, including its own.
        mount(
            "/sys",
            "bind",
            "/sys",
            &format!("nosuid noexec nodev rbind rprivate {}", read_only_options()),
        )
    } else {
        mount("/sys", "sysfs", "sysfs", "nosuid noexec nodev ro")
    });
    // libcontainer cannot mount version 1 hierarchies from inside another container's PID namespace.
    if !placement.is_rootless && placement.pid_target.is_none() {
        mounts.push(mount("/sys/fs/cgroup", "cgroup", "cgroup", "nosuid noexec nodev ro"));
    }
    let config = &container.config;
    let mut binds = Vec::from_iter(config.mounts.iter().map(|bind| {
        (
            bind.destination.clone(),
            bind.source.clone(),
            bind.read_only,
            bind.propagation.as_deref(),
        )
    }));
    for file in rootfs::ETC_FILES {
        let destination = Path::new("/etc").join(file);
        if !config
            .mounts
            .iter()
            .any(|bind| destination.starts_with(&bind.destination))
        {
            binds.push((destination, bundle.join(file), config.read_only, None));
        }
    }
    // Parents come before the mounts below them.
    binds.sort();
    mounts.extend(binds.iter().map(|(destination, source, read_only, propagation)| {
        let access = match read_only {
            true if source.is_dir() => read_only_options(),
            true => "ro",
            false => "",
        };
        mount(
            &destination.to_string_lossy(),
            "bind",
            &source.to_string_lossy(),
            &format!("rbind {} {access}", propagation.unwrap_or("rprivate")),
        )
    }));
    mounts
}

fn namespaces(placement: &Placement) -> Vec<Value> {
    let namespace = |kind: &str, file: &str, target: Option<Pid>| match target {
        Some(pid) => json!({"type": kind, "path": format!("/proc/{pid}/ns/{file}")}),
        None => json!({"type": kind}),
    };
    let mut namespaces = Vec::from(["mount", "uts", "ipc"].map(|kind| json!({"type": kind})));
    namespaces.push(namespace("pid", "pid", placement.pid_target));
    if placement.network != Network::Host {
        namespaces.push(namespace("network", "net", placement.network_target));
    }
    if cgroup::is_unified() {
        namespaces.push(json!({"type": "cgroup"}));
    }
    namespaces
}

fn resources(config: &Config, is_rootless: bool) -> Value {
    let mut resources = json!({});
    if !is_rootless {
        // The runtime adds the standard devices, such as /dev/null and the terminals.
        resources["devices"] = json!([{"allow": false, "access": "rwm"}]);
    }
    if let Some(bytes) = config.limits.memory {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        resources["memory"] = json!({"limit": bytes});
        if cgroup::has_swap_limit() {
            // Memory and swap together, as in Docker.
            resources["memory"]["swap"] = bytes.saturating_mul(2).into();
        }
    }
    if let Some(cpus) = config.limits.cpus {
        resources["cpu"] = json!({"quota": cgroup::cpu_quota(cpus), "period": cgroup::CPU_PERIOD});
    }
    if let Some(pids) = config.limits.pids {
        resources["pids"] = json!({"limit": pids});
    }
    resources
}

pub(crate) fn build(container: &Container, bundle: &Path, placement: &Placement) -> Result<Value, Error> {
    let Container {
        id, config, identity, ..
    } = container;
    let names = capabilities(config, &placement.network, bounding_set())?;
    let set = Vec::from_iter(names.iter().map(|name| format!("CAP_{name}")));
    let mut spec = json!({
        "ociVersion": "1.0.2",
        "root": {"path": bundle.join("rootfs").to_string_lossy(), "readonly": config.read_only},
        "hostname": config.hostname,
        "process": {
            "terminal": config.tty,
            "user": {"uid": identity.uid, "gid": identity.gid, "additionalGids": identity.additional_gids},
            "args": config.command,
            "env": config.env,
            "cwd": config.workdir,
            "capabilities": {"bounding": set, "effective": set, "permitted": set},
        },
        "mounts": mounts(container, bundle, placement),
        "linux": {
            "namespaces": namespaces(placement),
            "resources": resources(config, placement.is_rootless),
            "maskedPaths": words(MASKED_PATHS),
            "readonlyPaths": words(READ_ONLY_PATHS),
            "seccomp": seccomp::profile(&names),
        },
    });
    let cgroups_path = match (placement.uses_systemd, placement.is_rootless) {
        (true, false) => format!("system.slice:qd:{id}"),
        (true, true) => format!("user.slice:qd:{id}"),
        (false, false) => format!("/{}", cgroup::label(id)),
        (false, true) => return Ok(spec),
    };
    spec["linux"]["cgroupsPath"] = cgroups_path.into();
    Ok(spec)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capabilities_combine_as_in_docker() {
        let mask = |add: &str, drop: &str, available| {
            let config = Config {
                cap_add: words(add).into_iter().map(str::to_owned).collect(),
                cap_drop: words(drop).into_iter().map(str::to_owned).collect(),
                ..Config::default()
            };
            let names = capabilities(&config, &Network::Host, available).ok()?;
            let bits = words(CAPABILITIES)
                .into_iter()
                .zip(0..)
                .filter(|(name, _)| names.contains(name));
            Some(bits.map(|(_, bit)| 1_u64 << bit).sum::<u64>())
        };
        assert_eq!(mask("", "", u64::MAX), Some(0xa804_25fb));
        assert_eq!(mask("cap_sys_ptrace", "chown", u64::MAX), Some(0xa80c_25fa));
        assert_eq!(mask("NET_ADMIN", "all", u64::MAX), Some(1 << 12));
        assert_eq!(mask("ALL", "CHOWN", 0xff), Some(0xfe));
        assert_eq!(mask("FLY", "", u64::MAX), None);
        let has_raw_sockets = |add: &[&str]| {
            let config = Config {
                cap_add: add.iter().map(|name| (*name).to_owned()).collect(),
                ..Config::default()
            };
            capabilities(&config, &Network::Private, u64::MAX)
                .unwrap()
                .contains(&"NET_RAW")
        };
        assert_eq!(
            [&[][..], &["net_raw"], &["ALL"]].map(has_raw_sockets),
            [false, true, true]
        );
    }

    #[test]
    fn the_cgroup_is_named_after_the_id() {
        let container = Container {
            id: "abc".into(),
            ..Container::default()
        };
        for (uses_systemd, is_rootless, expected) in [
            (false, false, json!("/qd-abc")),
            (true, false, json!("system.slice:qd:abc")),
            (true, true, json!("user.slice:qd:abc")),
            (false, true, Value::Null),
        ] {
            let placement = Placement {
                is_rootless,
                uses_systemd,
                network: Network::Host,
                network_target: None,
                pid_target: None,
                writable: Vec::new(),
            };
            let spec = build(&container, Path::new("/bundle"), &placement).unwrap();
            assert_eq!(spec["linux"]["cgroupsPath"], expected);
        }
    }
}
