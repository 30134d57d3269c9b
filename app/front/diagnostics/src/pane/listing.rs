//! The rows of all tabs. A thread sorts, filters and groups them, so the session only formats the visible ones.

use std::{
    borrow::Cow,
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    hash::{DefaultHasher, Hash, Hasher},
    path::Path,
    sync::Arc,
};

use qd_compiler_messages::{Entry, Set, SetState, Snapshot};
use qd_core::{Fields, Filter};
use qd_kit::{Row, RowSource, format::filter_value};
use qd_ui::Role;

/// The field that each tab after the first groups by.
const GROUPS: [&str; 3] = ["file", "code", "task"];
/// The role of each severity.
pub(super) const ROLES: [Role; 3] = [Role::TextError, Role::TextWarn, Role::TextInfo];

/// A finding, or the first finding of a group.
#[derive(Clone)]
pub(super) struct Item {
    pub(super) entry: Entry,
    /// The filter term that selects the group.
    pub(super) term: Option<String>,
}

pub(super) struct Listing {
    pub(super) root: Arc<Path>,
    /// The matching findings, each with a key that stays the same when its line moves.
    pub(super) entries: Vec<(u64, Entry)>,
    pub(super) groups: [Vec<Row<Item>>; 3],
    /// The number of findings of each severity, before filtering.
    pub(super) counts: [u64; 3],
    pub(super) snapshot: Snapshot,
    pub(super) filter: Arc<Option<Filter>>,
}

impl Listing {
    pub(super) fn new(root: &Arc<Path>, snapshot: Snapshot, filter: Arc<Option<Filter>>) -> Self {
        let (mut entries, mut counts, mut repeats) = (Vec::new(), [0; 3], HashMap::new());
        for entry in snapshot.entries() {
            let (found, mut hasher) = (&entry.diagnostic, DefaultHasher::new());
            (found.path.as_deref().map(Path::as_os_str), &found.code, &found.message).hash(&mut hasher);
            let repeat = repeats.entry(hasher.finish()).or_insert(0);
            *repeat += 1;
            counts[found.severity as usize] += 1;
            if Option::as_ref(&filter).is_none_or(|filter| entry.matches(filter, root)) {
                entries.push((hasher.finish().wrapping_add(*repeat), entry));
            }
        }
        if let Some(filter) = &*filter {
            entries.sort_by(|(_, a), (_, b)| filter.compare(&a.fields(root), &b.fields(root)));
            entries.truncate(filter.limit().map_or(usize::MAX, |limit| limit as usize));
        }

        Self {
            root: Arc::clone(root),
            groups: GROUPS.map(|field| group(&entries, field, root)),
            entries,
            counts,
            snapshot,
            filter,
        }
    }

    /// Returns whether these inputs give the same rows, as they do when a run has only started.
    pub(super) fn is_current(&self, snapshot: &Snapshot, filter: &Arc<Option<Filter>>) -> bool {
        let identity = |set: &Set| {
            let failure = set.failure.as_ref().map(Arc::as_ptr);
            (set.findings.as_ptr(), failure, set.state == SetState::Stale)
        };
        let [old, new] = [&self.snapshot, snapshot].map(|snapshot| snapshot.sets.values().map(identity));
        Arc::ptr_eq(&self.filter, filter) && old.eq(new)
    }
}

fn text(entry: &Entry, field: &str, root: &Path) -> Option<String> {
    Some(entry.fields(root).field(field)?.to_string())
}

/// Returns a row for each value of a field, those with the most errors first.
fn group(entries: &[(u64, Entry)], field: &str, root: &Path) -> Vec<Row<Item>> {
    let mut groups = BTreeMap::new();
    for (_, entry) in entries {
        let others = entry.tasks.iter().skip(1).filter(|_| field == "task");
        let others = others.map(|task| Some(task.to_string()));
        for name in others.chain([text(entry, field, root)]) {
            groups.entry(name).or_insert((entry, [0; 3])).1[entry.diagnostic.severity as usize] += 1;
        }
    }
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_key(|(_, (_, counts))| Reverse(*counts));
    let rows = groups.into_iter().map(|(name, (entry, [errors, warnings, lints]))| {
        let term = name.as_ref().map(|name| format!("{field}:{}", filter_value(name)));
        let term = term.unwrap_or_else(|| format!("-{field}:*"));
        let (key, entry, term, message) = (term.clone(), entry.clone(), Some(term), &entry.diagnostic.message);
        let row = Row::new(key, Item { entry, term }).text(name.unwrap_or_else(|| format!("(no {field})")));
        row.count(errors).count(warnings).count(lints).text(message)
    });
    rows.collect()
}

impl RowSource<Item> for Listing {
    fn row_count(&self) -> usize {
        self.entries.len()
    }

    fn row(&self, index: usize) -> Option<Cow<'_, Row<Item>>> {
        let (key, entry) = self.entries.get(index)?;
        let (found, entry, term) = (&entry.diagnostic, entry.clone(), None);
        let [code, fix] = ["code", "fix"].map(|field| text(&entry, field, &self.root).unwrap_or("-".into()));
        let tasks = entry.tasks.join(", ");
        let role = if entry.is_stale { Role::TextDim } else { Role::Text };
        let message = format!("{}{}", if entry.is_stale { "(stale) " } else { "" }, found.message);
        let row = Row::new(key.to_string(), Item { entry, term }).role(role);
        let row = row.text(found.location(&self.root).unwrap_or("-".into()));
        let row = row.text(found.severity.as_str()).accent(ROLES[found.severity as usize]);
        Some(Cow::Owned(row.text(code).text(message).text(fix).text(tasks)))
    }

    fn position(&self, key: &str) -> Option<usize> {
        let key: u64 = key.parse().ok()?;
        self.entries.iter().position(|(other, _)| *other == key)
    }
}
