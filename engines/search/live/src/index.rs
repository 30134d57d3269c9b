//! The trigram index as a provider of candidate files.

use std::path::PathBuf;

use qd_search_index::{CancelToken, DirectoryIndex, Error, IndexHome, QueryResult, Scope, Syntax, plan};

use crate::{Candidates, Case, IndexUnavailable, Query, Token};

/// The index that covers a directory. It is reopened for each query, because it may have been built, updated or
/// dropped. If it is missing, corrupt or unusable for a query, all files are walked.
#[derive(Debug, Clone)]
pub struct TreeIndex {
    home: IndexHome,
    root: PathBuf,
}

impl TreeIndex {
    /// The index among those in `home` that covers `root`.
    #[must_use]
    pub fn new(home: IndexHome, root: impl Into<PathBuf>) -> Self {
        Self {
            home,
            root: root.into(),
        }
    }

    /// Queries the index. Returns `None` if there is none.
    fn ask(&self, query: &Query, token: &Token) -> Result<Option<QueryResult>, Error> {
        let Some(below) = DirectoryIndex::find(&self.home, &self.root)? else {
            return Ok(None);
        };
        let syntax = Syntax {
            fixed_strings: !query.regex,
            // Treat smart case as case-insensitive, which can only add candidates.
            any_case: query.case != Case::Sensitive,
            unicode: true,
            dot_matches_new_line: false,
            crlf: false,
        };
        let is_live = || token.is_live();
        // A search of files is by lines, and ends at the first NUL byte.
        below
            .ask(
                &plan(&[&query.text], syntax),
                Scope::LinesOfText,
                CancelToken::from_fn(&is_live),
            )
            .map(Some)
    }
}

impl Candidates for TreeIndex {
    fn candidates(&self, query: &Query, token: &Token) -> Result<Vec<Vec<u8>>, IndexUnavailable> {
        match self.ask(query, token) {
            Ok(Some(QueryResult::Files(files))) => Ok(files),
            Ok(Some(QueryResult::Scan(why))) => Err(IndexUnavailable::Because(why.to_owned())),
            Ok(None) => Err(IndexUnavailable::Missing),
            Err(error) => Err(IndexUnavailable::Because(error.to_string())),
        }
    }
}
