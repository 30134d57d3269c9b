//! Observed flows that are not HTTP requests, such as SQL statements. The record's `path` holds their whole text.

use qd_kit::{Detail, Line, line};
use qd_os::text::escape_line;
use qd_ui::Role;

use crate::{StoredFlow, stored_flow::Target};

impl StoredFlow {
    /// Returns false if its origin has no URL or messages for it.
    pub fn is_http(&self) -> bool {
        self.origin.as_ref().is_none_or(|origin| origin.is_http())
    }

    /// Returns the statement, or else the method and the URL.
    pub(crate) fn label(&self) -> String {
        if self.is_http() {
            self.title()
        } else {
            escape_line(&self.record().path)
        }
    }
}

/// Returns the target of a statement, which its decoder has folded already.
pub(crate) fn target(flow: &StoredFlow) -> Target {
    let record = flow.record();
    Target {
        method: record.method.clone(),
        host: String::new(),
        path: record.path.clone(),
        path_len: record.path.len(),
    }
}

/// Returns whether a row of Paths needs no method, since its text starts with it or it has none.
pub(crate) fn omits_method(method: &str, text: &str) -> bool {
    method == "-" || text.split(' ').next() == Some(method)
}

/// Returns the only section of a statement's details.
pub(crate) fn detail(flow: &StoredFlow, timing: Vec<Line>) -> Detail {
    let lines = [vec![line(flow.label(), Role::Text), Vec::new()], timing].concat();
    Detail::new(flow.http_version(), lines)
}
