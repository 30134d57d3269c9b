//! The pages of the session's HTTP service: metrics, session and panes. They leave out the titles and names that the root
//! view may have revealed.

use std::{collections::BTreeMap, fmt::Write as _};

use qd_mux::{Format, Model, PaneId, TabId};
use qd_pane::Page;
use serde_json::{Value, json};

use super::{list_clients, list_panes, tab_rows};
use crate::{clients::Clients, panes::Panes, root::RootView, settings::Settings};

/// The unit of CPU time in `/proc`, which is 1/100 s on every supported platform.
const TICKS: f64 = 100.0;

/// Returns this process's CPU seconds and resident bytes.
fn process() -> (f64, u64) {
    let read = |name: &str| std::fs::read_to_string(format!("/proc/self/{name}")).unwrap_or_default();
    let ticks = qd_os::process::Stat::parse(read("stat").as_bytes()).and_then(|stat| stat.cpu_ticks());
    let status = read("status");
    let rss = status
        .lines()
        .find_map(|l| l.strip_prefix("VmRSS:")?.trim().strip_suffix("kB")?.trim().parse().ok());
    (ticks.unwrap_or(0) as f64 / TICKS, rss.unwrap_or(0u64) * 1024)
}

fn as_id(number: &Value) -> Option<u32> {
    number.as_u64()?.try_into().ok()
}

pub(crate) fn page(
    page: Page,
    model: &mut Model,
    panes: &Panes,
    clients: &Clients,
    root: &RootView,
    settings: &Settings,
) -> String {
    let tab_name = |id: &Value, model: &Model| Some(root.public_tab_name(model.tab(TabId(as_id(id)?))?));
    let parse = |text: String| serde_json::from_str::<Vec<Value>>(&text).unwrap_or_default();
    let value = match page {
        Page::Metrics => return metrics(model, panes, clients, settings),
        Page::Panes => {
            let mut rows = parse(list_panes(Format::Json, model, panes, clients));
            for row in &mut rows {
                row["tab_name"] = tab_name(&row["tab_id"], model).into();
                if let Some(id) = as_id(&row["id"])
                    .map(PaneId)
                    .filter(|id| root.shows_root_data(*id, panes))
                {
                    row["title"] = root.public_title(id, model, panes).into();
                    row["command"] = Value::Null;
                }
            }
            Value::from(rows)
        }
        Page::Session => {
            let ((cpu, rss), mut tabs) = (process(), tab_rows(model));
            tabs.iter_mut()
                .for_each(|tab| tab["name"] = tab_name(&tab["id"], model).into());
            json!({
                "name": settings.name(), "version": env!("CARGO_PKG_VERSION"), "pid": std::process::id(),
                "created": settings.created().as_secs(), "uptime_seconds": settings.uptime().as_secs(),
                "cpu_seconds": cpu, "resident_bytes": rss, "panes": panes.iter().len(),
                "tabs": tabs, "clients": parse(list_clients(Format::Json, model, clients)),
            })
        }
    };
    format!("{value}\n")
}

fn metrics(model: &Model, panes: &Panes, clients: &Clients, settings: &Settings) -> String {
    let mut kinds: BTreeMap<&str, usize> = BTreeMap::new();
    panes
        .iter()
        .for_each(|(_, slot)| *kinds.entry(slot.pane().kind()).or_default() += 1);
    let mut out =
        "# HELP quarterdeck_panes Panes of the session, by kind.\n# TYPE quarterdeck_panes gauge\n".to_owned();
    for (kind, count) in kinds {
        let _ = writeln!(out, "quarterdeck_panes{{kind=\"{kind}\"}} {count}");
    }
    let mut put = |name: &str, help: &str, value: f64| {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}");
    };
    let (attached, ended) = (
        clients.attached_count(),
        panes.iter().filter(|(_, slot)| slot.pane().is_dead()).count(),
    );
    let ((cpu, rss), uptime) = (process(), settings.uptime().as_secs_f64().round());
    put("quarterdeck_tabs", "Tabs of the session.", model.tabs().len() as f64);
    put("quarterdeck_clients", "Terminals that are attached.", attached as f64);
    put(
        "quarterdeck_panes_ended",
        "Panes whose program has ended.",
        ended as f64,
    );
    put(
        "quarterdeck_uptime_seconds",
        "Seconds since the session started.",
        uptime,
    );
    put("process_cpu_seconds_total", "CPU time of the session's server.", cpu);
    put(
        "process_resident_memory_bytes",
        "Resident memory of the session's server.",
        rss as f64,
    );
    out
}
