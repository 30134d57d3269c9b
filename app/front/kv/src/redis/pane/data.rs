//! Requests what the current tab shows, and turns the responses into rows.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_kit::{Confirm, Context};
use qd_kv_external::redis::{Address, Entry, Error, Listing, Plan, Report, Scan, ScanDetail, Usage, prefix_pattern};
use serde_json::{Value, json};

use super::{
    KEYS, LARGEST, NODES, PREFIXES, RedisView,
    actions::{Action, Input},
    background::{Refresh, Request, ScanState},
    overview::KeySample,
    report_of,
};
use crate::redis::tables::{self, Field};

const PAGE_KEYS: usize = 500;
pub(super) const MAX_LISTED_KEYS: usize = 5000;
const MAX_REPORT_ROWS: usize = 2000;
const KEY_SAMPLE_INTERVAL: Duration = Duration::from_secs(60);
const MAX_VALUE_ITEMS: u64 = 500;
const MAX_VALUE_BYTES: u64 = 256 << 10;

/// Everything that was read from one database of one attachment.
#[derive(Default)]
pub(super) struct Loaded {
    pub(super) keys: Option<Arc<Mutex<ScanState>>>,
    /// Whether the keys from before a change stay listed until their rescan stops, so that the selection stays usable.
    pub(super) has_stale_keys: bool,
    pub(super) usage: Option<Arc<Mutex<ScanState>>>,
    /// The prefixes of the first tab.
    pub(super) sample: Option<Result<KeySample, Error>>,
    sample_request: Request<KeySample>,
    pub(super) sampled_at: Option<Instant>,
    /// The tab of the last report, and its nodes.
    pub(super) report_source: Option<(usize, Vec<Address>)>,
    pub(super) report: Request<Listing>,
    /// What the last report lacks.
    pub(super) report_warning: Option<String>,
    /// The key of `value`.
    pub(super) value_key: Option<Vec<u8>>,
    pub(super) value: Option<Result<Option<Entry>, Error>>,
    value_request: Request<Option<Entry>>,
    pub(super) plan: Request<Plan>,
}

impl RedisView {
    pub(super) fn set_rows(&mut self, tab: usize, fields: &[Field], items: Vec<Value>) {
        self.rows[tab] = items.into_iter().map(|item| tables::row(fields, item)).collect();
        self.tabs[tab].set_columns(tables::columns(fields, &self.rows[tab]));
        self.versions[tab] += 1;
        if report_of(tab) == Some(Report::SlowLog) {
            self.command_column = tables::column_of(fields, "command").unwrap_or_default();
        }
    }

    /// Forgets all that was read, and stops the scans.
    pub(super) fn clear(&mut self) {
        self.loaded = Loaded::default();
        self.show_status();
        for tab in KEYS..self.tabs.len() {
            let keys = if tab == PREFIXES {
                tables::PREFIXES
            } else {
                tables::KEYS
            };
            self.set_rows(
                tab,
                &report_of(tab).map_or(keys.into(), |it| tables::report_fields(it, 1)),
                Vec::new(),
            );
        }
    }

    fn show_status(&mut self) {
        self.status = self.attachment.client.status();
        self.verdict = self.status.verdict();
        self.activity = self.status.activity();
        self.set_rows(
            NODES,
            &tables::node_fields(&self.status),
            self.status.nodes.iter().map(|it| json!(it)).collect(),
        );
    }

    pub(super) fn scan_of(&self, tab: usize) -> Option<&Arc<Mutex<ScanState>>> {
        match tab {
            KEYS => self.loaded.keys.as_ref(),
            PREFIXES | LARGEST => self.loaded.usage.as_ref(),
            _ => None,
        }
    }

    pub(super) fn start_scan(&mut self, tab: usize) -> Result<(), Error> {
        let (slot, pattern, usage) = match tab {
            KEYS => (&mut self.loaded.keys, self.pattern.clone(), None),
            _ => (
                &mut self.loaded.usage,
                prefix_pattern(&self.parent),
                Some(Usage::new(&self.parent, self.delimiter)),
            ),
        };
        let scan = Scan::new(&self.attachment.client, self.db, &pattern, ScanDetail::Sizes)?;
        *slot = Some(Arc::new(Mutex::new(ScanState::new(scan, usage))));
        self.loaded.has_stale_keys &= tab != KEYS;
        self.loaded.value_key = None;
        self.continue_scan(tab)
    }

    pub(super) fn continue_scan(&self, tab: usize) -> Result<(), Error> {
        self.scan_of(tab).map_or(Ok(()), |scan| {
            let listed = scan.lock().keys.len();
            self.attachment.continue_scan(scan, listed + PAGE_KEYS)
        })
    }

    pub(super) fn receive_status(&mut self) {
        if !Arc::ptr_eq(&self.status, &self.attachment.client.status()) {
            self.show_status();
        }
    }

    pub(super) fn load(&mut self, cx: &mut Context<Self>) {
        self.receive_status();
        if self.status.nodes.is_empty() {
            return;
        }
        let may_prompt = self.prompts_for_login && !self.has_asked_login && !cx.has_dialog();
        if may_prompt && self.needs_login() {
            self.has_asked_login = true;
            self.prompt(Input::Password(self.attachment.client.config().login.user.clone()), cx);
        }
        self.receive_change(cx);
        if cx.tab() == KEYS && self.loaded.keys.is_none() {
            let _is_shown_as_empty_text = self.start_scan(KEYS);
        }
        self.receive_scans();
        self.load_sample(cx.tab());
        self.load_report(cx.tab());
        self.load_value(cx);
    }

    fn load_sample(&mut self, tab: usize) {
        if let Some(result) = self.loaded.sample_request.take() {
            self.loaded.sample = Some(result);
        }
        let is_due = self
            .loaded
            .sampled_at
            .is_none_or(|at| at.elapsed() >= KEY_SAMPLE_INTERVAL);
        let is_readable = self.status.nodes.iter().any(|node| node.keys.is_some());
        if tab == NODES && is_due && is_readable && !self.loaded.sample_request.is_pending() {
            let (db, delimiter) = (self.db, self.delimiter);
            self.loaded.sampled_at = Some(Instant::now());
            self.loaded.sample_request = self
                .attachment
                .request(move |client| KeySample::read(client, db, delimiter));
        }
    }

    fn receive_scans(&mut self) {
        for scan in [self.loaded.keys.clone(), self.loaded.usage.clone()].iter().flatten() {
            let mut state = scan.lock();
            if !std::mem::take(&mut state.is_changed) {
            } else if let Some(usage) = &state.usage {
                self.set_rows(PREFIXES, tables::PREFIXES, tables::prefix_rows(usage));
                self.set_rows(LARGEST, tables::KEYS, usage.top.iter().map(tables::key_row).collect());
            } else if !(self.loaded.has_stale_keys && state.is_running) {
                self.loaded.has_stale_keys = false;
                self.set_rows(KEYS, tables::KEYS, state.keys.values().map(tables::key_row).collect());
            }
        }
    }

    fn receive_change(&mut self, cx: &mut Context<Self>) {
        // A question must not replace a prompt into which the user types.
        match (!cx.has_dialog()).then(|| self.loaded.plan.take()).flatten() {
            Some(Ok(plan)) => {
                let question = Confirm::new(super::repair::question(&plan));
                let question = plan
                    .confirmation
                    .iter()
                    .fold(question, |question, name| question.by_name(name));
                cx.clear_message();
                cx.confirm(question, Action::Apply(Arc::new(plan)));
            }
            Some(Err(error)) => cx.error(error.to_string()),
            None => {}
        }
        if let Some(result) = self.change.take() {
            cx.report(result.map_err(|error| error.to_string()));
            (self.loaded.keys, self.loaded.report_source, self.loaded.value_key) = (None, None, None);
            self.loaded.has_stale_keys = cx.tab() == KEYS && self.start_scan(KEYS).is_ok();
            self.attachment.refresh(Refresh::Poll);
        }
    }

    fn load_report(&mut self, tab: usize) {
        let Some(report) = report_of(tab) else {
            self.loaded.report_source = None;
            return;
        };
        if self
            .loaded
            .report_source
            .as_ref()
            .is_none_or(|(shown, _)| *shown != tab)
        {
            let mut nodes = vec![self.node.clone().unwrap_or_else(|| self.status.seed.clone())];
            if report == Report::SlowLog {
                let all = self
                    .status
                    .nodes
                    .iter()
                    .filter(|node| node.role != Some(qd_kv_external::redis::Role::Sentinel));
                nodes = all.map(|node| node.address.clone()).collect();
            }
            (self.loaded.report_source, self.loaded.report_warning) = (Some((tab, nodes.clone())), None);
            if self.rows[tab]
                .first()
                .is_some_and(|row| nodes.iter().all(|node| row.item["node"] != node.to_string()))
            {
                self.set_rows(tab, &tables::report_fields(report, nodes.len()), Vec::new());
            }
            self.loaded.report = self.attachment.request(move |client| Ok(client.report(report, &nodes)));
        }
        let Some(result) = self.loaded.report.take() else {
            return;
        };
        let mut warnings = Vec::from_iter(result.as_ref().err().map(Error::to_string));
        let mut listing = result.unwrap_or_default();
        warnings.extend(
            listing
                .errors
                .iter()
                .map(|(node, error)| format!("cannot read {node}: {error}")),
        );
        warnings.extend(listing.cuts.iter().map(ToString::to_string));
        if listing.rows.len() > MAX_REPORT_ROWS {
            warnings.push(format!(
                "only {MAX_REPORT_ROWS} of {} rows; qd kv redis lists more",
                listing.rows.len()
            ));
            listing.rows.truncate(MAX_REPORT_ROWS);
        }
        self.loaded.report_warning = (!warnings.is_empty()).then(|| warnings.join("; "));
        let count = self.loaded.report_source.as_ref().map_or(1, |(_, nodes)| nodes.len());
        self.set_rows(tab, &tables::report_fields(report, count), listing.rows);
    }

    /// Reads the selected key while its details are open, one request at a time.
    pub(super) fn load_value(&mut self, cx: &Context<Self>) {
        if let Some(result) = self.loaded.value_request.take() {
            self.loaded.value = Some(result);
            self.value_version += 1;
        }
        let wanted = cx
            .selected()
            .filter(|_| cx.is_detail_open())
            .and_then(|row| tables::get_bytes(row, "key"));
        if wanted != self.loaded.value_key && !self.loaded.value_request.is_pending() {
            (self.loaded.value_key, self.loaded.value) = (wanted.clone(), None);
            self.value_version += 1;
            if let (Some(key), db) = (wanted, self.db) {
                self.loaded.value_request = self
                    .attachment
                    .request(move |it| it.value(db, &key, MAX_VALUE_ITEMS, MAX_VALUE_BYTES));
            }
        }
    }
}
