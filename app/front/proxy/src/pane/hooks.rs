//! The pane's links to the session: search, records, exports and upgrades.

use qd_core::{Handle, Record, Timestamp, Value};
use qd_kit::ResourcePane;
use qd_pane::{Export, RecordingHooks, Refused, SearchHooks, SessionHooks, SessionLinks, capability::Lifecycle};

use super::{
    Context, ProxyView,
    rows::{ENDPOINTS, WORKER_LOG},
};

impl SessionHooks for ProxyView {
    const LINKS: SessionLinks<Self> = SessionLinks::NONE.search().recording().lifecycle();

    // The session's filter commands always mean the flow filter, even on a tab that has a filter of its own.
    fn current_filter(pane: &ResourcePane<Self>) -> Option<String> {
        Some(pane.view.flows.filter().to_owned())
    }

    fn apply_filter(pane: &mut ResourcePane<Self>, text: &str) -> Result<(), Refused> {
        pane.view.flows.set_filter(text).map_err(|error| error.message)?;
        pane.cx.warn_of_filter_order(text);
        Ok(())
    }

    fn reveal(&mut self, record: &Record, cx: &mut Context) -> Result<(), Refused> {
        let Some(Value::Uint(id)) = record.get("flow") else {
            cx.show_tab(record.get("worker").map_or(ENDPOINTS, |_| WORKER_LOG));
            return Ok(());
        };
        self.flows.reveal(*id, record.wall(), cx)
    }
}

impl SearchHooks for ProxyView {
    fn source(&mut self, pane: qd_mux::PaneId, _: &str) -> Option<std::sync::Arc<dyn qd_search_source::Source>> {
        Some(self.flows.search_source(pane))
    }

    fn go_to(&mut self, part: Option<u32>, line: u64, cx: &mut Context) -> Result<(), Refused> {
        self.flows.go_to(part, line, cx)
    }
}

impl RecordingHooks for ProxyView {
    fn har(&self, from: Timestamp, to: Timestamp) -> Option<Export> {
        Some(self.flows.har(from, to))
    }
}

impl Lifecycle for ProxyView {
    fn upgrade_blocker(&self) -> Option<String> {
        if !self.handle.state().is_running() {
            return None;
        }
        // The next server reads the file again, and has no older configuration to fall back on.
        let Some(source) = &self.source else {
            return self.session.upgrade_blocker();
        };
        match source.read() {
            Err(error) => Some(format!(
                "its configuration no longer loads: {}",
                error.replace('\n', " ")
            )),
            Ok(loaded) if loaded.plan.listeners.is_empty() && !self.handle.snapshot().listeners.is_empty() => {
                Some("its configuration file no longer has a listener".to_owned())
            }
            Ok(_) => self.session.upgrade_blocker(),
        }
    }
}
