//! Finds the IDs that tie one request's entries together, and the filter for those entries.

use qd_core::filter::{Rx, RxCase};
use qd_logs_entry::{Entry, Error, Result};
use regex::Regex;

use crate::find::Job;
use crate::stream::Scope;
use crate::stream::parallel::Detail;
use crate::view::View;

const MAX_IDS: usize = 64;

/// The request IDs and trace IDs of one request. There is at least one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestIds {
    ids: Vec<String>,
    /// Whether a limit may have left out further IDs.
    is_partial: bool,
}

/// Returns whether an ID is unlikely to occur by chance. A counter, such as pino's `17` or Fastify's `req-5`, is not.
fn is_distinctive(id: &str) -> bool {
    let has = |test: fn(&u8) -> bool| id.as_bytes().iter().any(test);
    match id.len() {
        0..4 => false,
        4..8 => has(u8::is_ascii_digit) && has(u8::is_ascii_alphabetic) && !id.starts_with("req-"),
        _ if id.bytes().all(|byte| matches!(byte, b'0' | b'-')) => false,
        // A word of this length is a placeholder, such as `undefined`.
        8..10 => has(u8::is_ascii_digit) || id.bytes().all(|byte| byte.is_ascii_hexdigit()),
        _ => true,
    }
}

/// Escapes an ID for a regular expression. Unlike `regex::escape`, it leaves the hyphens of a UUID readable.
fn escape(id: &str) -> String {
    regex::escape(id).replace(r"\-", "-").replace('/', r"\/")
}

impl RequestIds {
    /// The number of times that the logs are searched for further IDs.
    pub const MAX_PASSES: usize = 4;

    /// Starts with one ID.
    pub fn new(id: String) -> Self {
        Self {
            ids: vec![id],
            is_partial: false,
        }
    }

    /// Starts with an entry's IDs, if it has any.
    pub fn from_entry(entry: &Entry<'_>) -> Option<Self> {
        let (distinctive, short): (Vec<_>, Vec<_>) = entry.request_ids().partition(|id| is_distinctive(id));
        let mut request = Self::new(distinctive.first().or(short.first())?.clone());
        request.link(&distinctive);
        Some(request)
    }

    /// Returns the IDs in the order in which they were found.
    pub fn ids(&self) -> &[String] {
        &self.ids
    }

    /// Adds the IDs of one entry, if one of them is known. An entry that only mentions a known ID adds none, since it
    /// may belong to another request.
    pub fn link(&mut self, ids: &[String]) {
        if self.is_counter() || !ids.iter().any(|id| self.ids.contains(id)) {
            return;
        }
        for id in ids.iter().filter(|id| is_distinctive(id)) {
            if !self.ids.contains(id) {
                self.is_partial |= self.ids.len() == MAX_IDS;
                self.ids.extend((!self.is_partial).then(|| id.clone()));
            }
        }
    }

    /// Calls `search` until it links no further ID, within [`RequestIds::MAX_PASSES`].
    pub fn complete<E>(
        &mut self,
        mut search: impl FnMut(&mut Self) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        if self.is_counter() {
            return Ok(());
        }
        for _ in 0..Self::MAX_PASSES {
            let known = self.ids.len();
            search(self)?;
            if self.ids.len() == known {
                return Ok(());
            }
        }
        self.is_partial = true;
        Ok(())
    }

    /// Returns the filter for the entries that have one of the IDs anywhere. A counter must be their `request_id` or
    /// `trace_id`.
    pub fn filter(&self) -> String {
        let regex = |pattern| Rx {
            pattern,
            case: RxCase::Sensitive,
        };
        if self.is_counter() {
            let exact = regex(format!("^{}$", escape(&self.ids[0])));
            return format!("request_id:{exact} OR trace_id:{exact}");
        }
        regex(self.pattern()).to_string()
    }

    /// Returns whether a limit has kept further IDs from being linked.
    pub fn is_partial(&self) -> bool {
        self.is_partial
    }

    /// Returns why the filter may match too few or too many entries.
    pub fn warning(&self) -> Option<&'static str> {
        if self.is_counter() {
            return Some("the ID is short: it is not searched for in text, and other requests may have it too");
        }
        self.is_partial
            .then_some("the request links too many IDs: entries that have only further ones are not shown")
    }

    fn is_counter(&self) -> bool {
        !is_distinctive(&self.ids[0])
    }

    fn pattern(&self) -> String {
        let is_word = |c: char| c.is_alphanumeric() || c == '_';
        let boundary = |is_needed: bool| if is_needed { r"\b" } else { "" };
        let whole_word = |id: &String| {
            let (start, end) = (boundary(id.starts_with(is_word)), boundary(id.ends_with(is_word)));
            format!("{start}{}{end}", escape(id))
        };
        Vec::from_iter(self.ids.iter().map(whole_word)).join("|")
    }
}

impl View {
    /// Adds the IDs that entries link to those of `request`, on a background thread. It ignores the filters.
    pub fn complete_request(&self, mut request: RequestIds) -> Result<Job<RequestIds>> {
        let view = self.clone();
        self.job(move |_, cancelled| {
            request.complete(|request| view.link_ids(request, cancelled))?;
            Ok(request)
        })
    }

    fn link_ids(&self, request: &mut RequestIds, cancelled: &dyn Fn() -> bool) -> Result<()> {
        let mention = Regex::new(&request.pattern()).map_err(|error| Error::Filter(error.to_string()))?;
        let add = |(found, mention): &mut (RequestIds, Regex), entry: &Entry<'_>, _| {
            if mention.is_match(entry.text()) {
                found.link(&Vec::from_iter(entry.request_ids()));
            }
        };
        let new = || (request.clone(), mention.clone());
        for (found, _) in self.fold(Scope::All, Detail::FieldsOnly, cancelled, new, add)? {
            request.link(&found.ids);
            request.is_partial |= found.is_partial;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn linked(first: &str, entries: &[[&str; 2]]) -> RequestIds {
        let mut request = RequestIds::new(first.to_owned());
        entries.iter().for_each(|ids| request.link(&ids.map(str::to_owned)));
        request
    }

    #[test]
    fn counters_placeholders_and_other_requests_are_not_linked() {
        let entries = [
            ["0badf00d", "4bf92f3577b34da6"],
            ["17", "4bf92f3577b34da6"],
            ["0badf00d", "undefined"],
            ["0badf00d", "0000000000000000"],
            ["7f3a9c01", "aaaa2f3577b34da6"],
        ];
        assert_eq!(linked("0badf00d", &entries).ids(), ["0badf00d", "4bf92f3577b34da6"]);
        assert_eq!(linked("17", &entries).filter(), "request_id:/^17$/ OR trace_id:/^17$/");
    }

    #[test]
    fn too_many_ids_get_a_warning() {
        let mut request = RequestIds::new("4bf92f3577b34da6".to_owned());
        for n in 0..MAX_IDS {
            assert_eq!(request.warning(), None);
            request.link(&[format!("request-{n}"), "4bf92f3577b34da6".to_owned()]);
        }
        assert!(request.warning().is_some() && request.ids().len() == MAX_IDS);
    }
}
