//! Judges whether an object is a record or an envelope around records, by its structure and its values.
//!
//! No judgement depends on the order of an object's members, or on more than the first elements of a list.

use super::catalog::{CATALOG, has_word, is_listed};
use super::parser::parse_object;
use super::roles;
use super::spool::members;
use super::table::{self, List, SAMPLE_ITEMS, Scope};
use super::value::{Json, Object};
use crate::format::ranking;

/// The likeness of a value to log records, from the least to the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Content {
    Nothing,
    /// An empty list with the name of a result.
    Empty,
    /// Objects without a time, a level or a message.
    Objects,
    /// Times with nothing but numbers, as in a histogram.
    Series,
    /// Records without a time, or the rows of a table.
    Untimed,
    /// Records with a time, but no message or level.
    Timed,
    /// Records with a time and a message or level, or in a store's layout.
    Entries,
}

/// The position of an object in the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Position {
    /// A document on one line, as the entries of an ordinary log are.
    Line,
    /// A document that is spread over lines.
    Document,
    /// An element of a list.
    Element,
}

/// Returns whether a member describes the response, so that a known store has no records in it.
pub(super) fn is_ignored(object: &Object, name: &str) -> bool {
    let envelope = CATALOG.envelope_of(object);
    envelope.is_some_and(|envelope| envelope.ignore.iter().any(|ignored| ignored == name))
}

/// Returns the likeness of one element, without regard to the lists in it.
pub(super) fn record_content(element: &Json) -> Content {
    let record = match element {
        Json::Object(record) => record,
        Json::Text(line) => return line_content(line),
        _ => return Content::Nothing,
    };
    if CATALOG.layout_of(record).is_some() {
        return Content::Entries;
    }
    let is_described = roles::has_message(record) || roles::has_level(record);
    match (roles::has_time(record), is_described) {
        (true, true) => Content::Entries,
        (true, false) if roles::has_text(record) => Content::Timed,
        (true, false) => Content::Series,
        (false, true) => Content::Untimed,
        (false, false) => Content::Objects,
    }
}

fn line_content(line: &str) -> Content {
    if let Some(record) = parse_object(line.as_bytes()) {
        return record_content(&Json::Object(record));
    }
    if ranking::is_timed_line(line) {
        Content::Entries
    } else if ranking::message("", line).is_some() {
        Content::Untimed
    } else {
        Content::Nothing
    }
}

/// Returns whether an array is a list of a log's lines, and not the cells of one row.
pub(super) fn is_list_of_lines(array: &[Json]) -> bool {
    let sample = Vec::from_iter(super::spool::items(array).take(SAMPLE_ITEMS));
    let is_line = |item: &Json| {
        item.as_text()
            .is_some_and(|text| line_content(text) >= Content::Untimed)
    };
    let are_all_text = sample
        .iter()
        .all(|item| item.as_text().is_some() && !table::is_time(item));
    are_all_text && sample.iter().any(|item| is_line(item))
}

/// The likeness of a list's first elements.
#[derive(Debug, Clone, Copy)]
pub(super) struct ListContent {
    /// That of the elements that are records themselves.
    pub own: Content,
    /// That of the lists inside the other elements.
    pub nested: Content,
}

/// Judges a list that has this name in the scope's object.
pub(super) fn list_content(name: &str, list: List<'_>, scope: &Scope<'_>) -> ListContent {
    let is_result = is_listed(name, &CATALOG.names.lists);
    let mut own = match (list.has_header, is_result) {
        (true, true) => Content::Untimed,
        (false, true) => Content::Empty,
        (_, false) => Content::Nothing,
    };
    let mut nested = Content::Nothing;
    for element in list.elements.take(SAMPLE_ITEMS) {
        match &*element {
            Json::Array(page) => {
                let page = list_content(name, List::from_array(page, scope), scope);
                nested = nested.max(page.own).max(page.nested);
            }
            Json::Object(_) if list.has_header => own = own.max(record_content(&element)).max(Content::Untimed),
            Json::Object(object) => match envelope_content(&scope.enter(object), Position::Element) {
                Some(content) => nested = nested.max(content),
                None => own = own.max(record_content(&element)),
            },
            Json::Text(_) if is_result => own = own.max(record_content(&element)).max(Content::Objects),
            other => own = own.max(record_content(other)),
        }
        if own == Content::Entries {
            break;
        }
    }
    ListContent { own, nested }
}

/// Returns the best likeness among the lists in a member of the scope's object.
pub(super) fn member_content(name: &str, value: &Json, scope: &Scope<'_>) -> Content {
    if !value.is_nested() || is_ignored(scope.object, name) {
        return Content::Nothing;
    }
    match (List::from_member(name, value, scope), value) {
        (Some(list), _) => {
            let content = list_content(name, list, scope);
            let best = content.own.max(content.nested);
            let is_summary = best < Content::Entries && is_listed(name, &CATALOG.names.summaries);
            if is_summary { Content::Nothing } else { best }
        }
        (None, Json::Object(object)) => members_content(&scope.enter(object)),
        (None, _) => Content::Nothing,
    }
}

fn members_content(scope: &Scope<'_>) -> Content {
    let mut best = Content::Nothing;
    for member in members(scope.object) {
        best = best.max(member_content(&member.0, &member.1, scope));
        if best == Content::Entries {
            break;
        }
    }
    best
}

/// Returns whether an object has nothing but lists and the description of a response.
pub(super) fn is_bare_response(scope: &Scope<'_>) -> bool {
    let is_data = |(name, value): &(String, Json)| {
        let is_list = || value.as_array().is_some() || member_content(name, value, scope) > Content::Nothing;
        value.is_set() && !has_word(name, &CATALOG.words.paging) && !is_list()
    };
    CATALOG.envelope_of(scope.object).is_some() || !scope.object.0.iter().any(is_data)
}

/// Returns whether an object's own members make it an entry, whatever lists it has.
pub(super) fn is_entry(object: &Object, position: Position) -> bool {
    let (has_level, has_message) = (roles::usual_level(object).is_some(), roles::has_own_message(object));
    let has_time = || roles::has_own_time(object);
    // A response may have the time at which it was made, and a message such as `OK`.
    let may_be_response = || match position {
        Position::Document => true,
        Position::Line => object.0.iter().any(|(name, _)| is_listed(name, &CATALOG.names.outcome)),
        Position::Element => false,
    };
    let is_dated_message = || has_message && !may_be_response() && has_time();
    CATALOG.layout_of(object).is_some() || has_level && (has_message || has_time()) || is_dated_message()
}

/// Returns the best likeness among the lists of the scope's object, or `None` if that object is itself a record.
pub(super) fn envelope_content(scope: &Scope<'_>, position: Position) -> Option<Content> {
    let object = scope.object;
    if !object.0.iter().any(|(_, value)| value.is_nested()) || is_entry(object, position) {
        return None;
    }
    if let Some(list) = List::from_object(object) {
        let content = list_content("", list, scope);
        return Some(content.own.max(content.nested));
    }
    let content = members_content(scope);
    // An order with its dated history is one record. A document may also state its range, or when it was exported.
    let is_record = || {
        let has_time = match position {
            Position::Element => roles::has_time(object) && table::header(object).is_none(),
            Position::Line | Position::Document => roles::usual_time(object).is_some(),
        };
        let has_message = position != Position::Document && roles::has_own_message(object);
        has_time || has_message || roles::usual_level(object).is_some()
    };
    let is_envelope = match content {
        Content::Nothing => false,
        Content::Empty | Content::Objects => !is_record() && !roles::has_own_message(object) && is_bare_response(scope),
        Content::Series | Content::Untimed | Content::Timed => !is_record(),
        Content::Entries => true,
    };
    is_envelope.then_some(content)
}

/// Returns whether a value has several objects or arrays side by side in a list, which may be records.
pub(super) fn has_nested_list(value: &Json) -> bool {
    match value {
        Json::Array(array) => {
            super::spool::items(array)
                .take(2)
                .filter(|item| item.is_nested())
                .count()
                == 2
        }
        Json::Object(object) => members(object).any(|member| has_nested_list(&member.1)),
        _ => false,
    }
}
