//! The pane's links to the session: search, records, redaction and upgrades.

use std::sync::Arc;

use parking_lot::Mutex;
use qd_core::{Record, Value};
use qd_kit::{Context, ResourcePane};
use qd_kv_view::{Answer, Cluster, Command, Keyspace, List, Row, Verb};
use qd_pane::{RecordingHooks, Refused, RootViewHooks, SearchHooks, SessionHooks, SessionLinks, capability::Lifecycle};
use qd_tty::Rect;
use qd_ui::Role;

use super::{
    KEYS, KvView, REGIONS,
    detail::LIVE,
    requests::get_latest,
    rows::{self, Item},
    value::{key_text, preview},
};
use crate::recording::{near_selection, session_ids};

const MAX_SEARCHED_BYTES: usize = 32 << 20;

/// The key of each line that was searched.
pub(super) type SearchedKeys = Arc<Mutex<Vec<(Keyspace, Vec<u8>)>>>;

/// Returns whether a key is named like a secret, or lies in a directory of secrets.
pub(super) fn is_secret(key: &[u8]) -> bool {
    qd_redact::is_secret_path(&String::from_utf8_lossy(key))
}

/// Appends a `key = value` line for each key of a keyspace. It blocks, so only search threads may call it.
fn append_keys(cluster: &dyn Cluster, space: Keyspace, text: &mut Vec<u8>, keys: &SearchedKeys) -> Option<()> {
    let request = |command| cluster.ask(command).ok()?.wait().ok()?.ok();
    let mut from = Vec::new();
    loop {
        let list = List {
            space,
            from,
            limit: 1000,
            ..List::default()
        };
        let Answer::Page(page) = request(Command::List(list))? else {
            return None;
        };
        for row in page.rows {
            let Row::Key(mut entry) = row else { continue };
            if text.len() > MAX_SEARCHED_BYTES {
                return None;
            }
            if !entry.is_whole()
                && let Some(Answer::Entry(Some(whole))) = request(get_latest(space, entry.key.clone()))
            {
                entry = whole;
            }
            let line = format!("{} = {}", key_text(&entry.key), String::from_utf8_lossy(&entry.value));
            text.extend_from_slice(line.replace(['\n', '\0'], " ").as_bytes());
            text.push(b'\n');
            keys.lock().push((space, entry.key));
        }
        from = page.next?;
    }
}

impl KvView {
    fn go_to_key(&mut self, space: Keyspace, key: Vec<u8>, cx: &mut Context<Self>) {
        cx.show_tab(KEYS);
        (self.space, self.scan, self.key_to_open) = (space, None, Some(key.clone()));
        self.browse(key);
    }

    pub(super) fn open_listed_key(&mut self, cx: &mut Context<Self>) {
        self.key_to_open.take_if(|key| *key != self.tree.root);
        let Some((key, folder)) = self.key_to_open.as_ref().zip(self.tree.folders.get(&self.tree.root)) else {
            return;
        };
        if let Some(Row::Key(entry)) = folder.rows.iter().find(|row| row.key() == key) {
            cx.select(rows::key(entry, String::new()).key);
            cx.open_detail();
            (cx.detail.section, self.key_to_open) = (0, None);
        }
    }
}

impl SessionHooks for KvView {
    const LINKS: SessionLinks<Self> = SessionLinks::NONE.search().recording().root_view().lifecycle();

    fn reveal(&mut self, record: &Record, cx: &mut Context<Self>) -> Result<(), Refused> {
        if let Some(Value::Str(key)) = record.get("key") {
            let is_raw = record.get("raw") == Some(&Value::Bool(true));
            let space = if is_raw { Keyspace::Raw } else { Keyspace::Versioned };
            self.go_to_key(space, key.as_bytes().to_vec(), cx);
        }
        Ok(())
    }
}

impl SearchHooks for KvView {
    fn source(&mut self, id: qd_mux::PaneId, title: &str) -> Option<Arc<dyn qd_search_source::Source>> {
        use qd_search_source::{Kind, Text, Texts};
        self.searched = SearchedKeys::default();
        let (cluster, keys) = (Arc::clone(&self.cluster), Arc::clone(&self.searched));
        let text = Text::later(qd_pane::part_id(id, 0), title, move || {
            let mut text = Vec::new();
            append_keys(&*cluster, Keyspace::Versioned, &mut text, &keys);
            if cluster.picture().backend != qd_kv_view::Backend::Etcd {
                append_keys(&*cluster, Keyspace::Raw, &mut text, &keys);
            }
            (text, Vec::new())
        });
        Some(Arc::new(Texts::new(Kind::Keys, vec![text])))
    }

    fn go_to(&mut self, _: Option<u32>, line: u64, cx: &mut Context<Self>) -> Result<(), Refused> {
        let index = usize::try_from(line.wrapping_sub(1)).ok();
        let found = index.and_then(|index| self.searched.lock().get(index).cloned());
        let (space, key) = found.ok_or("key not found in the last search")?;
        self.go_to_key(space, key, cx);
        Ok(())
    }
}

impl RecordingHooks for KvView {
    /// Returns the values of secret keys as they are drawn, since a value is not always next to its key.
    fn secret_texts(&self, cx: &Context<Self>) -> Vec<String> {
        let changes = self.watch.iter().flat_map(|watch| &watch.changes);
        let secrets = changes.filter_map(|change| change.now.as_ref().filter(|entry| is_secret(&entry.key)));
        let mut texts = Vec::from_iter(secrets.map(|entry| preview(&entry.value)));
        let is_secret_key = |item: &Item| matches!(item, Item::Key(entry) if is_secret(&entry.key));
        if cx.is_detail_open() {
            let is_live = cx.detail.section == LIVE;
            let is_all_secret = !is_live && cx.selected().is_some_and(is_secret_key);
            let is_wrapped_secret =
                |part: &str| is_live && cx.detail.is_wrapped && texts.iter().any(|text| text.contains(part));
            let spans = cx.detail.rows().iter().flatten();
            let values = spans.filter(|(_, role)| *role == Role::Text).map(|(text, _)| text);
            let drawn = Vec::from_iter(values.filter(|text| is_all_secret || is_wrapped_secret(text)).cloned());
            texts.extend(drawn);
        }
        let secret_rows = cx.rows().iter().filter(|row| is_secret_key(&row.item));
        texts.extend(secret_rows.map(|row| row.cell_text(rows::VALUE_COLUMN).to_owned()));
        let visible = near_selection(cx.rows(), cx.selected_index());
        texts.extend(visible.iter().flat_map(|row| session_ids(row.item.path())));
        texts
    }

    fn unrecorded_areas(&self, pane: &ResourcePane<Self>) -> Vec<Rect> {
        match pane.cx.tab() {
            _ if pane.view.records_values => Vec::new(),
            KEYS => {
                let cells = pane.cell_areas(rows::VALUE_COLUMN).into_iter();
                let values = cells.filter_map(|(row, area)| matches!(row.item, Item::Key(_)).then_some(area));
                // A new key is typed with its value, and the filter completes values.
                values.chain(pane.detail_area()).chain(pane.prompt_area()).collect()
            }
            // The entries of a Raft log contain the writes.
            REGIONS if pane.view.cluster.picture().refuses(Verb::Log).is_none() => Vec::from_iter(pane.detail_area()),
            _ => Vec::new(),
        }
    }
}

impl RootViewHooks for KvView {
    fn is_restricted(&self) -> bool {
        self.etcd.as_ref().is_some_and(|etcd| etcd.tunnel.is_some())
    }

    fn root_view_changed(&mut self, _: &mut Context<Self>) -> Result<(), Refused> {
        // The session then opens the pane anew, without the keys that root has read.
        if self.is_restricted() {
            Err("the root view has changed".into())
        } else {
            Ok(())
        }
    }
}

impl Lifecycle for KvView {
    fn store_address(&self) -> Option<Result<String, String>> {
        let state = self.cluster.state();
        self.is_embedded
            .then(|| match (state.failure(), self.cluster.picture().nodes.first()) {
                (Some(failure), _) => Err(failure.message.clone()),
                (None, Some(node)) if state.is_running() => Ok(node.address.clone()),
                (None, _) => Err(format!("it is not serving ({})", state.as_str())),
            })
    }

    fn upgrade_blocker(&self) -> Option<String> {
        qd_os::handover::blocker(self.handover_scope.as_deref()?)
    }
}
