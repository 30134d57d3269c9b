//! The probe pane: the events, HTTP requests or CPU profile that a child `qd probe` reports.

mod child;
mod events;
mod http;
mod profile;

use qd_kit::{Context, Field, FieldKind, PaneEvent, View};
use qd_mux::PaneSpec;
use qd_pane::{OpenContext, Pane, PaneKind, PaneTemplate, Refused, TimeMode, option};
use qd_probe::EventKind;

const PID: Field = Field::new(
    "pid",
    FieldKind::Text,
    "Process to trace with its children (default: all processes)",
);
const CGROUP: Field = Field::new(
    "cgroup",
    FieldKind::Text,
    "Cgroup to trace with those below it, for example /system.slice/nginx.service",
);

const fn probe_field(names: &'static [&'static str], help: &'static str) -> Field {
    Field::new("probe", FieldKind::Choice(names), help)
        .required()
        .initial(names[0])
}

pub(crate) const KIND: PaneKind = {
    let mut kind = PaneKind::threaded("probe", "an eBPF probe: events, HTTP requests or a CPU profile", open);
    kind.options = Some(&[
        "attach",
        "budget",
        "cgroup",
        "file",
        "frequency",
        "interface",
        "pid",
        "port",
        "probe",
        "protocol",
        "started",
        "tls",
        "type",
        "uid",
    ]);
    kind.templates = &[
        PaneTemplate {
            name: "trace events",
            description: "trace programs, files, connections, signals or disk latency with eBPF",
            fields: &[
                probe_field(
                    &["exec", "open", "tcp", "signal", "block"],
                    "exec, open, tcp, signal or block",
                ),
                PID,
                CGROUP,
            ],
        },
        PaneTemplate {
            name: "trace HTTP",
            description: "show a running process's HTTP and database requests, without restarting it",
            fields: &[
                Field::new(
                    "pid",
                    FieldKind::Text,
                    "Server or client process to trace with its children",
                ),
                CGROUP,
                Field::new(
                    "tls",
                    FieldKind::Choice(&["false", "true"]),
                    "true also shows HTTPS through OpenSSL",
                ),
                probe_field(&["http"], "The probe to run"),
            ],
        },
        PaneTemplate {
            name: "profile",
            description: "sample stacks on the CPU and show a flame graph",
            fields: &[PID, CGROUP, probe_field(&["profile"], "The probe to run")],
        },
        PaneTemplate {
            name: "trace packets",
            description: "log the packets that a network interface receives",
            fields: &[
                Field::new("interface", FieldKind::Text, "Network interface, for example eth0").required(),
                probe_field(&["xdp"], "The probe to run"),
            ],
        },
    ];
    kind.time_mode = TimeMode::Recorded;
    kind.time_mode_override = |spec| (option(spec, "probe") == Some("http")).then_some(TimeMode::Follows);
    // The target's ID may belong to another process by then. A saved profile traces nothing.
    kind.needs_confirmation = |spec| option(spec, "probe") != Some("profile") || option(spec, "file").is_none();
    kind.uses_root_view = true;
    kind.traces_processes = true;
    kind
};

fn copy<V: View>(text: &str, cx: &mut Context<V>) {
    cx.emit(PaneEvent::Clipboard(text.as_bytes().to_vec()));
    cx.info("copied");
}

fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    match option(spec, "probe").unwrap_or("exec") {
        "http" => http::open(context, spec),
        "profile" => profile::open(context, spec),
        name => match EventKind::from_name(name) {
            Some(kind) => events::open(context, spec, kind),
            None => Err(Refused(format!(
                "invalid `probe` option `{name}`: expected exec, open, tcp, signal, block, profile, http, xdp or object"
            ))),
        },
    }
}
