//! Search history and saved searches, stored as two small files in a state directory.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use qd_os::atomic::{self, Fsync};
use serde::{Deserialize, Serialize};

use crate::Query;

const MAX_HISTORY: usize = 200;
const MAX_SAVED: usize = 500;
const MAX_FILE_BYTES: u64 = 4 << 20;

/// A search with a name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedSearch {
    /// Its name.
    pub name: String,
    /// The query.
    pub query: Query,
}

/// The on-disk store of search history and saved searches.
#[derive(Debug, Clone)]
pub struct SearchStore {
    dir: PathBuf,
}

impl SearchStore {
    /// Uses `dir`, which need not exist yet.
    #[must_use]
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    fn read<T: for<'a> Deserialize<'a>>(&self, name: &str) -> Vec<T> {
        let path = self.dir.join(name);
        if fs::metadata(&path).map_or(true, |m| m.len() > MAX_FILE_BYTES) {
            return Vec::new();
        }
        // Treat a corrupt file as empty. Its contents are easy to retype.
        fs::read(&path)
            .ok()
            .and_then(|t| serde_json::from_slice(&t).ok())
            .unwrap_or_default()
    }

    fn write<T: Serialize>(&self, name: &str, list: &[T]) -> io::Result<()> {
        qd_os::private::create_dir_all(&self.dir)?;
        let text = serde_json::to_vec_pretty(list).map_err(io::Error::other)?;
        let path = self.dir.join(name);
        atomic::write(&path, atomic::unique_path(&path), &text, Fsync::Skip)
    }

    /// Returns the search history, newest last.
    #[must_use]
    pub fn history(&self) -> Vec<Query> {
        self.read("history.json")
    }

    /// Adds a search to the history, without duplicates.
    pub fn remember(&self, query: &Query) -> io::Result<()> {
        let mut all = self.history();
        if all.last() == Some(query) {
            return Ok(());
        }
        all.retain(|q| q != query);
        all.push(query.clone());
        let from = all.len().saturating_sub(MAX_HISTORY);
        self.write("history.json", all.get(from..).unwrap_or_default())
    }

    /// Returns the saved searches, sorted by name.
    #[must_use]
    pub fn saved(&self) -> Vec<SavedSearch> {
        self.read("saved.json")
    }

    /// Saves a search, replacing any with the same name. Fails if there are too many, or the file cannot be written.
    pub fn save(&self, name: &str, query: &Query) -> io::Result<()> {
        let mut all = self.saved();
        all.retain(|s| s.name != name);
        if all.len() >= MAX_SAVED {
            return Err(io::Error::other(format!(
                "too many saved searches: the limit is {MAX_SAVED}"
            )));
        }
        all.push(SavedSearch {
            name: name.to_owned(),
            query: query.clone(),
        });
        all.sort_by(|a, b| a.name.cmp(&b.name));
        self.write("saved.json", &all)
    }

    /// Deletes a saved search.
    pub fn forget(&self, name: &str) -> io::Result<()> {
        let mut all = self.saved();
        all.retain(|s| s.name != name);
        self.write("saved.json", &all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn q(text: &str) -> Query {
        Query {
            text: text.into(),
            ..Query::default()
        }
    }

    #[test]
    fn searches_are_kept_once_and_not_without_end() {
        let dir = tempfile::tempdir().unwrap();
        let k = SearchStore::new(&dir.path().join("deep/search"));
        assert!(k.history().is_empty() && k.saved().is_empty());
        for i in 0..MAX_HISTORY + 5 {
            k.remember(&q(&i.to_string())).unwrap();
        }
        k.remember(&q("50")).unwrap();
        let h = k.history();
        assert_eq!((h.len(), h.last()), (MAX_HISTORY, Some(&q("50"))));
        assert_eq!(h.iter().filter(|x| **x == q("50")).count(), 1);
        k.save("b", &q("one")).unwrap();
        k.save("a", &q("two")).unwrap();
        k.save("b", &q("three")).unwrap();
        let s = k.saved();
        assert_eq!(s.iter().map(|s| s.name.as_str()).collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(s[1].query, q("three"));
        k.forget("a").unwrap();
        assert_eq!(k.saved().len(), 1);
        std::fs::write(dir.path().join("deep/search/saved.json"), "{broken").unwrap();
        assert!(k.saved().is_empty());
    }
}
