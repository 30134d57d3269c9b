//! The JSON of keyframes and deltas. Fields may be added, but never renamed.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    sync::Arc,
};

use qd_core::Timestamp;
use qd_diagnosis::{Fact, Window};
use qd_redact::Redactor;
use serde::{Deserialize, Serialize};

use crate::{StoreError, redact::redact_fact};

/// The limits of all windows of an entry together.
pub(crate) const MAX_FACTS: usize = 200_000;
pub(crate) const MAX_BYTES: usize = 16 << 20;

#[derive(Serialize, Deserialize)]
pub(crate) struct Entry {
    /// A random ID, since several panes may write to one stream.
    pub(crate) writer: u32,
    /// Counts the writer's entries, so that a lost one is noticed.
    sequence: u64,
    pub(crate) is_keyframe: bool,
    windows: Vec<StoredWindow>,
}

#[derive(Serialize, Deserialize)]
struct StoredWindow {
    scope: String,
    start: Timestamp,
    end: Timestamp,
    facts: Vec<Item>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Item {
    /// The start and end of a range in the facts of all windows of the previous entry.
    Keep(usize, usize),
    Add(Arc<Fact>),
}

impl Entry {
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, StoreError> {
        if bytes.len() > MAX_BYTES {
            return Err(StoreError::TooLarge);
        }
        Ok(serde_json::from_slice(bytes)?)
    }

    fn redact(&mut self, rules: &Redactor) {
        for window in &mut self.windows {
            window.scope = rules.text(&window.scope).into_owned();
            for item in &mut window.facts {
                if let Item::Add(fact) = item {
                    *fact = redact_fact(fact, rules);
                }
            }
        }
    }
}

pub(crate) fn redact(bytes: &[u8], rules: &Redactor) -> Result<Vec<u8>, StoreError> {
    let mut entry = Entry::parse(bytes)?;
    entry.redact(rules);
    Ok(serde_json::to_vec(&entry)?)
}

fn all_facts(windows: &[Window]) -> Vec<Arc<Fact>> {
    windows.iter().flat_map(|window| &window.facts).cloned().collect()
}

/// Encodes a series of windows as their differences, for a [`FactDecoder`].
#[derive(Debug)]
pub struct FactEncoder {
    writer: u32,
    sequence: u64,
    previous: Vec<Arc<Fact>>,
}

impl Default for FactEncoder {
    fn default() -> Self {
        Self {
            writer: RandomState::new().hash_one(()) as u32,
            sequence: 0,
            previous: Vec::new(),
        }
    }
}

impl FactEncoder {
    /// Makes the next entry a keyframe.
    pub fn reset(&mut self) {
        self.previous.clear();
    }

    /// Returns the next entry, which is redacted if there are `rules`. The entry after a failure is a keyframe.
    pub fn encode(&mut self, windows: &[Window], rules: Option<&Redactor>) -> Result<Vec<u8>, StoreError> {
        let (previous, current) = (std::mem::take(&mut self.previous), all_facts(windows));
        if current.len() > MAX_FACTS {
            return Err(StoreError::TooLarge);
        }
        let indexes: HashMap<_, _> = previous.iter().map(Arc::as_ptr).zip(0..).collect();
        let mut next = 0;
        let store = |window: &Window| {
            let mut facts = Vec::new();
            for fact in &window.facts {
                let shared = indexes.get(&Arc::as_ptr(fact)).copied();
                let index = shared.or_else(|| (previous.get(next) == Some(fact)).then_some(next));
                next = index.unwrap_or(next) + 1;
                match (index, facts.last_mut()) {
                    (Some(index), Some(Item::Keep(_, end))) if *end == index => *end = next,
                    (Some(index), _) => facts.push(Item::Keep(index, next)),
                    (None, _) => facts.push(Item::Add(Arc::clone(fact))),
                }
            }
            StoredWindow {
                scope: window.scope.clone(),
                start: window.start,
                end: window.end,
                facts,
            }
        };
        self.sequence += 1;
        let mut entry = Entry {
            writer: self.writer,
            sequence: self.sequence,
            is_keyframe: previous.is_empty(),
            windows: windows.iter().map(store).collect(),
        };
        if let Some(rules) = rules {
            entry.redact(rules);
        }
        let bytes = serde_json::to_vec(&entry)?;
        if bytes.len() > MAX_BYTES {
            return Err(StoreError::TooLarge);
        }
        self.previous = current;
        Ok(bytes)
    }
}

/// Rebuilds the windows from the entries of one [`FactEncoder`]. Unchanged facts keep their `Arc`.
#[derive(Debug, Default)]
pub struct FactDecoder {
    next_sequence: Option<u64>,
    previous: Vec<Arc<Fact>>,
}

impl FactDecoder {
    /// Applies the next entry. After a lost or invalid one, it fails until a keyframe.
    pub fn decode(&mut self, entry: &[u8]) -> Result<Vec<Window>, StoreError> {
        self.apply(Entry::parse(entry)?)
    }

    pub(crate) fn apply(&mut self, entry: Entry) -> Result<Vec<Window>, StoreError> {
        if self.next_sequence.take() != Some(entry.sequence) && !entry.is_keyframe {
            return Err(StoreError::Inconsistent);
        }
        let (mut windows, mut count) = (Vec::new(), 0);
        for stored in entry.windows {
            let mut facts = Vec::new();
            for item in &stored.facts {
                let more = match item {
                    Item::Keep(start, end) => self.previous.get(*start..*end).ok_or(StoreError::Inconsistent)?,
                    Item::Add(fact) => std::slice::from_ref(fact),
                };
                count += more.len();
                if count > MAX_FACTS {
                    return Err(StoreError::TooLarge);
                }
                facts.extend_from_slice(more);
            }
            windows.push(Window {
                scope: stored.scope,
                start: stored.start,
                end: stored.end,
                facts,
            });
        }
        (self.previous, self.next_sequence) = (all_facts(&windows), entry.sequence.checked_add(1));
        Ok(windows)
    }
}
