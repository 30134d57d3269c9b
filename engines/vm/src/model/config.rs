//! The JSON objects that configure a microVM.
//!
//! Each type is one object of the API. Unknown keys are rejected and optional keys have defaults. The `check` methods
//! validate values without accessing the host.

use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use crate::model::Fault;

/// The maximum number of vCPUs.
pub const MAX_VCPUS: u8 = 32;
/// The default memory size in MiB.
pub const DEFAULT_MEM_MIB: u64 = 128;
/// The maximum memory size in MiB, well within a 46-bit guest physical address space.
pub const MAX_MEM_MIB: u64 = 1 << 24;
/// Maximum length of an x86-64 kernel command line in bytes, including the NUL.
pub const CMDLINE_MAX: usize = 2048;
/// The default kernel command line.
pub const DEFAULT_BOOT_ARGS: &str =
    "reboot=k panic=1 nomodule 8250.nr_uarts=0 i8042.noaux i8042.nomux i8042.dumbkbd swiotlb=noforce";

/// Longest id of a drive or interface, in bytes.
pub const ID_MAX: usize = 64;

/// Validates an ID: one or more letters, digits or underscores.
pub fn check_id(id: &str) -> Result<(), Fault> {
    if id.is_empty() {
        return Err(Fault::EmptyId);
    }
    let plain = id.chars().all(|c| c == '_' || c.is_alphanumeric());
    if plain && id.len() <= ID_MAX {
        Ok(())
    } else {
        Err(Fault::BadId)
    }
}

/// Checks an ID in a configuration file. Firecracker takes any text there, but a drive's ID becomes part of file names.
pub(crate) fn check_file_id(id: &str) -> Result<(), Fault> {
    check_id(&id.replace(|c: char| c != '/' && !c.is_control(), "_"))
}

/// `BootSource`: the kernel to boot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BootSource {
    /// The kernel's file: ELF64 or bzImage.
    pub kernel_image_path: String,
    /// The initrd's path.
    pub initrd_path: Option<String>,
    /// The kernel's command line; [`DEFAULT_BOOT_ARGS`] if there is none.
    pub boot_args: Option<String>,
}

impl BootSource {
    /// The command line as it was given or by default.
    pub fn args(&self) -> &str {
        self.boot_args.as_deref().unwrap_or(DEFAULT_BOOT_ARGS)
    }

    /// Validates the command line. Fails if it is longer than [`CMDLINE_MAX`] or is not printable ASCII.
    pub fn check(&self) -> Result<(), Fault> {
        let bad = |why: &str| Err(Fault::BootSource(format!("The kernel command line is invalid: {why}")));
        let args = self.args();
        if args.len() >= CMDLINE_MAX {
            return bad(&format!(
                "it has {} bytes; the limit is {}.",
                args.len(),
                CMDLINE_MAX - 1
            ));
        }
        if !args.bytes().all(|b| (b' '..=b'~').contains(&b)) {
            return bad("it contains a character that is not printable ASCII.");
        }
        Ok(())
    }
}

/// The page type that backs guest memory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum HugePages {
    /// Pages of 4 KiB.
    #[default]
    None,
    /// Pages of 2 MiB from hugetlbfs.
    #[serde(rename = "2M")]
    TwoMiB,
    /// Transparent huge pages.
    Transparent,
}

/// A CPU template that is known by name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CpuTemplate {
    /// Intel: instances of the c3 family.
    C3,
    /// Intel: instances of the t2 family.
    T2,
    /// Intel: as T2, between Skylake and Cascade Lake.
    T2S,
    /// Intel: as T2, from Cascade Lake on.
    T2CL,
    /// AMD: features of T2.
    T2A,
    /// Arm: Neoverse V1.
    V1N1,
    /// The host's CPU as it is.
    None,
}

/// `MachineConfiguration`: processors and memory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Machine {
    /// vCPUs, 1 to [`MAX_VCPUS`]; 1 or an even number with `smt`.
    pub vcpu_count: u8,
    /// Memory in MiB.
    pub mem_size_mib: u64,
    /// Whether vCPUs are shown as threads of cores.
    #[serde(default)]
    pub smt: bool,
    /// A template by name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_template: Option<CpuTemplate>,
    /// Whether dirty pages are tracked, for diff snapshots.
    #[serde(default)]
    pub track_dirty_pages: bool,
    /// The page type that backs guest memory.
    #[serde(default)]
    pub huge_pages: HugePages,
}

impl Default for Machine {
    fn default() -> Machine {
        Machine {
            vcpu_count: 1,
            mem_size_mib: DEFAULT_MEM_MIB,
            smt: false,
            cpu_template: None,
            track_dirty_pages: false,
            huge_pages: HugePages::None,
        }
    }
}

impl Machine {
    /// Returns the update that applies this configuration.
    pub(crate) fn to_update(&self) -> MachineUpdate {
        MachineUpdate {
            vcpu_count: Some(self.vcpu_count),
            mem_size_mib: Some(self.mem_size_mib),
            smt: Some(self.smt),
            cpu_template: self.cpu_template,
            track_dirty_pages: Some(self.track_dirty_pages),
            huge_pages: Some(self.huge_pages),
        }
    }

    /// Validates the configuration.
    ///
    /// # Errors
    /// vCPUs or memory are out of range, memory is not a multiple of the page size, or the template is for Arm.
    pub fn check(&self) -> Result<(), Fault> {
        let bad = |why: &str| Err(Fault::Machine(why.to_owned()));
        let odd = self.smt && self.vcpu_count > 1 && !self.vcpu_count.is_multiple_of(2);
        if self.vcpu_count == 0 || self.vcpu_count > MAX_VCPUS || odd {
            return bad(
                "The number of vCPUs must be greater than 0, at most 32 and must be 1 or an even number if SMT is enabled.",
            );
        }
        let step = if self.huge_pages == HugePages::None { 1 } else { 2 };
        if self.mem_size_mib == 0 || !self.mem_size_mib.is_multiple_of(step) {
            return bad("The memory size (MiB) is either 0, or not a multiple of the configured page size.");
        }
        if self.mem_size_mib > MAX_MEM_MIB {
            return bad(&format!("The memory size (MiB) is above {MAX_MEM_MIB}."));
        }
        if self.cpu_template == Some(CpuTemplate::V1N1) {
            return bad("The CPU template V1N1 is only available on aarch64.");
        }
        Ok(())
    }
}

/// `PATCH /machine-config`. Omitted fields keep their values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MachineUpdate {
    /// vCPUs.
    pub vcpu_count: Option<u8>,
    /// Memory in MiB.
    pub mem_size_mib: Option<u64>,
    /// Whether vCPUs are shown as threads of cores.
    pub smt: Option<bool>,
    /// A template by name.
    pub cpu_template: Option<CpuTemplate>,
    /// Whether dirty pages are tracked.
    pub track_dirty_pages: Option<bool>,
    /// The page type that backs guest memory.
    pub huge_pages: Option<HugePages>,
}

impl MachineUpdate {
    /// The machine with these changes.
    pub fn over(&self, old: &Machine) -> Machine {
        Machine {
            vcpu_count: self.vcpu_count.unwrap_or(old.vcpu_count),
            mem_size_mib: self.mem_size_mib.unwrap_or(old.mem_size_mib),
            smt: self.smt.unwrap_or(old.smt),
            cpu_template: match self.cpu_template {
                Some(CpuTemplate::None) => None,
                Some(t) => Some(t),
                None => old.cpu_template,
            },
            track_dirty_pages: self.track_dirty_pages.unwrap_or(old.track_dirty_pages),
            huge_pages: self.huge_pages.unwrap_or(old.huge_pages),
        }
    }
}

/// `TokenBucket`: a sustained rate and an optional initial burst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TokenBucket {
    /// Tokens the bucket holds: bytes or operations.
    pub size: u64,
    /// Tokens on top that are never refilled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub one_time_burst: Option<u64>,
    /// Milliseconds in which an empty bucket becomes full.
    pub refill_time: u64,
}

/// `RateLimiter`: bytes and operations. A bucket of size or time 0 does not limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RateLimiter {
    /// Bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<TokenBucket>,
    /// Operations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ops: Option<TokenBucket>,
}

/// A drive's caching mode.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CacheType {
    /// Flush is not offered to the guest.
    #[default]
    Unsafe,
    /// A guest flush syncs the file.
    Writeback,
}

/// A drive's I/O engine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum IoEngine {
    /// Blocking system calls.
    #[default]
    Sync,
    /// By io_uring.
    Async,
}

/// `Drive`: a block device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Drive {
    /// Its name.
    pub drive_id: String,
    /// Whether the kernel mounts it as the root file system.
    pub is_root_device: bool,
    /// The partition to mount, by its unique id.
    pub partuuid: Option<String>,
    /// The caching mode.
    #[serde(default)]
    pub cache_type: CacheType,
    /// Whether the drive is read-only.
    pub is_read_only: Option<bool>,
    /// Its file.
    pub path_on_host: Option<String>,
    /// The rate limiter.
    pub rate_limiter: Option<RateLimiter>,
    /// The I/O engine.
    pub io_engine: Option<IoEngine>,
    /// The socket of a vhost-user backend.
    pub socket: Option<String>,
}

impl Drive {
    /// Validates the drive.
    ///
    /// # Errors
    /// Not exactly one of file and socket is given, or it uses vhost-user or io_uring, which are unsupported.
    pub fn check(&self) -> Result<(), Fault> {
        let bad = |why: &str| Err(Fault::Drive(format!("Unable to create the virtio block device: {why}")));
        match (&self.path_on_host, &self.socket) {
            (Some(_), None) => {}
            (None, Some(_)) => return Err(Fault::NotSupported("vhost-user drives (`socket`).".to_owned())),
            _ => return bad("Exactly one of `path_on_host` and `socket` must be given."),
        }
        if self.io_engine == Some(IoEngine::Async) {
            return Err(Fault::NotSupported(
                "the io_engine `Async` (io_uring); use `Sync`.".to_owned(),
            ));
        }
        Ok(())
    }

    /// Returns whether the drive is read-only.
    pub fn read_only(&self) -> bool {
        self.is_read_only.unwrap_or(false)
    }
}

/// `PATCH /drives/{id}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DriveUpdate {
    /// Its name.
    pub drive_id: String,
    /// The new backing file.
    pub path_on_host: Option<String>,
    /// The new rate limiter.
    pub rate_limiter: Option<RateLimiter>,
}

/// `NetworkInterface`: a network device on a tap.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkInterface {
    /// Its name.
    pub iface_id: String,
    /// The tap's name on the host.
    pub host_dev_name: String,
    /// The guest's address.
    pub guest_mac: Option<Mac>,
    /// The MTU advertised to the guest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mtu: Option<u16>,
    /// The receive rate limiter.
    pub rx_rate_limiter: Option<RateLimiter>,
    /// The transmit rate limiter.
    pub tx_rate_limiter: Option<RateLimiter>,
}

/// `PATCH /network-interfaces/{id}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkUpdate {
    /// Its name.
    pub iface_id: String,
    /// The receive rate limiter.
    pub rx_rate_limiter: Option<RateLimiter>,
    /// The transmit rate limiter.
    pub tx_rate_limiter: Option<RateLimiter>,
}

/// An Ethernet address, written `06:00:ac:10:00:02`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Mac(pub [u8; 6]);

impl std::fmt::Display for Mac {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}")
    }
}

impl std::str::FromStr for Mac {
    type Err = String;

    fn from_str(s: &str) -> Result<Mac, String> {
        let bad = || format!("invalid Ethernet address `{s}`: expected six pairs of hex digits");
        let mut out = [0; 6];
        let mut parts = s.split(':');
        for byte in &mut out {
            let part = parts.next().ok_or_else(bad)?;
            if part.len() != 2 || !part.bytes().all(|b| b.is_ascii_hexdigit()) {
                return Err(bad());
            }
            *byte = u8::from_str_radix(part, 16).map_err(|_| bad())?;
        }
        if parts.next().is_some() {
            Err(bad())
        } else {
            Ok(Mac(out))
        }
    }
}

impl Serialize for Mac {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Mac {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Mac, D::Error> {
        String::deserialize(d)?.parse().map_err(serde::de::Error::custom)
    }
}

/// `Vsock`: a socket between host and guest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Vsock {
    /// Deprecated, and ignored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vsock_id: Option<String>,
    /// The guest's context ID, at least 3.
    pub guest_cid: u32,
    /// The unix socket on the host.
    pub uds_path: String,
}

impl Vsock {
    /// Validates the CID and socket path.
    /// Fails if the CID is reserved, or the path is empty or too long for a Unix socket.
    pub fn check(&self) -> Result<(), Fault> {
        if self.guest_cid < 3 || self.guest_cid == u32::MAX {
            return Err(Fault::Vsock(format!(
                "Cannot create vsock device: the guest_cid {} is reserved; the minimum is 3.",
                self.guest_cid
            )));
        }
        // `sun_path` has 108 bytes, including the NUL.
        if self.uds_path.is_empty() || self.uds_path.len() > 107 {
            return Err(Fault::Vsock(
                "Cannot create backend for vsock device: the path of the socket must have 1 to 107 bytes.".to_owned(),
            ));
        }
        Ok(())
    }
}

/// `Balloon`: a device for reclaiming guest memory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Balloon {
    /// Target size in MiB.
    pub amount_mib: u32,
    /// Whether the guest may deflate the balloon when it runs out of memory.
    pub deflate_on_oom: bool,
    /// Seconds between statistics, 0 for none.
    #[serde(default)]
    pub stats_polling_interval_s: u16,
    /// Whether free page hinting is enabled.
    #[serde(default)]
    pub free_page_hinting: bool,
    /// Whether free page reporting is enabled.
    #[serde(default)]
    pub free_page_reporting: bool,
}

/// `PATCH /balloon`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BalloonUpdate {
    /// Target size in MiB.
    pub amount_mib: u32,
}

/// `PATCH /balloon/statistics`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BalloonStatsUpdate {
    /// Seconds between statistics, 0 for none.
    pub stats_polling_interval_s: u16,
}

/// `EntropyDevice`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entropy {
    /// The rate limiter.
    pub rate_limiter: Option<RateLimiter>,
}

/// `SerialDevice`: where the console's output goes besides the pane.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Serial {
    /// A file or named pipe.
    pub serial_out_path: Option<String>,
    /// The output rate limit, in bytes.
    pub rate_limiter: Option<TokenBucket>,
}

/// The MMDS protocol version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MmdsVersion {
    /// Plain requests.
    #[default]
    V1,
    /// Requests with a token.
    V2,
}

/// `MmdsConfig`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mmds {
    /// The protocol version.
    #[serde(default)]
    pub version: MmdsVersion,
    /// The interfaces that reach it.
    pub network_interfaces: Vec<String>,
    /// Its address; 169.254.169.254 if there is none.
    pub ipv4_address: Option<Ipv4Addr>,
    /// Whether responses always use EC2's IMDS format, regardless of `Accept`.
    #[serde(default)]
    pub imds_compat: bool,
}

impl Mmds {
    /// Its address.
    pub fn address(&self) -> Ipv4Addr {
        self.ipv4_address.unwrap_or(Ipv4Addr::new(169, 254, 169, 254))
    }

    /// Validates the configuration against the machine's interfaces.
    /// Fails if the interface list is empty or has an unknown ID, or the address is not link-local.
    pub fn check(&self, interfaces: &[NetworkInterface]) -> Result<(), Fault> {
        let bad = |why: &str| Err(Fault::MmdsConfig(why.to_owned()));
        if self.network_interfaces.is_empty() {
            return bad("The list of network interface IDs that allow forwarding MMDS requests is empty.");
        }
        // RFC 3927: the first and the last 256 addresses are reserved.
        let [a, b, c, _] = self.address().octets();
        if (a, b) != (169, 254) || c == 0 || c == 255 {
            return bad("The MMDS IPv4 address is not link local.");
        }
        let known = |id: &String| interfaces.iter().any(|i| i.iface_id == *id);
        if !self.network_interfaces.iter().all(known) {
            return bad(
                "The list of network interface IDs provided contains at least one ID that does not correspond to any existing network interface.",
            );
        }
        Ok(())
    }
}

/// The log level.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Level {
    /// Nothing.
    #[serde(alias = "OFF")]
    Off,
    /// Errors.
    #[serde(alias = "ERROR")]
    Error,
    /// Warnings.
    #[serde(alias = "WARNING", alias = "WARN", alias = "Warn")]
    Warning,
    /// Normal events.
    #[default]
    #[serde(alias = "INFO")]
    Info,
    /// Details.
    #[serde(alias = "DEBUG")]
    Debug,
    /// Everything.
    #[serde(alias = "TRACE")]
    Trace,
}

/// `Logger`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Logger {
    /// A file or named pipe.
    pub log_path: Option<String>,
    /// The log level.
    pub level: Option<Level>,
    /// Whether each line has its level.
    pub show_level: Option<bool>,
    /// Whether each line includes its origin.
    pub show_log_origin: Option<bool>,
    /// Log only messages from this module.
    pub module: Option<String>,
}

/// `Metrics`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Metrics {
    /// A file or named pipe.
    pub metrics_path: String,
    /// Whether each line gets the machine's ID as `id`. Not part of `GET /vm/config` or of a snapshot.
    #[serde(default, skip_serializing)]
    pub emit_id: bool,
    /// Labels that each line gets as `properties`. Not part of `GET /vm/config` or of a snapshot.
    #[serde(default, skip_serializing)]
    pub properties: Option<std::collections::BTreeMap<String, String>>,
}
