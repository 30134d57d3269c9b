//! The pages of the session's HTTP service: metrics, session and panes. The service runs on other threads and sends
//! requests, which the session's thread answers.

use std::{fmt::Write as _, sync::mpsc};

use qd_core::Wake;
use qd_mux::{Format, PaneId, TabId};
use qd_pane::{Console, Page};
use serde_json::Value;
use tokio::sync::oneshot;

use crate::session::Session;

pub(crate) type PageRequests = mpsc::Receiver<(Page, oneshot::Sender<String>)>;

/// Returns the function that requests a page, and the session's end of its channel.
pub(crate) fn console(wake: Wake) -> (Console, PageRequests) {
    let (ask, page_requests) = mpsc::channel();
    let console: Console = std::sync::Arc::new(move |page, reply| {
        // Sending fails once the session has ended.
        if ask.send((page, reply)).is_ok() {
            wake();
        }
    });
    (console, page_requests)
}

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

impl Session {
    pub(crate) fn serve_pages(&mut self) {
        while let Ok((page, reply)) = self.page_requests.try_recv() {
            let text = match page {
                Page::Metrics => self.metrics(),
                Page::Session => self.session_json(),
                Page::Panes => format!("{}\n", self.public_panes()),
            };
            // The HTTP client may have disconnected.
            let _gone = reply.send(text);
        }
    }

    /// Returns the panes without the titles and names that the root view may have revealed.
    fn public_panes(&self) -> Value {
        let mut panes: Vec<Value> = serde_json::from_str(&self.list_panes(Format::Json)).unwrap_or_default();
        for pane in &mut panes {
            pane["tab_name"] = self.public_name_of(&pane["tab_id"]).into();
            if let Some(id) = as_id(&pane["id"]).map(PaneId).filter(|id| self.shows_root_data(*id)) {
                pane["title"] = self.public_title(id).into();
                pane["command"] = Value::Null;
            }
        }
        panes.into()
    }

    fn public_tabs(&self) -> Value {
        let mut tabs = self.tab_rows();
        for tab in &mut tabs {
            tab["name"] = self.public_name_of(&tab["id"]).into();
        }
        tabs.into()
    }

    fn public_name_of(&self, tab: &Value) -> Option<String> {
        Some(self.public_tab_name(self.model.tab(TabId(as_id(tab)?))?))
    }

    fn session_json(&self) -> String {
        let created = self.created.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        let list = |text: String| serde_json::from_str::<serde_json::Value>(&text).unwrap_or_default();
        let (cpu, rss) = process();
        let value = serde_json::json!({
            "name": self.name, "version": env!("CARGO_PKG_VERSION"), "pid": std::process::id(),
            "created": created.as_secs(), "uptime_seconds": self.started.elapsed().as_secs(),
            "cpu_seconds": cpu, "resident_bytes": rss, "panes": self.slots.len(),
            "tabs": self.public_tabs(), "clients": list(self.list_clients(Format::Json)),
        });
        format!("{value}\n")
    }

    fn metrics(&self) -> String {
        let mut out = String::new();
        let mut put = |name: &str, kind: &str, help: &str, lines: &[(String, f64)]| {
            let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}");
            for (labels, value) in lines {
                let _ = writeln!(out, "{name}{labels} {value}");
            }
        };
        let one = |n: f64| vec![(String::new(), n)];
        let mut kinds: std::collections::BTreeMap<&str, f64> = std::collections::BTreeMap::new();
        for slot in self.slots.values() {
            *kinds.entry(slot.pane.kind()).or_default() += 1.0;
        }
        let kinds: Vec<(String, f64)> = kinds.iter().map(|(k, n)| (format!("{{kind=\"{k}\"}}"), *n)).collect();
        let (cpu, rss) = process();
        let clients = self.clients.values().filter(|c| c.is_attached()).count();
        put("quarterdeck_panes", "gauge", "Panes of the session, by kind.", &kinds);
        put(
            "quarterdeck_tabs",
            "gauge",
            "Tabs of the session.",
            &one(self.model.tabs().len() as f64),
        );
        put(
            "quarterdeck_clients",
            "gauge",
            "Terminals that are attached.",
            &one(clients as f64),
        );
        let dead = self.slots.values().filter(|s| s.pane.is_dead()).count();
        put(
            "quarterdeck_panes_ended",
            "gauge",
            "Panes whose program has ended.",
            &one(dead as f64),
        );
        let up = self.started.elapsed().as_secs_f64();
        put(
            "quarterdeck_uptime_seconds",
            "gauge",
            "Seconds since the session started.",
            &one(up.round()),
        );
        put(
            "process_cpu_seconds_total",
            "counter",
            "CPU time of the session's server.",
            &one(cpu),
        );
        put(
            "process_resident_memory_bytes",
            "gauge",
            "Resident memory of the session's server.",
            &one(rss as f64),
        );
        out
    }
}
