//! What ties a KV pane to the rest of the session: its keys as something to search, the key of a record, its end of pipes.

use std::sync::Arc;

use parking_lot::Mutex;
use qd_core::{Record, Value};
use qd_kv_view::{Answer, Backend, Cluster, Command, Keyspace, List, Row};
use qd_mux::PaneId;
#[cfg(feature = "search")]
use qd_search_live::{Kind, Source, Text, Texts};

use super::{KvPane, View, detail::Detail, rows::What, value::key_text};
use crate::Refused;

/// Bytes of keys and values that are searched at the most.
const SEARCHED: usize = 32 << 20;

/// The keys of the lines that were searched.
pub(super) type Searched = Arc<Mutex<Vec<(Keyspace, Vec<u8>)>>>;

/// Appends `key = value` for each key of a space, a line each. It waits for the cluster, so it is for the threads that search.
fn list(cluster: &dyn Cluster, space: Keyspace, text: &mut Vec<u8>, keys: &Searched) -> Option<()> {
    let ask = |command| cluster.ask(command).ok()?.wait().ok()?.ok();
    let mut from = Vec::new();
    loop {
        let Answer::Page(page) = ask(Command::List(List {
            space,
            from,
            limit: 1000,
            ..List::default()
        }))?
        else {
            return None;
        };
        for row in page.rows {
            let Row::Key(mut entry) = row else { continue };
            if text.len() > SEARCHED {
                return None;
            }
            if !entry.is_whole()
                && let Some(Answer::Entry(Some(whole))) = ask(Command::Get {
                    space,
                    key: entry.key.clone(),
                    at: None,
                })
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

impl KvPane {
    pub(crate) fn inlet(&self) -> qd_bus::Inlet {
        qd_bus::Inlet::Store(Arc::clone(&self.cluster))
    }

    #[cfg(feature = "search")]
    pub(super) fn haystack(&mut self, pane: PaneId, title: &str) -> Arc<dyn Source> {
        self.searched = Searched::default();
        let (cluster, keys) = (Arc::clone(&self.cluster), Arc::clone(&self.searched));
        let text = Text::later(crate::part_id(pane, 0), title, move || {
            let mut text = Vec::new();
            list(&*cluster, Keyspace::Versioned, &mut text, &keys);
            if cluster.picture().backend != Backend::Etcd {
                list(&*cluster, Keyspace::Raw, &mut text, &keys);
            }
            (text, Vec::new())
        });
        Arc::new(Texts::new(Kind::Keys, vec![text]))
    }

    /// Opens the key of a line that was searched, from 1.
    pub(super) fn open_searched(&mut self, line: u64) -> Result<(), Refused> {
        let found = usize::try_from(line.wrapping_sub(1))
            .ok()
            .and_then(|at| self.searched.lock().get(at).cloned());
        let (space, key) = found.ok_or_else(|| Refused("that key was not searched".to_owned()))?;
        self.seek(space, key);
        Ok(())
    }

    pub(super) fn open_record(&mut self, record: &Record) {
        self.follow_moment();
        if let Some(Value::Str(key)) = record.get("key") {
            let raw = record.get("raw") == Some(&Value::Bool(true));
            self.seek(
                if raw { Keyspace::Raw } else { Keyspace::Versioned },
                key.as_bytes().to_vec(),
            );
        }
    }

    fn seek(&mut self, space: Keyspace, key: Vec<u8>) {
        self.show(View::Keys);
        self.space = space;
        self.tree.go(key.clone());
        self.sought = Some(key);
        let _always_a_filter = self.set_filter("");
    }

    pub(super) fn open_sought(&mut self) {
        let Some(key) = self.sought.take().filter(|key| *key == self.tree.root) else {
            return;
        };
        match self
            .rows
            .iter()
            .position(|r| matches!(&r.what, What::Key(entry) if entry.key == key))
        {
            Some(place) => {
                self.detail = Some(Detail::default());
                self.go_to_row(place);
            }
            None => self.sought = Some(key),
        }
    }
}
