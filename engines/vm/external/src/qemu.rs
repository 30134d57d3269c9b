//! Describes a guest from QEMU's command line.

use serde_json::Value;

use crate::{
    Disk, Guest, Interface,
    channel::{Monitor, Serial, Socket},
    files,
    process::Process,
    setup::Setup,
};

const DEFAULT_MEMORY_MIB: u64 = 128;

/// The value of a flag: `first,key=value,…`, or a JSON object, whose nested keys are joined with dots.
#[derive(Default)]
struct Options {
    first: String,
    pairs: Vec<(String, String)>,
}

impl Options {
    fn parse(text: &str) -> Self {
        let mut options = Self::default();
        if text.starts_with('{') {
            options.flatten("", &serde_json::from_str(text).unwrap_or_default());
            return options;
        }
        for (index, part) in text.replace(",,", "\0").split(',').enumerate() {
            let part = part.replace('\0', ",");
            match part.split_once('=') {
                Some((key, value)) => options.pairs.push((key.to_owned(), value.to_owned())),
                None if index == 0 => options.first = part,
                None => options.pairs.push((part, "on".to_owned())),
            }
        }
        options
    }

    fn flatten(&mut self, prefix: &str, object: &Value) {
        for (key, value) in object.as_object().into_iter().flatten() {
            match value {
                Value::Object(_) => self.flatten(&format!("{prefix}{key}."), value),
                Value::String(text) => self.pairs.push((format!("{prefix}{key}"), text.clone())),
                _ => self.pairs.push((format!("{prefix}{key}"), value.to_string())),
            }
        }
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.pairs
            .iter()
            .rfind(|(name, _)| name == key)
            .map(|(_, value)| &**value)
    }

    fn owned(&self, key: &str) -> Option<String> {
        self.get(key).map(str::to_owned)
    }

    /// Returns the value whose key may be left out in the first place.
    fn main(&self, key: &str) -> Option<&str> {
        self.get(key).or(Some(&self.first)).filter(|it| !it.is_empty())
    }

    fn is_on(&self, key: &str) -> bool {
        matches!(self.get(key), Some("on" | "yes" | "true"))
    }
}

/// The flags, each without its dashes and with the argument after it.
struct CommandLine<'a>(Vec<(&'a str, &'a str)>);

/// The host's side of a character device.
#[derive(Default)]
struct Chardev {
    serial: Option<Serial>,
    log: Option<String>,
    /// The path of a FIFO, without `.in` or `.out`.
    pipe: Option<String>,
    is_stdio: bool,
    is_multiplexed: bool,
}

impl<'a> CommandLine<'a> {
    fn new(args: &'a [String]) -> Self {
        let value = |index| args.get(index).map_or("", String::as_str);
        let flags = args.iter().enumerate().filter(|(_, it)| it.starts_with('-'));
        Self(
            flags
                .map(|(at, it)| (it.trim_start_matches('-'), value(at + 1)))
                .collect(),
        )
    }

    fn values(&self, flag: &str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |it| it.0 == flag).map(|it| it.1)
    }

    fn all(&self, flag: &str) -> impl Iterator<Item = Options> {
        self.values(flag).map(Options::parse)
    }

    fn last(&self, flag: &str) -> Options {
        self.all(flag).last().unwrap_or_default()
    }

    /// Parses the value of `-serial` or `-monitor`. QEMU calls a device without an ID `label`.
    fn chardev(&self, text: &str, label: &str) -> Chardev {
        let short = Options::parse(text.trim_start_matches("mon:"));
        let (mut kind, mut address) = short.first.split_once(':').unwrap_or((&short.first, ""));
        let declared = self
            .all("chardev")
            .find(|it| kind == "chardev" && it.get("id") == Some(address));
        if let Some(options) = &declared {
            address = options.get("path").or(options.get("port")).unwrap_or_default();
            kind = match options.main("backend").unwrap_or_default() {
                "socket" if options.get("path").is_some() => "unix",
                "socket" => "tcp",
                other => other,
            };
        }
        let options = declared.as_ref().unwrap_or(&short);
        let is_plain_server =
            options.is_on("server") && !options.is_on("websocket") && options.get("tls-creds").is_none();
        let socket = match kind {
            "unix" => Some(Socket::Unix(address.to_owned())),
            "tcp" | "telnet" => address
                .rsplit(':')
                .next()
                .and_then(|it| it.parse().ok())
                .map(Socket::Tcp),
            _ => None,
        };
        let is_telnet = kind == "telnet" || options.is_on("telnet");
        let socket = socket
            .filter(|_| is_plain_server)
            .map(|socket| Serial::Socket { socket, is_telnet });
        Chardev {
            serial: socket.or((kind == "pty").then(|| Serial::Pty(options.get("id").unwrap_or(label).to_owned()))),
            log: options
                .owned("logfile")
                .or((kind == "file").then(|| address.to_owned())),
            pipe: (kind == "pipe").then(|| address.to_owned()),
            is_stdio: kind == "stdio",
            is_multiplexed: text.starts_with("mon:") || options.is_on("mux"),
        }
    }

    fn serial_ports(&self) -> Vec<Chardev> {
        let numbered = self.values("serial").enumerate();
        let mut ports = Vec::from_iter(numbered.map(|(index, it)| self.chardev(it, &format!("serial{index}"))));
        for device in self.all("device") {
            if let (Some("isa-serial" | "pci-serial" | "virtconsole"), Some(id)) =
                (device.main("driver"), device.get("chardev"))
            {
                ports.push(self.chardev(&format!("chardev:{id}"), id));
            }
        }
        if ports.is_empty() && self.values("nographic").count() > 0 && self.values("nodefaults").count() == 0 {
            ports.push(self.chardev("stdio", ""));
        }
        ports
    }

    fn monitors(&self) -> Vec<Monitor> {
        let monitor = |&(flag, value): &(&str, &str)| {
            let (device, is_qmp) = match flag {
                "qmp" | "qmp-pretty" | "monitor" => (self.chardev(value, ""), flag != "monitor"),
                "mon" => {
                    let options = Options::parse(value);
                    let device = self.chardev(&format!("chardev:{}", options.main("chardev")?), "");
                    (device, options.get("mode") == Some("control"))
                }
                _ => return None,
            };
            match device.serial? {
                // On a multiplexed device, commands would be typed into the guest.
                Serial::Socket { socket, .. } if !device.is_multiplexed => Some(Monitor { socket, is_qmp }),
                _ => None,
            }
        };
        let mut monitors = Vec::from_iter(self.0.iter().filter_map(monitor));
        monitors.sort_by_key(|it| !it.is_qmp);
        monitors
    }

    fn disks(&self) -> Vec<Disk> {
        let disk = |&(flag, value): &(&str, &str)| {
            let mut disk = Disk::default();
            if ["hda", "hdb", "hdc", "hdd", "cdrom"].contains(&flag) {
                (disk.target, disk.path, disk.read_only) = (flag.to_owned(), value.to_owned(), flag == "cdrom");
                return Some(disk);
            }
            let options = ["drive", "blockdev"].contains(&flag).then(|| Options::parse(value))?;
            let is_path = |key: &str| key.ends_with("filename") || (flag, key) == ("drive", "file");
            let (key, path) = options
                .pairs
                .iter()
                .find(|(key, _)| is_path(key) && !key.contains("backing"))?;
            let node = options.get("node-name");
            let parent = self.all("blockdev").find(|it| node.is_some() && it.get("file") == node);
            let top = parent.as_ref().unwrap_or(&options);
            let driver = || {
                top.owned(&format!(
                    "{}driver",
                    key.strip_suffix("file.filename").unwrap_or_default()
                ))
            };
            disk.path.clone_from(path);
            disk.target = ["id", "node-name", "if"]
                .iter()
                .find_map(|it| top.get(it))
                .unwrap_or(flag)
                .to_owned();
            disk.format = top.owned("format").or_else(driver).map(|it| it.replace("file", "raw"));
            disk.read_only = top.is_on("readonly") || top.is_on("read-only") || top.get("media") == Some("cdrom");
            (top.get("if") != Some("pflash")).then_some(disk)
        };
        self.0.iter().filter_map(disk).collect()
    }

    fn interfaces(&self) -> Vec<Interface> {
        let interface = |backend: Options| {
            let (kind, id) = (
                backend.main("type").filter(|it| !["none", "nic"].contains(it))?,
                backend.get("id"),
            );
            let device = self.all("device").find(|it| id.is_some() && it.get("netdev") == id);
            let details = backend.pairs.iter().filter(|(key, _)| key == "br" || key == "hostfwd");
            Some(Interface {
                mac: device.as_ref().unwrap_or(&backend).get("mac").map(str::to_lowercase),
                device: backend.owned("ifname"),
                source: details.fold(kind.to_owned(), |text, (_, value)| format!("{text} {value}")),
                ..Interface::default()
            })
        };
        let backends = self.all("netdev").chain(self.all("nic")).chain(self.all("net"));
        backends.filter_map(interface).collect()
    }

    fn setup(&self, program: &str) -> Setup {
        let has = |flag| self.values(flag).next().is_some();
        let machine = self
            .all("machine")
            .chain(self.all("M"))
            .find_map(|options| options.main("type").map(str::to_owned));
        let is_pc = program.contains("86") && machine.is_none_or(|name| name.starts_with("pc") || name == "q35");
        let other_boots = [
            "kernel",
            "bios",
            "pflash",
            "fda",
            "readconfig",
            "boot",
            "incoming",
            "loadvm",
        ];
        // These disks have no file, and so are not listed.
        let has_unlisted_disk = self.values("blockdev").chain(self.values("device")).any(|value| {
            ["rbd", "nbd", "iscsi", "gluster", "vhost-user-blk", "vhost-scsi"]
                .iter()
                .any(|driver| value.contains(driver))
        });
        let has_other_boot = has_unlisted_disk
            || other_boots.into_iter().any(has)
            || self.0.iter().any(|(_, value)| {
                ["pflash", "bootindex", "vfio", "bootfile"]
                    .iter()
                    .any(|word| value.contains(word))
            });
        Setup {
            kernel_arguments: has("kernel").then(|| self.values("append").last().unwrap_or_default().to_owned()),
            has_bios_boot: is_pc && !has_other_boot,
            ..Setup::default()
        }
    }

    fn vcpus(&self) -> Option<u64> {
        let smp = self.last("smp");
        if let Some(count) = smp.main("cpus").or(smp.get("maxcpus")) {
            return count.parse().ok();
        }
        smp.pairs
            .iter()
            .try_fold(1u64, |all, (_, it)| all.checked_mul(it.parse().ok()?))
    }

    fn memory_mib(&self) -> Option<u64> {
        let memory = self.last("m");
        let Some(size) = memory.main("size") else {
            return self
                .values("object")
                .all(|it| !it.contains("memory-backend"))
                .then_some(DEFAULT_MEMORY_MIB);
        };
        let (number, unit) = size.split_at(size.find(char::is_alphabetic).unwrap_or(size.len()));
        let power = "BKMGT".find(unit.chars().next().unwrap_or('M').to_ascii_uppercase())?;
        Some((number.parse::<f64>().ok()? * 1024f64.powi(power as i32 - 2)) as u64)
    }
}

/// Returns a redacted command line with one flag on each line.
pub(crate) fn definition(process: &Process) -> String {
    let separated = process
        .args
        .iter()
        .flat_map(|it| [if it.starts_with('-') { "\n" } else { " " }, it]);
    files::redact(String::from_iter(separated).trim())
}

/// Returns a process as `socat[812]`, with the name of its guest if it runs one.
pub(crate) fn label(pid: u32) -> String {
    let label = crate::process::label(pid);
    match Process::read(pid).filter(|process| process.kind().is_some()) {
        Some(process) => format!("{label} (guest {})", describe(&process).name),
        None => label,
    }
}

/// Notes where a console on standard output goes.
pub(crate) fn use_stdio(guest: &mut Guest, process: &Process) {
    guest.console_log = guest.console_log.take().or_else(|| process.output_file(1));
    let output = std::fs::read_link(process.entry("fd/1")).map(|it| it.display().to_string());
    guest.terminal = output
        .ok()
        .filter(|it| it.starts_with("/dev/pts/") || it.starts_with("/dev/tty"));
}

/// Returns the FIFOs of a QEMU's serial ports, as its command line names them.
pub(crate) fn serial_pipes(process: &Process) -> Vec<String> {
    let ports = CommandLine::new(&process.args).serial_ports();
    ports.into_iter().filter_map(|port| port.pipe).collect()
}

pub(crate) fn describe(process: &Process) -> Guest {
    let line = CommandLine::new(&process.args);
    let (mut disks, ports) = (line.disks(), line.serial_ports());
    // An argument that follows no flag is the first disk.
    let bare = process
        .args
        .windows(2)
        .filter(|pair| pair.iter().all(|it| !it.starts_with('-')));
    disks.extend(bare.map(|pair| Disk {
        target: "hda".to_owned(),
        path: pair[1].clone(),
        ..Disk::default()
    }));
    for disk in &mut disks {
        let is_remote = disk.path.split('/').next().is_some_and(|it| it.contains(':'));
        disk.path = if is_remote {
            files::redact(&disk.path)
        } else {
            process.resolve(&disk.path)
        };
    }
    let name = line.last("name").main("guest").map(str::to_owned);
    let mut guest = Guest {
        id: format!("qemu:{}", process.pid),
        name: name.unwrap_or_else(|| format!("qemu-{}", process.pid)),
        uuid: line.values("uuid").last().map(str::to_owned),
        display: line.all("vnc").last().map(|it| format!("vnc {}", it.first)),
        console_log: ports.iter().find_map(|it| Some(process.resolve(it.log.as_ref()?))),
        manager_log: process
            .flag("-D")
            .map(|it| process.resolve(it))
            .or_else(|| process.output_file(2)),
        definition: definition(process),
        proxmox_id: process.flag("-pidfile").and_then(|path| {
            path.split_once("/run/qemu-server/")?
                .1
                .strip_suffix(".pid")?
                .parse()
                .ok()
        }),
        ..Guest::default()
    };
    guest.access.setup = line.setup(process.args.first().map_or("", String::as_str)).into();
    // A configuration file can change any of these.
    if line.values("readconfig").count() == 0 || line.values("m").count() > 0 {
        (guest.vcpus, guest.mem_size_mib) = (line.vcpus(), line.memory_mib());
        (guest.disks, guest.interfaces) = (Some(disks), Some(line.interfaces()));
    }
    // A script or a helper has chosen the name of the tap.
    if let Some([interface]) = guest.interfaces.as_deref_mut()
        && interface.device.is_none()
    {
        interface.device = process.tap();
    }
    if line.all("chardev").any(|it| it.get("id") == Some("charmonitor")) {
        guest.console_log = None;
        guest.uncontrollable = Some("it belongs to a libvirt that cannot be read, such as another user's".to_owned());
        return guest;
    }
    if ports.iter().any(|it| it.is_stdio) {
        use_stdio(&mut guest, process);
    }
    if let Some(port) = ports.into_iter().find(|it| it.serial.is_some()) {
        (guest.access.serial, guest.access.is_multiplexed) = (port.serial, port.is_multiplexed);
    }
    guest.access.monitors = line.monitors();
    if guest.access.monitors.is_empty() {
        guest.uncontrollable = Some("it has no monitor socket; add -qmp unix:PATH,server=on,wait=off".to_owned());
    }
    guest
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guest(line: &str) -> Guest {
        let mut process = Process::default();
        process.args = line.split_whitespace().map(str::to_owned).collect();
        describe(&process)
    }

    #[test]
    fn a_command_line_in_the_style_of_proxmox_is_read() {
        let guest = guest(
            "kvm -id 100 -name a,,b,debug-threads=on -chardev socket,id=qmp,path=/q,server=on,wait=off
             -mon chardev=qmp,mode=control -chardev socket,id=event,path=/e,reconnect=5 -mon chardev=event,mode=control
             -smp sockets=2,cores=3 -m 1.5G -chardev socket,id=s,path=/s,server=on,logfile=/l
             -device isa-serial,chardev=s -drive file=/d,if=none,id=scsi0,format=raw
             -netdev type=tap,id=n,ifname=tap100i0 -device virtio-net-pci,mac=BC:24:11:00:00:01,netdev=n",
        );
        assert_eq!(
            (&*guest.name, guest.vcpus, guest.mem_size_mib),
            ("a,b", Some(6), Some(1536))
        );
        assert_eq!(
            guest.access.monitors,
            [Monitor {
                socket: Socket::Unix("/q".to_owned()),
                is_qmp: true
            }]
        );
        assert_eq!(guest.access.serial.unwrap().to_string(), "/s");
        assert_eq!(guest.console_log.unwrap(), "/l");
        assert_eq!(guest.disks.unwrap()[0].target, "scsi0");
        assert_eq!(guest.interfaces.unwrap()[0].mac.as_deref(), Some("bc:24:11:00:00:01"));
    }

    #[test]
    fn a_guest_of_proxmox_is_read_but_never_changed() {
        let with_pidfile = |path| guest(&format!("kvm -qmp unix:/q,server=on,wait=off -pidfile {path}"));
        let (managed, operation) = (with_pidfile("/var/run/qemu-server/100.pid"), crate::Operation::ForceOff);
        assert_eq!(managed.uncontrollable, None);
        assert!(managed.refusal(operation).unwrap().contains("`qm stop 100`"));
        assert_eq!(with_pidfile("/run/100.pid").refusal(operation), None);
    }

    #[test]
    fn block_nodes_are_joined_into_disks() {
        let guest = guest(
            r#"qemu /c -blockdev {"driver":"file","filename":"/a","node-name":"s"} -blockdev driver=qcow2,file=s,node-name=f
               -blockdev {"driver":"vmdk","file":{"driver":"file","filename":"/b"}}"#,
        );
        let disks = Vec::from_iter(guest.disks.iter().flatten().map(|it| (&*it.path, it.format.as_deref())));
        assert_eq!(disks, [("/a", Some("qcow2")), ("/b", Some("vmdk")), ("/c", None)]);
    }

    #[test]
    fn shared_monitors_and_those_of_libvirt_are_never_used() {
        for line in [
            "qemu -chardev socket,id=c,path=/s,server=on,mux=on -mon c -serial chardev:c",
            "qemu -chardev socket,id=charmonitor,path=/s,server=on -mon chardev=charmonitor,mode=control",
        ] {
            assert!(guest(line).access.monitors.is_empty() && guest(line).uncontrollable.is_some());
        }
    }

    #[test]
    fn a_disk_on_the_network_may_boot() {
        assert!(guest("qemu-system-x86_64 -hda /a").access.setup.has_bios_boot);
        assert!(
            !guest("qemu-system-x86_64 -blockdev driver=rbd,pool=p,image=a")
                .access
                .setup
                .has_bios_boot
        );
    }
}
