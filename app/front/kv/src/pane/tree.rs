//! The key tree: the open folders and their loaded pages.

use std::collections::{BTreeMap, BTreeSet};

use qd_kv_view::{Entry, Page, Row};
use qd_pane::Refused;

const MAX_DEPTH: usize = 64;

/// The loaded part of a folder.
#[derive(Debug, Default)]
pub(super) struct Folder {
    pub(super) rows: Vec<Row>,
    /// The start of the next page.
    pub(super) next: Option<Vec<u8>>,
    /// The version of the cluster's data at the last request.
    pub(super) version: u64,
    pub(super) error: Option<String>,
    pub(super) is_loading: bool,
}

#[derive(Debug, Default)]
pub(super) struct KeyTree {
    pub(super) folders: BTreeMap<Vec<u8>, Folder>,
    open: BTreeSet<Vec<u8>>,
    /// The prefix that is browsed; empty for all keys.
    pub(super) root: Vec<u8>,
}

/// A visible row of the tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TreeItem<'t> {
    Folder {
        prefix: &'t [u8],
        is_open: bool,
    },
    Key(&'t Entry),
    /// The unloaded rest of a folder.
    More(&'t [u8]),
    /// A folder, and the reason why it shows no keys.
    Note(&'t [u8], &'t str),
}

impl KeyTree {
    /// Returns the root and the open folders.
    pub(super) fn visible_folders(&self) -> impl Iterator<Item = &Vec<u8>> {
        std::iter::once(&self.root).chain(self.open.iter().filter(|prefix| prefix.starts_with(&self.root)))
    }

    pub(super) fn is_open(&self, prefix: &[u8]) -> bool {
        self.open.contains(prefix)
    }

    pub(super) fn open(&mut self, prefix: &[u8]) {
        self.open.insert(prefix.to_vec());
    }

    /// Closes a folder and discards its contents.
    pub(super) fn close(&mut self, prefix: &[u8]) {
        self.open.retain(|other| !other.starts_with(prefix));
        self.folders
            .retain(|other, _| *other == self.root || !other.starts_with(prefix));
    }

    pub(super) fn reset(&mut self, root: Vec<u8>) {
        *self = Self {
            root,
            ..Self::default()
        };
    }

    /// Replaces a folder's rows with its first page, or appends a later one.
    pub(super) fn add_page(&mut self, prefix: &[u8], is_first: bool, page: Result<Page, Refused>) {
        let folder = self.folders.entry(prefix.to_vec()).or_default();
        (folder.is_loading, folder.error) = (false, page.as_ref().err().map(ToString::to_string));
        let Ok(page) = page else { return };
        if is_first {
            folder.rows.clear();
        }
        folder.rows.extend(page.rows);
        folder.next = page.next;
        // A folder that is its parent's only child opens automatically.
        if let ([Row::Folder(only)], None) = (folder.rows.as_slice(), &folder.next) {
            self.open.insert(only.clone());
        }
    }

    /// Returns the visible rows with their depths.
    pub(super) fn items(&self) -> Vec<(usize, TreeItem<'_>)> {
        let mut items = Vec::new();
        self.append_items(&self.root, 0, &mut items);
        items
    }

    fn append_items<'t>(&'t self, prefix: &'t [u8], depth: usize, items: &mut Vec<(usize, TreeItem<'t>)>) {
        let Some(folder) = self.folders.get(prefix) else {
            return items.push((depth, TreeItem::Note(prefix, "loading")));
        };
        for row in &folder.rows {
            match row {
                Row::Folder(prefix) => {
                    let is_open = self.open.contains(prefix) && depth < MAX_DEPTH;
                    items.push((depth, TreeItem::Folder { prefix, is_open }));
                    if is_open {
                        self.append_items(prefix, depth + 1, items);
                    }
                }
                Row::Key(entry) => items.push((depth, TreeItem::Key(entry))),
            }
        }
        let last = match (&folder.error, &folder.next) {
            (Some(error), _) => TreeItem::Note(prefix, error),
            (None, Some(_)) => TreeItem::More(prefix),
            _ if folder.rows.is_empty() && folder.is_loading => TreeItem::Note(prefix, "loading"),
            _ if folder.rows.is_empty() && depth > 0 => TreeItem::Note(prefix, "empty"),
            _ => return,
        };
        items.push((depth, last));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> Row {
        Row::Key(Entry {
            key: name.into(),
            ..Entry::default()
        })
    }

    fn page(rows: Vec<Row>, next: Option<&str>) -> Result<Page, Refused> {
        Ok(Page {
            rows,
            next: next.map(Into::into),
            at: 1,
        })
    }

    #[test]
    fn folders_open_and_close_in_place() {
        let mut tree = KeyTree::default();
        assert_eq!(tree.items(), [(0, TreeItem::Note(b"", "loading"))]);
        tree.add_page(b"", true, page(vec![Row::Folder(b"a/".to_vec()), key("b")], None));
        tree.open(b"a/");
        tree.add_page(b"a/", true, page(vec![key("a/1")], Some("a/2")));
        let shown = |t: &KeyTree| t.items().iter().map(|(d, _)| *d).collect::<Vec<_>>();
        assert_eq!(shown(&tree), [0, 1, 1, 0]);
        assert!(matches!(tree.items()[2], (1, TreeItem::More(b"a/"))));
        tree.add_page(b"a/", false, page(vec![key("a/2")], None));
        assert_eq!(shown(&tree), [0, 1, 1, 0]);
        tree.close(b"a/");
        assert_eq!(shown(&tree), [0, 0]);
        assert!(!tree.folders.contains_key(&b"a/"[..]));
    }

    #[test]
    fn a_chain_of_folders_opens_by_itself() {
        let mut tree = KeyTree::default();
        tree.add_page(b"", true, page(vec![Row::Folder(b"/".to_vec())], None));
        assert!(tree.is_open(b"/"));
        assert!(tree.visible_folders().any(|p| p == b"/"));
    }
}
