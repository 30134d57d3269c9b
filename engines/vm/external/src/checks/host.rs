//! Finds the features, memory and ports that a domain needs and the host lacks.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    path::Path,
};

use qd_core::Bytes;
use qd_diagnosis::text;
use qd_host_model::evidence::ErrorClass;
use qd_inspect::{
    ProcessDir, kernel,
    sockets::{SocketFilter, read_table},
};
use roxmltree::Document;

use super::start::{Certainty, Obstacle};
use crate::{Guest, Manager, files, setup::NeededPort, socket::Client};

const SAVE_HEADER_BYTES: usize = 92;

pub(super) fn obstacles(guest: &Guest, root: &Path) -> Vec<Obstacle> {
    let setup = &guest.access.setup;
    let has_no_kvm = setup.needs_kvm && matches!(fs::exists(root.join("dev/kvm")), Ok(false));
    let kvm = has_no_kvm.then(|| {
        Obstacle::new(
            text!("it is a KVM domain, and this host has no /dev/kvm"),
            text!(
                "enable virtualization in the firmware and load kvm_intel or kvm_amd, or emulate it with type='qemu'"
            ),
        )
    });
    let is_inactive = |pool: &&String| {
        let status = root.join(format!("run/libvirt/storage/{pool}.xml"));
        guest.manager == Manager::Libvirt && matches!(fs::exists(status), Ok(false))
    };
    let pools = setup.pools.iter().filter(is_inactive).map(|pool| {
        let next = text!("run `virsh pool-start {}`", &*qd_os::text::shell_quote(pool));
        Obstacle::new(text!("its storage pool {} is not active", pool), next)
    });
    let single = [kvm, unsupported(guest, root), saved_state(guest), memory(guest)];
    let ports = setup.ports.iter().filter_map(|port| busy_port(port, guest));
    single.into_iter().flatten().chain(pools).chain(ports).collect()
}

/// Compares the machine type and the CPU model with what libvirt has cached about the emulator.
fn unsupported(guest: &Guest, root: &Path) -> Option<Obstacle> {
    let setup = &guest.access.setup;
    let emulator = setup.emulator.as_ref()?;
    let paths = files::list(&root.join("var/cache/libvirt/qemu/capabilities"), "xml").ok()?;
    let mut texts = paths.iter().filter_map(|path| files::read(path).ok());
    let xml = texts.find(|xml| xml.contains(&format!("<emulator>{emulator}</emulator>")))?;
    let document = Document::parse(&xml).ok()?;
    let accelerator = if setup.needs_kvm { "kvm" } else { "tcg" };
    let entries = |tag: &'static str| {
        let all = document.root_element().children();
        all.filter(move |node| node.has_tag_name(tag) && node.attribute("type") == Some(accelerator))
    };
    entries("machine").next()?;
    let machine = setup.machine.as_deref()?;
    if !entries("machine").any(|node| [node.attribute("name"), node.attribute("alias")].contains(&Some(machine))) {
        return Some(Obstacle::new(
            text!("{} does not support its machine type {}", emulator, machine),
            text!(
                "choose a machine type from `{} -machine help`, and set it {}",
                &*qd_os::text::shell_quote(emulator),
                guest.edit_hint()
            ),
        ));
    }
    let model = setup.cpu_model.as_deref()?;
    let reason = match entries("cpu").find(|node| node.attribute("name") == Some(model)) {
        None => text!("{} does not know its CPU model {}", emulator, model),
        Some(cpu) if cpu.attribute("usable") == Some("no") => {
            let blocker = crate::xml::attribute(cpu, "blocker", "name").unwrap_or_default();
            text!(
                "its CPU model {} needs features that this host lacks, such as {}",
                model,
                blocker
            )
        }
        Some(_) => return None,
    };
    // The definition may turn those features off, or allow another model.
    Some(
        Obstacle::new(reason, text!("choose a CPU model from `virsh domcapabilities`"))
            .with_certainty(Certainty::Guess),
    )
}

fn saved_state(guest: &Guest) -> Option<Obstacle> {
    let path = guest.access.save_file.as_ref()?;
    // libvirt itself discards a file that is shorter than its header.
    let mut start = [0; SAVE_HEADER_BYTES];
    std::io::Read::read_exact(&mut files::open(path).ok()?, &mut start).ok()?;
    let (state, certainty) = if start.starts_with(b"LibvirtQemud") {
        ("may not be restorable", Certainty::Guess)
    } else {
        ("is corrupt", Certainty::Certain)
    };
    let reason = text!("its managed-save image {} {}", path.display().to_string(), state);
    let next = text!(
        "if the saved memory may be lost, run `virsh managedsave-remove {}`",
        guest.virsh_name()
    );
    Some(Obstacle::new(reason, next).with_certainty(certainty))
}

fn memory(guest: &Guest) -> Option<Obstacle> {
    let (setup, table) = (&guest.access.setup, kernel::table("meminfo").ok()?);
    let needed = Bytes(guest.mem_size_mib?.checked_mul(1 << 20)?);
    let kib = |name: &str| {
        let rest = table.lines().find_map(|line| line.strip_prefix(name))?;
        rest.split_whitespace().next()?.parse::<u64>().ok()
    };
    if !setup.has_huge_pages {
        let available = Bytes(kib("MemAvailable:")? << 10);
        let reason = text!(
            "it needs {} of memory, and the host has only {} available",
            needed,
            available
        );
        let obstacle = Obstacle::new(reason, text!("give it less memory, or free some on the host"));
        // The kernel may overcommit.
        return (needed.0 > available.0).then(|| obstacle.with_certainty(Certainty::WithError(ErrorClass::Memory)));
    }
    let page_kib = setup.huge_page_kib.or_else(|| kib("Hugepagesize:"))?;
    let count = |name: &str| {
        let text = files::read(format!("/sys/kernel/mm/hugepages/hugepages-{page_kib}kB/{name}"));
        text.ok().and_then(|text| text.trim().parse::<u64>().ok()).unwrap_or(0)
    };
    let pages = count("free_hugepages").saturating_add(count("nr_overcommit_hugepages"));
    let free = Bytes(pages.saturating_mul(page_kib).saturating_mul(1024));
    let is_mounted = files::read("/proc/self/mounts").is_ok_and(|mounts| mounts.contains(" hugetlbfs "));
    let unmounted = if is_mounted { "" } else { "; hugetlbfs is not mounted" };
    let reason = text!("it needs {} of huge pages, and {} are free{}", needed, free, unmounted);
    let obstacle = Obstacle::new(
        reason,
        text!("raise vm.nr_hugepages and mount hugetlbfs, or remove its <hugepages>"),
    );
    match (needed.0 > free.0, is_mounted) {
        (true, _) => Some(obstacle),
        // Memory from memfd needs no mount.
        (false, false) => Some(obstacle.with_certainty(Certainty::Guess)),
        (false, true) => None,
    }
}

/// Names the process whose socket keeps another from binding a port. No `address` stands for all addresses.
pub(super) fn port_holder(filter: SocketFilter, port: u16, address: Option<IpAddr>) -> Option<String> {
    let mut holder = None;
    read_table(&ProcessDir::own().open(), filter, &mut |socket| {
        let overlaps = |local: SocketAddr| {
            let is_same = |own: IpAddr| own.is_unspecified() || own == local.ip();
            local.port() == port && (local.ip().is_unspecified() || address.is_none_or(is_same))
        };
        let is_bound =
            socket.protocol != SocketFilter::TCP.protocol() || socket.state == qd_host_model::SocketState::Listen;
        if is_bound && socket.local.is_some_and(overlaps) {
            holder = Some(socket.inode);
        }
    });
    Some(Client::Connected(Some(holder?)).describe())
}

fn busy_port(port: &NeededPort, guest: &Guest) -> Option<Obstacle> {
    let holder = port_holder(SocketFilter::TCP_LISTENERS, port.number, port.address)?;
    let reason = text!(
        "its {} port {} is already in use by {}",
        &port.role,
        u32::from(port.number),
        holder
    );
    Some(Obstacle::new(
        reason,
        text!("free that port, or choose another {}", guest.edit_hint()),
    ))
}
