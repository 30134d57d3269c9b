//! The panes that a process, finding or service leads to.

use std::{
    net::{Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use qd_database::local::product_of;
use qd_host_model::{HostState, Process, Protocol, container_id, short_container_id};
use qd_kit::ActionSpec;
use qd_os::text::escape_line;
use qd_pane::{Refused, view::pane_spec};
use qd_services::{Server, ServiceFinder, ServiceKind};
use qd_watch_tables::Item;

use super::{
    Context, HostView,
    actions::{Action, spec_or_reason},
    selected_item,
    verbs::from_process,
};
use crate::{
    discovery::{DATABASE_KIND, is_hidden_database},
    files::FileWatch,
};

pub(super) const JOURNAL: &str = "open the unit's log in the journal";
const DATABASE: &str = "open the database's sessions and locks";

/// The name, key, label and hint of each probe of a process.
const PROBES: [(&str, &str, &str, Option<&str>); 6] = [
    ("http", "T", "trace its HTTP traffic", Some("traffic")),
    ("profile", "P", "profile its CPU use", Some("profile")),
    ("exec", "", "trace the programs that it runs", None),
    ("open", "", "trace the files that it opens", None),
    ("tcp", "", "trace its TCP connections", None),
    ("signal", "", "trace its signals", None),
];

/// Returns an item's process, culprit or owner: as the state has it, or else as it was last seen.
pub(super) fn process_of<'a>(item: &'a Item, state: &'a HostState) -> Option<&'a Arc<Process>> {
    state.sample.process(item.process_id()?).or(match item {
        Item::Process(process) => Some(process),
        Item::Finding(finding) => finding.culprit.as_ref()?.process.as_ref(),
        _ => None,
    })
}

/// Formats `name (pid)` on one line, so that a name cannot add lines to a confirmation.
pub(super) fn process_label(process: &Process) -> String {
    format!("{} ({})", escape_line(process.info.display_name()), process.id.pid)
}

/// Returns the address at which a service's first TCP port can be reached from here.
fn tcp_address(service: &Server) -> Option<String> {
    let is_reachable = |socket: &&qd_host_model::Socket| socket.protocol == Protocol::Tcp && socket.namespace.is_none();
    let mut address = service.listeners.iter().find(is_reachable)?.local?;
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() {
            Ipv4Addr::LOCALHOST.into()
        } else {
            Ipv6Addr::LOCALHOST.into()
        });
    }
    Some(address.to_string())
}

impl HostView {
    /// Returns the action that opens a pane in a tab with this name, or the reason why this build cannot.
    pub(super) fn link(&self, name: &str, kind: &str, options: &[(&str, &str)]) -> Result<Action, Refused> {
        self.require_engine(kind)?;
        Ok(Action::OpenPane(name.to_owned(), Box::new(pane_spec(kind, options))))
    }

    /// Returns the action that finds and opens an item's logs, or the reason why this build cannot.
    pub(super) fn logs_link(&self, item: Item) -> Result<Action, Refused> {
        self.require_engine("logs").map(|()| Action::OpenLogs(item))
    }

    fn require_engine(&self, kind: &str) -> Result<(), Refused> {
        let error = self.fronts.missing_engine_error(kind);
        error.map_or(Ok(()), |error| Err(Refused(error)))
    }

    fn probe_link(&self, probe: &str, process: &Process) -> Result<Action, Refused> {
        if process.info.is_kernel_thread && probe == "http" {
            return Err("this is a kernel thread".into());
        }
        let (pid, started) = (process.id.pid.to_string(), process.id.start_ticks.to_string());
        let options = [("probe", probe), ("pid", &pid), ("started", &started)];
        self.link(&format!("{probe} {}", process.info.name), "probe", &options)
    }

    /// Returns the probes of a running process, or disables them with the reason why there is none.
    pub(super) fn probe_actions(&self, process: &Result<Arc<Process>, &'static str>) -> Vec<ActionSpec<Action>> {
        let spec = |(probe, keys, label, hint)| {
            let process = process.as_ref().map_err(|reason| Refused::from(*reason));
            let mut spec = spec_or_reason(keys, label, process.and_then(|it| self.probe_link(probe, it)));
            spec.hint = hint;
            spec
        };
        PROBES.map(spec).into()
    }
    /// Opens the journal of the selected unit, which outlives its processes.
    pub(super) fn journal_action(&self, cx: &Context) -> Option<ActionSpec<Action>> {
        let Item::Unit(unit) = selected_item(cx)? else {
            return None;
        };
        let unit = &unit.name;
        let location = format!("journal://{unit}");
        let spec = spec_or_reason("l", JOURNAL, self.link(unit, "logs", &[("path", &location)]));
        let spec = spec.require(!unit.contains(char::is_control), "invalid unit name");
        Some(spec.hint("logs").disabled(self.live_blocker()))
    }

    fn selected_container<'a>(&'a self, cx: &'a Context) -> Option<&'a str> {
        let item = selected_item(cx)?;
        let cgroup = match item {
            Item::Finding(finding) => finding.cgroup.as_deref(),
            Item::Cgroup(cgroup) => Some(&*cgroup.path),
            _ => None,
        };
        (cgroup.and_then(container_id)).or_else(|| process_of(item, self.state()?)?.info.container_id())
    }

    /// Returns the panes for the kernel's log, disk latency, the selection's container, and an interface's packets.
    pub(super) fn machine_actions(&self, cx: &Context) -> Vec<ActionSpec<Action>> {
        let rule = match selected_item(cx) {
            Some(Item::Finding(finding)) => qd_watch_rules::RULES
                .iter()
                .find(|rule| rule.id.as_str() == finding.rule),
            _ => None,
        };
        let view = rule.and_then(|rule| rule.kernel_view);
        let kernel = self.link("kernel", "kernel", &[("view", view.unwrap_or("log"))]);
        let mut kernel = spec_or_reason("K", "open the kernel's log", kernel);
        kernel.hint = view.is_some().then_some("kernel log");
        let block = self.link("block", "probe", &[("probe", "block")]);
        let mut all = vec![kernel, spec_or_reason("", "trace the latency of all disks", block)];
        if let Some(id) = self.selected_container(cx).map(short_container_id) {
            let container = self.link("containers", "container", &[("filter", &format!("id:{id}*"))]);
            all.push(spec_or_reason("O", "open its container", container).hint("container"));
        }
        if let Some(Item::Interface(interface)) = selected_item(cx) {
            let options = [("probe", "xdp"), ("interface", &interface.name)];
            let packets = self.link(&format!("xdp {}", interface.name), "probe", &options);
            all.push(spec_or_reason("T", "trace its packets", packets).hint("packets"));
        }
        all.into_iter().map(|spec| spec.disabled(self.live_blocker())).collect()
    }

    /// Returns the action that opens the database pane, if a process is a database that still runs.
    fn database_link(&self, process: &Arc<Process>) -> Option<Result<Action, Refused>> {
        product_of(process)?;
        let state = self.state()?;
        let finder = ServiceFinder::new(&state.sample).with_container_names(FileWatch::container_name);
        let selected = from_process(process, &finder, state)?;
        let options = [("service", selected.service()?.name())];
        Some(self.link(process.info.display_name(), DATABASE_KIND, &options))
    }

    /// Returns the same for a port whose process is hidden.
    fn hidden_database_link(&self, service: &Server) -> Option<Result<Action, Refused>> {
        let sample = &self.state()?.sample;
        let listener = service
            .listeners
            .iter()
            .find(|socket| is_hidden_database(socket, sample))?;
        let name = format!("port {}", listener.local?.port());
        Some(self.link(&name, DATABASE_KIND, &[("service", &name)]))
    }

    /// Opens the database that the selected finding blames, as for a queue behind a lock.
    pub(super) fn database_action(&self, cx: &Context) -> Option<ActionSpec<Action>> {
        let finding = selected_item(cx).filter(|item| matches!(item, Item::Finding(_)))?;
        let action = self.database_link(process_of(finding, self.state()?)?)?;
        let spec = spec_or_reason("o", DATABASE, action).hint("sessions");
        Some(spec.disabled(self.live_blocker()))
    }

    /// Returns the panes for a service. `o` opens the first one that is available.
    pub(super) fn service_actions(&self, service: &Server) -> Vec<ActionSpec<Action>> {
        let process = service.process.and_then(|id| self.state()?.sample.process(id));
        let (name, endpoint) = (service.name.as_deref().unwrap_or("port"), service.endpoint.as_deref());
        let store = |option: &str| {
            let action = endpoint.ok_or(Refused::from("its address is unknown"));
            let action = action.and_then(|endpoint| self.link(name, "kv", &[(option, endpoint)]));
            let label = format!("open a read-only KV pane on {}", endpoint.unwrap_or(name));
            (label, action)
        };
        let proxy = |mode: &str, to: &str| {
            let action = self.link(&format!("proxy {name}"), "proxy", &[("to", to), ("mode", mode)]);
            let protocol = if mode == "opaque" { " TCP" } else { "" };
            (format!("open a{protocol} proxy to {to}"), action)
        };
        let traffic = process.map(|process| self.probe_link("http", process));
        let traffic = traffic.map(|action| ("open its HTTP requests, passively".to_owned(), action));
        let logs = process.map(|process| self.logs_link(Item::Process(Arc::clone(process))));
        let logs = logs.map(|action| ("open the service's logs".to_owned(), action));
        let address = endpoint.map(str::to_owned).or_else(|| tcp_address(service));
        let proxy_to = |mode| address.as_ref().map(|to| proxy(mode, to));
        let offers = match service.kind {
            ServiceKind::Etcd => vec![Some(store("etcd"))],
            ServiceKind::Pd | ServiceKind::Tikv => vec![Some(store("pd"))],
            ServiceKind::Containers if ["dockerd", "podman"].contains(&name) => {
                let socket = endpoint.map(|path| format!("unix://{path}")).unwrap_or_default();
                let action = self.link("containers", "container", &[("endpoint", &socket)]);
                // Without an endpoint, the pane finds the daemons itself, and this one may not be among them.
                let label = endpoint.map_or("open this machine's containers", |_| "open its containers");
                vec![Some((label.to_owned(), action)), logs]
            }
            ServiceKind::Firecracker | ServiceKind::Containers => vec![logs],
            _ if service.listeners.is_empty() => vec![logs],
            ServiceKind::Http => vec![traffic, proxy_to("reverse")],
            ServiceKind::Database => vec![logs, proxy_to("opaque")],
            ServiceKind::Other => vec![traffic, proxy_to("reverse"), proxy_to("opaque")],
        };
        let database = match process {
            Some(process) => self.database_link(process),
            None => self.hidden_database_link(service),
        };
        let database = database.map(|action| (DATABASE.to_owned(), action));
        let mut offers: Vec<_> = database.into_iter().chain(offers.into_iter().flatten()).collect();
        offers.sort_by_key(|(_, action)| action.is_err());
        let spec = |(index, (label, action)): (usize, (String, Result<Action, Refused>))| {
            let spec = spec_or_reason(if index == 0 { "o" } else { "" }, escape_line(&label), action);
            let spec = spec.disabled(self.live_blocker());
            if index == 0 { spec.hint("open pane") } else { spec }
        };
        offers.into_iter().enumerate().map(spec).collect()
    }
}
