//! Writes the records of every list in a document, each with the labels of the objects around it.

use super::catalog::{CATALOG, has_word, is_listed};
use super::convert::RecordConverter;
use super::cursor::Cursor;
use super::parser::{MAX_RECORD_BYTES, parse_object};
use super::spool::{self, members};
use super::survey::{self, Content, Position};
use super::table::{self, List, Scope};
use super::value::{Json, Object};
use super::{otlp, roles};

/// The maximum size of one label in memory, in bytes. Every record repeats it.
const MAX_LABEL_BYTES: usize = 64 << 10;
/// The maximum number of an object's members that become labels.
const MAX_LABELS: usize = 256;

/// The differences between the records in the input and the entries in the output.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct Omissions {
    /// The member by which a response has first reported that it is incomplete.
    pub partial: Option<&'static str>,
    /// The name of the first list that was left unread, although its elements may be records.
    pub unread_list: Option<String>,
    /// The number of unread elements in all lists.
    pub unread: usize,
    /// The number of records that were shortened to fit into memory.
    pub oversized: usize,
    /// The number of objects that are no log records, but were written as entries, in an input with envelopes.
    pub strays: usize,
}

/// A writer of the records in a sequence of documents.
pub(super) struct DocumentWriter {
    converter: RecordConverter,
    /// Whether the input has one document a line.
    is_json_lines: bool,
    /// The last column names that a document had, or the first row of an outermost array.
    header: Vec<String>,
    documents: usize,
    has_envelopes: bool,
    /// The number of objects without a time, a level or a message that were written as entries.
    plain_objects: usize,
    /// Whether the first document became one record, although it is no entry and has a list.
    is_first_doubtful: bool,
    pub omissions: Omissions,
}

/// Returns the labels that an object gives to the records in it, followed by those from the objects around it.
fn labels(scope: &Scope<'_>, outer: &Object, is_response: bool) -> Object {
    let is_response = is_response || CATALOG.envelope_of(scope.object).is_some();
    let is_label = |(name, value): &&(String, Json)| {
        let is_description =
            is_response && has_word(name, &CATALOG.words.paging) || survey::is_ignored(scope.object, name);
        let is_header = || value.as_object().and_then(table::header).is_some();
        let has_records = || survey::member_content(name, value, scope) > Content::Objects;
        let is_result = value.is_nested() && is_listed(name, &CATALOG.names.lists);
        !is_description && !is_result && !is_header() && !has_records()
    };
    let mut candidates = Vec::from_iter(scope.object.0.iter().filter(is_label).take(MAX_LABELS));
    // If two labels have one name, the order of the members must not decide between them.
    candidates.sort_by_key(|(name, _)| name);
    let mut labels = Object::default();
    for (name, value) in candidates {
        let mut value = value.clone();
        if !matches!(value, Json::Spooled(_)) && spool::restore(&mut value, &mut { MAX_LABEL_BYTES }) {
            otlp::simplify(&mut value);
            add_label(&mut labels, name, value);
        }
    }
    // An envelope's time and message are not those of its records.
    labels.0.retain(|(name, value)| !roles::is_time_or_message(name, value));
    labels.merge(outer.clone(), "store");
    labels
}

fn add_label(labels: &mut Object, name: &str, value: Json) {
    let is_label_set = is_listed(name, &CATALOG.names.labels);
    match value {
        Json::Object(set) if is_label_set => {
            let mut set = set.0;
            set.sort_by(|(name, _), (other, _)| name.cmp(other));
            set.into_iter()
                .for_each(|(name, value)| add_label(labels, &name, value));
        }
        Json::Text(text) if is_label_set && text.starts_with('{') => labels.merge(super::lines::labels(&text), name),
        Json::Object(object) if object.0.is_empty() => {}
        value if value.scalar().is_some() || value.as_object().is_some() => labels.add(name.to_owned(), value, "store"),
        _ => {}
    }
}

/// The traversal of one envelope.
struct Walk<'a, 'c> {
    converter: &'a mut RecordConverter,
    omissions: &'a mut Omissions,
    out: &'a mut Cursor<'c>,
    /// The least likeness of a list that is read.
    minimum: Content,
}

impl Walk<'_, '_> {
    /// Writes the records in the scope's object. `is_response` is false inside a list.
    fn object(&mut self, name: &str, scope: &Scope<'_>, outer: &Object, is_response: bool) {
        let object = scope.object;
        if let Some(envelope) = CATALOG.envelope_of(object) {
            let is_set = |path: &&String| object.get(path).is_some_and(Json::is_set);
            let partial = envelope.partial_if.iter().find(is_set);
            self.omissions.partial = self.omissions.partial.or(partial.map(String::as_str));
        }
        if let Some((sample, list)) = List::from_object(object).zip(List::from_object(object)) {
            let content = survey::list_content(name, sample, scope).own;
            return self.list(name, list, content, scope, outer);
        }
        let labels = labels(scope, outer, is_response);
        for member in members(object) {
            let (name, value) = &*member;
            if survey::is_ignored(object, name) {
                continue;
            }
            if let Json::Object(inner) = value {
                self.object(name, &scope.enter(inner), &labels, is_response);
            } else if let Some(sample) = List::from_member(name, value, scope)
                && let Some(list) = List::from_member(name, value, scope)
            {
                let content = survey::list_content(name, sample, scope).own;
                self.list(name, list, content, scope, &labels);
            }
        }
    }

    /// Writes the records in a list. `content` is the likeness of those among its first elements.
    fn list(&mut self, name: &str, list: List<'_>, content: Content, scope: &Scope<'_>, labels: &Object) {
        let is_summary = is_listed(name, &CATALOG.names.summaries);
        let minimum = if is_summary { Content::Entries } else { self.minimum };
        let is_result = is_listed(name, &CATALOG.names.lists);
        for element in list.elements {
            if self.out.error.is_some() {
                return;
            }
            match &*element {
                Json::Array(page) => {
                    let content = survey::list_content(name, List::from_array(page, scope), scope).own;
                    self.list(name, List::from_array(page, scope), content, scope, labels);
                }
                Json::Object(object) if !list.has_header && is_group(&scope.enter(object), content) => {
                    self.object(name, &scope.enter(object), labels, false);
                }
                _ if content >= minimum => self.record(element.into_owned(), labels),
                other => match survey::record_content(other) {
                    own if own >= minimum => self.record(element.into_owned(), labels),
                    _ if is_summary => {}
                    own if own > Content::Objects || own == Content::Objects && is_result => {
                        self.omissions.unread_list.get_or_insert_with(|| name.to_owned());
                        self.omissions.unread += 1;
                    }
                    _ => {}
                },
            }
        }
    }

    fn record(&mut self, mut record: Json, labels: &Object) {
        restore(&mut record, self.omissions);
        write_record(self.converter, record, labels, &mut self.out.pending);
        self.out.flush_if_full();
    }
}

/// Returns whether an element holds records, given the likeness of the records beside it.
fn is_group(scope: &Scope<'_>, siblings: Content) -> bool {
    let content = survey::envelope_content(scope, Position::Element);
    // Among records, one that lacks its time must not be taken apart, or vanish with an empty list.
    content.is_some_and(|content| content >= siblings.min(Content::Timed))
}

/// Reads the spooled parts of a record back into memory.
fn restore(record: &mut Json, omissions: &mut Omissions) {
    if record.has_runs() && !spool::restore(record, &mut { MAX_RECORD_BYTES }) {
        omissions.oversized += 1;
    }
}

fn write_record(converter: &mut RecordConverter, record: Json, labels: &Object, out: &mut Vec<u8>) {
    match record {
        Json::Object(object) => converter.write(object, labels, out),
        Json::Literal(text) if text == "null" => {}
        Json::Text(line) | Json::Literal(line) => match parse_object(line.as_bytes()) {
            Some(object) => converter.write(object, labels, out),
            None if labels.0.is_empty() => {
                out.extend_from_slice(line.trim_end().as_bytes());
                out.push(b'\n');
            }
            None => converter.write(Object(vec![("message".to_owned(), Json::Text(line))]), labels, out),
        },
        Json::Array(_) | Json::Spooled(_) => {}
    }
}

impl DocumentWriter {
    pub(super) fn new(converter: RecordConverter, is_json_lines: bool) -> Self {
        DocumentWriter {
            converter,
            is_json_lines,
            header: Vec::new(),
            documents: 0,
            has_envelopes: false,
            plain_objects: 0,
            is_first_doubtful: false,
            omissions: Omissions::default(),
        }
    }

    /// Returns whether no document has been written yet.
    pub(super) fn is_unused(&self) -> bool {
        self.documents == 0
    }

    /// Returns whether the whole input so far became one entry, although it may be a list in an unknown layout.
    pub(super) fn is_doubtful(&self) -> bool {
        self.documents == 1 && self.is_first_doubtful
    }

    /// Appends the lines of a document, or of an element of an outermost array.
    pub(super) fn write(&mut self, document: Json, is_element: bool, out: &mut Cursor<'_>) {
        self.documents += 1;
        if let Some(record) = table::from_pairs(&document) {
            return self.write_single(Json::Object(record), out);
        }
        let is_page = self.header.is_empty() && document.as_array().is_some_and(survey::is_list_of_lines);
        if let Some(row) = table::cells(&document).filter(|_| !is_page) {
            return self.write_row(row, out);
        }
        let position = match (is_element, self.is_json_lines) {
            (true, _) => Position::Element,
            (false, true) => Position::Line,
            (false, false) => Position::Document,
        };
        match &document {
            Json::Array(page) => spool::items(page).for_each(|item| self.write(item.into_owned(), true, out)),
            Json::Object(object) if self.write_envelope(object, position, out) => {}
            Json::Object(object) if self.documents == 1 && !is_element => {
                self.is_first_doubtful =
                    !survey::is_entry(object, Position::Element) && survey::has_nested_list(&document);
                self.write_single(document, out);
            }
            _ => self.write_single(document, out),
        }
        if self.has_envelopes {
            self.omissions.strays = self.plain_objects;
        }
    }

    fn write_row(&mut self, row: Vec<Json>, out: &mut Cursor<'_>) {
        match table::header_row(&row).filter(|names| self.documents == 1 || *names == self.header) {
            Some(names) => self.header = names,
            None => self.write_single(Json::Object(table::from_row(row, &self.header)), out),
        }
    }

    /// Appends the lines of an envelope. Returns false, and appends nothing, if the object is a record.
    fn write_envelope(&mut self, object: &Object, position: Position, out: &mut Cursor<'_>) -> bool {
        let scope = Scope {
            object,
            parent: None,
            earlier_header: &self.header,
        };
        let Some(content) = survey::envelope_content(&scope, position) else {
            return false;
        };
        let mut walk = Walk {
            converter: &mut self.converter,
            omissions: &mut self.omissions,
            out,
            minimum: content.clamp(Content::Objects, Content::Timed),
        };
        walk.object("", &scope, &Object::default(), position != Position::Element);
        if let Some(header) = table::header(object) {
            self.header = header;
        }
        self.has_envelopes = true;
        true
    }

    fn write_single(&mut self, mut record: Json, out: &mut Cursor<'_>) {
        restore(&mut record, &mut self.omissions);
        let is_plain = |object: &Object| !object.0.is_empty() && roles::usual_time(object).is_none();
        if record.as_object().is_some_and(is_plain) && survey::record_content(&record) == Content::Objects {
            self.plain_objects += 1;
        }
        match record {
            Json::Object(record) if self.is_json_lines && CATALOG.layout_of(&record).is_some() => {
                self.converter.write_extended(record, &mut out.pending);
            }
            other => write_record(&mut self.converter, other, &Object::default(), &mut out.pending),
        }
        out.flush_if_full();
    }
}
