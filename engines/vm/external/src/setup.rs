//! The things on the host that a guest's definition needs, beside its disks.

use std::net::IpAddr;

use roxmltree::Node;

use crate::xml::{attribute, child, text};

/// The host's side of a network interface.
#[derive(Debug, Clone, Default)]
pub(crate) struct Attachment {
    /// The name of libvirt's network.
    pub(crate) network: Option<String>,
    pub(crate) bridge: Option<String>,
    /// The interface under a macvtap.
    pub(crate) parent: Option<String>,
    /// Whether the virtual cable is unplugged.
    pub(crate) is_link_down: bool,
    /// The IDs of the VLANs that libvirt sets on the bridge's port.
    pub(crate) vlans: Vec<u16>,
}

/// A file, device or directory.
#[derive(Debug, Clone)]
pub(crate) struct NeededFile {
    /// Its use, such as `kernel`.
    pub(crate) role: String,
    pub(crate) path: String,
}

/// A TCP port on which QEMU listens.
#[derive(Debug, Clone)]
pub(crate) struct NeededPort {
    pub(crate) role: String,
    pub(crate) number: u16,
    pub(crate) address: Option<IpAddr>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Setup {
    pub(crate) files: Vec<NeededFile>,
    pub(crate) ports: Vec<NeededPort>,
    /// One for each of a domain's interfaces, in their order.
    pub(crate) attachments: Vec<Attachment>,
    pub(crate) pools: Vec<String>,
    pub(crate) nvram: Option<String>,
    /// The file from which libvirt copies a missing NVRAM.
    pub(crate) nvram_template: Option<String>,
    /// The targets of the disks without which it starts too.
    pub(crate) optional_disks: Vec<String>,
    /// The names of libvirt's network filters.
    pub(crate) filters: Vec<String>,
    /// The vendor and product IDs of the host's USB devices that it needs, as sysfs writes them.
    pub(crate) usb_devices: Vec<[String; 2]>,
    pub(crate) has_emulated_tpm: bool,
    /// The greatest of the first host CPUs in the sets to which it is pinned.
    pub(crate) pinned_cpu: Option<u32>,
    pub(crate) needs_kvm: bool,
    pub(crate) emulator: Option<String>,
    pub(crate) machine: Option<String>,
    pub(crate) cpu_model: Option<String>,
    pub(crate) has_huge_pages: bool,
    /// The size of those pages, unless it is the host's default.
    pub(crate) huge_page_kib: Option<u64>,
    /// The kernel's arguments, if the host loads the kernel.
    pub(crate) kernel_arguments: Option<String>,
    /// Whether a PC's BIOS boots it, and not from the network.
    pub(crate) has_bios_boot: bool,
    /// Whether the console log also has earlier runs.
    pub(crate) appends_console: bool,
    /// The user for QEMU that the domain itself names.
    pub(crate) user: Option<String>,
    pub(crate) watchdog_action: Option<String>,
}

fn named<'a, 'i>(domain: Node<'a, 'i>, name: &'static str) -> impl Iterator<Item = Node<'a, 'i>> {
    domain.descendants().filter(move |node| node.has_tag_name(name))
}

fn attachment(node: Node<'_, '_>) -> Attachment {
    // A status file has the bridge to which a network has led.
    let source = |name| attribute(node, "source", name).or_else(|| attribute(child(node, "actual")?, "source", name));
    Attachment {
        network: source("network"),
        bridge: source("bridge"),
        parent: source("dev").filter(|_| node.attribute("type") == Some("direct")),
        is_link_down: attribute(node, "link", "state").is_some_and(|state| state == "down"),
        vlans: named(node, "tag")
            .filter_map(|tag| tag.attribute("id")?.parse().ok())
            .collect(),
    }
}

fn pci_path(address: Node<'_, '_>) -> Option<String> {
    let [domain, bus, slot, function] =
        ["domain", "bus", "slot", "function"].map(|name| address.attribute(name)?.strip_prefix("0x"));
    Some(format!(
        "/sys/bus/pci/devices/{}:{}:{}.{}",
        domain?, bus?, slot?, function?
    ))
}

fn usb_device(device: Node<'_, '_>) -> Option<[String; 2]> {
    let source = child(device, "source").filter(|source| source.attribute("startupPolicy") != Some("optional"))?;
    let id = |name| Some(attribute(source, name, "id")?.strip_prefix("0x")?.to_owned());
    Some([id("vendor")?, id("product")?])
}

fn files(domain: Node<'_, '_>) -> Vec<NeededFile> {
    let mut files = Vec::new();
    let mut add = |role: &str, path: Option<String>| {
        let role = role.to_owned();
        files.extend(
            path.filter(|path| path.starts_with('/'))
                .map(|path| NeededFile { role, path }),
        );
    };
    if let Some(os) = child(domain, "os") {
        for (role, element) in [
            ("kernel", "kernel"),
            ("initrd", "initrd"),
            ("device tree", "dtb"),
            ("firmware", "loader"),
        ] {
            add(role, text(os, element));
        }
    }
    add(
        "emulator",
        child(domain, "devices").and_then(|devices| text(devices, "emulator")),
    );
    for port in named(domain, "serial") {
        let output = attribute(port, "source", "path").filter(|_| port.attribute("type") == Some("file"));
        for path in [output, attribute(port, "log", "file")].into_iter().flatten() {
            add(
                "console log's directory",
                path.rsplit_once('/').map(|(directory, _)| directory.to_owned()),
            );
        }
    }
    for share in named(domain, "filesystem") {
        add("shared directory", attribute(share, "source", "dir"));
    }
    for device in named(domain, "hostdev").filter(|device| device.attribute("type") == Some("pci")) {
        add(
            "PCI device",
            child(device, "source").and_then(|source| pci_path(child(source, "address")?)),
        );
    }
    files
}

fn ports(domain: Node<'_, '_>) -> Vec<NeededPort> {
    let port = |role: String, number: &str, address: Option<&str>| {
        Some(NeededPort {
            role,
            number: number.parse().ok()?,
            address: address.and_then(|address| address.parse().ok()),
        })
    };
    let displays = named(domain, "graphics").filter(|node| node.attribute("autoport") != Some("yes"));
    let displays = displays.filter_map(|node| {
        port(
            node.attribute("type")?.to_uppercase(),
            node.attribute("port")?,
            node.attribute("listen"),
        )
    });
    let servers = named(domain, "serial").filter_map(|node| child(node, "source"));
    let servers = servers
        .filter(|source| source.attribute("mode") == Some("bind"))
        .filter_map(|source| {
            port(
                "serial".to_owned(),
                source.attribute("service")?,
                source.attribute("host"),
            )
        });
    let rules = named(domain, "arg").flat_map(|node| node.attribute("value").unwrap_or_default().split(','));
    let forwarded = rules.filter_map(|rule| {
        let (address, number) = rule.strip_prefix("hostfwd=tcp:")?.split('-').next()?.split_once(':')?;
        port("forwarded".to_owned(), number, Some(address))
    });
    displays.chain(servers).chain(forwarded).collect()
}

impl Setup {
    pub(crate) fn from_domain(domain: Node<'_, '_>) -> Self {
        let os = child(domain, "os");
        let os_text = |name| text(os?, name);
        let machine = os.and_then(|os| attribute(os, "type", "machine"));
        let is_pc = machine.as_ref().is_some_and(|name| name.starts_with("pc"));
        let has_other_boot = os_text("kernel").or_else(|| os_text("loader")).is_some()
            || os.is_some_and(|os| os.has_attribute("firmware"))
            || named(domain, "hostdev").next().is_some()
            || named(domain, "disk").any(|disk| {
                matches!(
                    disk.attribute("type"),
                    Some("network" | "nvme" | "vhostuser" | "vhostvdpa")
                )
            })
            || named(domain, "boot").any(|boot| {
                boot.attribute("dev") == Some("network") || boot.parent().is_some_and(|of| of.has_tag_name("interface"))
            });
        let is_optional = |disk: &Node<'_, '_>| {
            attribute(*disk, "source", "startupPolicy").is_some_and(|policy| policy == "optional")
        };
        let label = named(domain, "seclabel").find(|label| label.attribute("model") == Some("dac"));
        Self {
            files: files(domain),
            ports: ports(domain),
            attachments: named(domain, "interface")
                .filter(|node| node.parent().is_some_and(|parent| parent.has_tag_name("devices")))
                .map(attachment)
                .collect(),
            pools: named(domain, "disk")
                .filter_map(|disk| attribute(disk, "source", "pool"))
                .collect(),
            optional_disks: named(domain, "disk")
                .filter(is_optional)
                .filter_map(|disk| attribute(disk, "target", "dev"))
                .collect(),
            nvram: os_text("nvram").filter(|path| path.starts_with('/')),
            nvram_template: os.and_then(|os| attribute(os, "nvram", "template")),
            filters: named(domain, "filterref")
                .filter_map(|node| Some(node.attribute("filter")?.to_owned()))
                .collect(),
            usb_devices: named(domain, "hostdev").filter_map(usb_device).collect(),
            has_emulated_tpm: named(domain, "tpm")
                .any(|tpm| attribute(tpm, "backend", "type").is_some_and(|kind| kind == "emulator")),
            pinned_cpu: domain
                .descendants()
                .filter_map(|node| node.attribute("cpuset")?.split([',', '-']).next()?.parse().ok())
                .max(),
            needs_kvm: domain.attribute("type") == Some("kvm"),
            emulator: child(domain, "devices").and_then(|devices| text(devices, "emulator")),
            machine,
            cpu_model: child(domain, "cpu").and_then(|cpu| text(cpu, "model")),
            has_huge_pages: named(domain, "hugepages").next().is_some(),
            huge_page_kib: named(domain, "page").find_map(|page| page.attribute("size")?.parse().ok()),
            kernel_arguments: os_text("kernel").map(|_| os_text("cmdline").unwrap_or_default()),
            has_bios_boot: is_pc && !has_other_boot,
            appends_console: domain.descendants().any(|node| node.attribute("append") == Some("on")),
            user: label.and_then(|label| Some(text(label, "label")?.split(':').next()?.replace('+', ""))),
            watchdog_action: named(domain, "watchdog").find_map(|node| Some(node.attribute("action")?.to_owned())),
        }
    }
}
