//! Parses libvirt's XML: definitions, status files and snapshots.

use roxmltree::{Document, Node};

use crate::{
    Disk, Guest, Interface, Snapshot, State,
    channel::{Serial, Socket},
    files,
    model::{IO_ERROR, PANICKED},
    setup::Setup,
    xml::{attribute, child, text},
};

/// Sets a state as a status file or `virsh domstate --reason` spells it.
pub(crate) fn set_state(guest: &mut Guest, state: &str, reason: &str) {
    let (state, reason) = match (state, reason) {
        ("running" | "blocked" | "idle", _) => (State::Running, reason),
        ("paused", "ioerror") => (State::Paused, IO_ERROR),
        ("paused", "crashed") => (State::Paused, PANICKED),
        ("paused", _) => (State::Paused, reason),
        ("pmsuspended", _) => (State::Suspended, reason),
        ("shutdown" | "in shutdown", _) => (State::Stopping, reason),
        ("shutoff" | "shut off", _) => (State::ShutOff, reason),
        ("crashed", _) => (State::Crashed, reason),
        _ => (State::Unknown, "libvirt reports no state"),
    };
    guest.set_state(state, reason);
}

fn disk(node: Node<'_, '_>) -> Option<Disk> {
    let source = |name| attribute(node, "source", name);
    let joined = |first, second| Some(format!("{}:{}", source(first)?, source(second)?));
    let local = ["file", "dev", "dir"].into_iter().find_map(source);
    Some(Disk {
        target: attribute(node, "target", "dev")?,
        path: local
            .or_else(|| joined("pool", "volume"))
            .or_else(|| joined("protocol", "name"))?,
        format: attribute(node, "driver", "type"),
        read_only: child(node, "readonly").is_some(),
        ..Disk::default()
    })
}

fn interface(node: Node<'_, '_>) -> Interface {
    let kind = node.attribute("type").unwrap_or_default();
    let source = ["network", "bridge", "dev"]
        .iter()
        .find_map(|it| attribute(node, "source", it));
    Interface {
        mac: attribute(node, "mac", "address"),
        device: attribute(node, "target", "dev"),
        source: source.map_or_else(|| kind.to_owned(), |name| format!("{kind} {name}")),
        ..Interface::default()
    }
}

fn serial(node: Node<'_, '_>) -> Option<Serial> {
    let source = |name| attribute(node, "source", name);
    let socket = match node.attribute("type")? {
        "pty" => {
            return Some(Serial::Libvirt {
                path: source("path"),
                alias: attribute(node, "alias", "name"),
            });
        }
        "unix" => Socket::Unix(source("path")?),
        "tcp" => Socket::Tcp(source("service")?.parse().ok()?),
        _ => return None,
    };
    let is_telnet = attribute(node, "protocol", "type").is_some_and(|it| it == "telnet");
    (source("mode")? == "bind").then_some(Serial::Socket { socket, is_telnet })
}

fn console_log(node: Node<'_, '_>) -> Option<String> {
    let output = attribute(node, "source", "path").filter(|_| node.attribute("type") == Some("file"));
    attribute(node, "log", "file").or(output)
}

fn display(node: Node<'_, '_>) -> Option<String> {
    let (kind, port) = (node.attribute("type")?, node.attribute("port")?.parse::<u16>().ok()?);
    Some(format!(
        "{kind}://{}:{port}",
        node.attribute("listen").unwrap_or("localhost")
    ))
}

/// Returns a domain's XML without the private elements and the indentation of a status file.
fn definition(xml: &str, domain: Node<'_, '_>) -> String {
    let (mut public, mut start) = (String::new(), domain.range().start);
    for private in domain.descendants().filter(|it| it.has_tag_name("privateData")) {
        if let Some(before) = xml.get(start..private.range().start) {
            public += before.trim_end();
            start = private.range().end;
        }
    }
    public += &xml[start..domain.range().end];
    if domain.parent_element().is_some() {
        public = public.replace("\n  ", "\n");
    }
    files::redact(&public)
}

/// Parses a definition or a status file, as libvirt writes them: with memory in KiB.
pub(crate) fn parse(xml: &str) -> Option<Guest> {
    let document = Document::parse(xml).ok()?;
    let root = document.root_element();
    let domain = child(root, "domain").unwrap_or(root);
    let all = child(domain, "devices")?;
    let devices = |name: &'static str| all.children().filter(move |it| it.has_tag_name(name));
    let ports = || devices("console").chain(devices("serial"));
    let number = |text: Option<String>| text?.trim().parse::<u64>().ok();
    let is_uuid = |it: &String| it.len() == 36 && it.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    let mut guest = Guest {
        name: text(domain, "name")?,
        uuid: Some(text(domain, "uuid").filter(is_uuid)?),
        pid: root
            .attribute("pid")
            .and_then(|it| it.parse().ok())
            .filter(|pid| *pid > 0),
        vcpus: number(attribute(domain, "vcpu", "current").or_else(|| text(domain, "vcpu"))),
        mem_size_mib: number(text(domain, "currentMemory").or_else(|| text(domain, "memory"))).map(|kib| kib >> 10),
        disks: Some(devices("disk").filter_map(disk).collect()),
        interfaces: Some(devices("interface").map(interface).collect()),
        display: devices("graphics").find_map(display),
        console_log: ports().find_map(console_log),
        definition: definition(xml, domain),
        ..Guest::default()
    };
    guest.access.setup = Setup::from_domain(domain).into();
    guest.access.serial = ports().find_map(serial);
    let state = root.attribute("state").unwrap_or("shutoff");
    set_state(&mut guest, state, root.attribute("reason").unwrap_or_default());
    Some(guest)
}

pub(crate) fn parse_snapshot(xml: &str) -> Option<Snapshot> {
    let document = Document::parse(xml).ok()?;
    let field = |name| text(document.root_element(), name);
    Some(Snapshot {
        created: field("creationTime").and_then(|it| it.parse().ok()),
        name: field("name")?,
        state: field("state"),
    })
}

/// Returns the directory of a storage pool.
pub(crate) fn parse_pool(xml: &str) -> Option<String> {
    text(child(Document::parse(xml).ok()?.root_element(), "target")?, "path")
}
