//! The pane's links to the session: search, records, exports and upgrades.

use std::sync::Arc;

use qd_core::{Handle, Record, Timestamp, Value};
use qd_kit::ResourcePane;
use qd_proxy::export::{har_entry, har_file};

use super::{
    Context, ProxyView, detail,
    rows::{ENDPOINTS, ERRORS, LIVE},
    store::StoredFlow,
};
use crate::{Export, Refused, resource::SessionHooks};

/// Returns a flow's part number in search results, which wraps around.
fn search_part(flow: &StoredFlow) -> u32 {
    (flow.seq % u64::from(u32::MAX)) as u32
}

impl ProxyView {
    /// Clears the filter and opens the details of the first flow that matches.
    fn open_flow(&mut self, matches: impl Fn(&StoredFlow) -> bool, cx: &mut Context) -> Option<Arc<StoredFlow>> {
        self.lists.set_filter("").ok()?;
        let find = |tab| Some((tab, self.flow_list(tab)?.finished.iter().find(|flow| matches(flow))?));
        let (tab, flow) = find(LIVE).or_else(|| find(ERRORS))?;
        cx.show_tab(tab);
        cx.select(flow.seq.to_string());
        cx.open_detail();
        cx.detail.section = detail::RESPONSE;
        Some(Arc::clone(flow))
    }
}

impl SessionHooks for ProxyView {
    // The session's filter commands always mean the flow filter, even on a tab that has a filter of its own.
    fn current_filter(pane: &ResourcePane<Self>) -> Option<String> {
        Some(pane.view.lists.filter_text.clone())
    }

    fn apply_filter(pane: &mut ResourcePane<Self>, text: &str) -> Result<(), Refused> {
        pane.view.lists.set_filter(text).map_err(|error| Refused(error.message))
    }

    /// Offers each flow as the redacted text of its request and response, which the search threads build.
    #[cfg(feature = "search")]
    fn source(&mut self, pane: qd_mux::PaneId, _: &str) -> Option<Arc<dyn qd_search_live::Source>> {
        use qd_search_live::{Kind, Text, Texts};
        let text = |flow: Arc<StoredFlow>| {
            Text::later(crate::part_id(pane, search_part(&flow)), flow.title(), move || {
                let lines = [detail::request_text(&flow), detail::response_text(&flow)].concat();
                (
                    (lines.join("\n") + "\n").into_bytes(),
                    (1..=lines.len() as u64).collect(),
                )
            })
        };
        Some(Arc::new(Texts::new(
            Kind::Bodies,
            self.store.flows().into_iter().map(text).collect(),
        )))
    }

    fn go_to(&mut self, part: Option<u32>, line: u64, cx: &mut Context) -> Result<(), Refused> {
        let flow = self.open_flow(|flow| Some(search_part(flow)) == part, cx);
        let flow = flow.ok_or_else(|| Refused("the flow is no longer stored".to_owned()))?;
        let line = usize::try_from(line.saturating_sub(1)).unwrap_or(0);
        let in_response = line.checked_sub(detail::request_text(&flow).len());
        cx.detail.section = in_response.map_or(detail::REQUEST, |_| detail::RESPONSE);
        cx.detail.scroll_to_line(in_response.unwrap_or(line));
        cx.focus_detail();
        Ok(())
    }

    fn reveal(&mut self, record: &Record, cx: &mut Context) -> Result<(), Refused> {
        let Some(Value::Uint(id)) = record.get("flow") else {
            cx.show_tab(ENDPOINTS);
            return Ok(());
        };
        // IDs start again when the engine restarts.
        let matches = |flow: &StoredFlow| {
            flow.source.as_ref().is_some_and(|source| source.id == *id) && flow.end_time() == record.wall()
        };
        let missing = || Refused("the flow is no longer stored; only its record remains".to_owned());
        self.open_flow(matches, cx).map(drop).ok_or_else(missing)
    }

    fn har(&self, from: Timestamp, to: Timestamp) -> Option<Export> {
        let store = self.store.clone();
        Some(Box::new(move || {
            let records = store.records();
            let file = har_file(
                records
                    .iter()
                    .filter(|flow| (from..=to).contains(&flow.started))
                    .map(har_entry),
            );
            file.map(|file| file.value.into_bytes())
                .map_err(|error| error.to_string())
        }))
    }

    fn upgrade_blocker(&self) -> Option<String> {
        if !self.handle.state().is_running() {
            return None;
        }
        // The next server reads the file again, and has no older configuration to fall back on.
        match self.source.read() {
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
