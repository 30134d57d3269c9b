//! Finds the records in a document: by a path from the catalogue, or else as an array of objects with times.

use std::sync::LazyLock;

use super::catalog::{CATALOG, Envelope, RecordLayout, has_all, is_named};
use super::convert::RecordConverter;
use super::parser::Frame;
use super::value::{Json, Object};
use super::{otlp, roles};

/// The number of objects below a document in which unknown records are looked for.
const MAX_SEARCH_DEPTH: usize = 3;

static UNKNOWN_ENVELOPE: LazyLock<Envelope> = LazyLock::new(Envelope::default);

/// The location of a document's records.
#[derive(Clone)]
pub(super) struct Route {
    envelope: &'static Envelope,
    keys: Vec<String>,
}

pub(super) fn has_message(object: &Object) -> bool {
    roles::message(object, &RecordLayout::default()).is_some()
}

/// Returns whether an object is an entry, whatever arrays it has.
fn is_record(object: &Object) -> bool {
    CATALOG.layout_of(object).is_some() || roles::usual_time(object).is_some() || roles::usual_level(object).is_some()
}

fn is_timed(object: &Object) -> bool {
    is_record(object) || roles::unusual_time(object).is_some()
}

/// Returns whether an object contains an array of records with messages.
pub(super) fn has_entries(object: &Object) -> bool {
    let is_entry = |record: &Object| CATALOG.layout_of(record).is_some() || is_timed(record) && has_message(record);
    search(object, 0, &is_entry).is_some()
}

fn is_paging(name: &str) -> bool {
    let name = name.to_lowercase();
    CATALOG.names.paging.iter().any(|part| name.contains(part))
}

/// Returns whether a document has nothing but the description of a response, so that an empty array is its result.
fn has_only_paging(document: &Object) -> bool {
    let has_data = document
        .0
        .iter()
        .any(|(name, value)| value.is_set() && value.scalar().is_some() && !is_paging(name));
    !has_data && search(document, 0, &is_timed).is_none()
}

fn column_names(object: &Object) -> Option<Vec<String>> {
    let name = |column: &Json| {
        let described = |column: &Object| {
            let mut keys = ["name", "ColumnName", "field", "text"].into_iter();
            keys.find_map(|key| column.scalar(key).map(str::to_owned))
        };
        column
            .scalar()
            .map(str::to_owned)
            .or_else(|| described(column.as_object()?))
    };
    let is_columns = |key: &str| CATALOG.names.columns.iter().any(|plain| is_named(key, plain));
    let mut lists = object.0.iter().filter(|(key, _)| is_columns(key));
    lists.find_map(|(_, columns)| columns.as_array()?.iter().map(name).collect())
}

impl Envelope {
    /// Returns whether `value`, a member of `parent`, leads to this envelope's records.
    fn is_at(&self, parent: &Object, value: &Json, keys: &[&str]) -> bool {
        match (value, keys) {
            (Json::Array(records), []) => match records.first() {
                None => true,
                Some(Json::Object(record)) if self.requires.is_empty() => self.accepts_any || is_timed(record),
                Some(Json::Object(record)) => has_all(record, &self.requires),
                Some(Json::Array(row)) => {
                    let has_names = !self.columns.is_empty() || column_names(parent).is_some();
                    has_names || otlp::from_pairs(row, "field").is_some()
                }
                Some(_) => false,
            },
            (Json::Array(items), _) => items.is_empty() || items.iter().any(|item| self.is_at(parent, item, keys)),
            (Json::Object(object), [key, rest @ ..]) => {
                object.get(key).is_some_and(|next| self.is_at(object, next, rest))
            }
            _ => false,
        }
    }
}

/// Returns the keys of the longest array of records below an object, and its length.
fn search(object: &Object, depth: usize, is_wanted: &dyn Fn(&Object) -> bool) -> Option<(Vec<String>, usize)> {
    let found = object.0.iter().filter_map(|(key, value)| {
        let (mut keys, length) = match value {
            Json::Array(items) if is_wanted(items.first()?.as_object()?) => (Vec::new(), items.len()),
            Json::Object(inner) if depth < MAX_SEARCH_DEPTH && !is_record(inner) => {
                search(inner, depth + 1, is_wanted)?
            }
            _ => return None,
        };
        keys.insert(0, key.clone());
        Some((keys, length))
    });
    found.max_by_key(|(_, length)| *length)
}

impl Route {
    /// Returns the route of an envelope in the catalogue.
    pub(super) fn known(document: &Object) -> Option<Route> {
        let find = |envelope: &'static Envelope| {
            let keys = envelope.paths.iter().find_map(|path| {
                let value = document.get(path.split('.').next()?)?;
                let keys = Vec::from_iter(path.split('.'));
                let is_empty = value.as_array().is_some_and(<[Json]>::is_empty);
                let is_found = envelope.is_at(document, value, &keys[1..]) && (!is_empty || has_only_paging(document));
                is_found.then_some(keys)
            })?;
            let keys = keys.into_iter().map(str::to_owned).collect();
            Some(Route { envelope, keys })
        };
        let route = CATALOG.envelopes.iter().find_map(find)?;
        (!is_record(document) && !has_message(document)).then_some(route)
    }

    /// Returns the route of any document that is not itself a record.
    pub(super) fn find(document: &Object) -> Option<Route> {
        Route::known(document).or_else(|| {
            let (keys, _) = search(document, 0, &is_timed)?;
            let is_entry = |record: &Object| is_timed(record) && has_message(record);
            let has_entries = || search(document, 0, &is_entry).is_some_and(|(other, _)| other == keys);
            let is_envelope = if CATALOG.layout_of(document).is_some() || roles::usual_level(document).is_some() {
                false
            } else if is_timed(document) {
                // An export may state when it was made.
                !has_message(document) && has_entries()
            } else {
                true
            };
            let envelope = &*UNKNOWN_ENVELOPE;
            is_envelope.then_some(Route { envelope, keys })
        })
    }

    /// Returns the fields that the objects around the records contribute.
    fn context(&self, ancestors: &[&Object]) -> Object {
        let mut context = Object::default();
        for ancestor in ancestors {
            for path in &self.envelope.context {
                let Some(mut value) = ancestor.get(path).cloned() else {
                    continue;
                };
                otlp::simplify(&mut value);
                match value {
                    Json::Object(members) => context.merge(members, path),
                    value if value.is_set() => context.add(path.clone(), value, path),
                    _ => {}
                }
            }
            if self.envelope.paths.is_empty() {
                let labels = ancestor.0.iter().filter(|(name, value)| {
                    matches!(value, Json::Text(_)) && roles::timestamp(value).is_none() && !is_paging(name)
                });
                context.0.extend(labels.cloned());
            }
        }
        context
    }
}

/// A writer of the records in a sequence of documents.
pub(super) struct DocumentWriter {
    converter: RecordConverter,
    /// Whether the input has one document a line.
    is_json_lines: bool,
    /// The route of the unfinished document, once some of its records have been written.
    route: Option<Route>,
    /// The member by which a response has first reported that it is incomplete.
    pub partial: Option<&'static str>,
}

/// Returns the record of a row. Without names, its first time and its last text are recognised.
fn from_row(row: Vec<Json>, names: &[String]) -> Object {
    let time = row.iter().position(|value| roles::timestamp(value).is_some());
    let message = row.iter().rposition(|value| matches!(value, Json::Text(_)));
    let name = |index: usize| match names.get(index) {
        Some(name) => name.clone(),
        None if names.is_empty() && Some(index) == time => "timestamp".to_owned(),
        None if names.is_empty() && Some(index) == message => "message".to_owned(),
        None => format!("column{}", index + 1),
    };
    Object(
        row.into_iter()
            .enumerate()
            .map(|(index, value)| (name(index), value))
            .collect(),
    )
}

/// Returns the rows of one of Grafana's data frames, which stores columns.
fn frame_rows(frame: &Object) -> Option<Vec<Object>> {
    let names = column_names(frame.get("schema")?.as_object()?)?;
    let columns: Vec<&[Json]> = (frame.get("data.values")?.as_array()?.iter())
        .map(Json::as_array)
        .collect::<Option<_>>()?;
    let row = |index: usize| {
        let members = names.iter().zip(&columns);
        Object(
            members
                .filter_map(|(name, column)| Some((name.clone(), column.get(index)?.clone())))
                .collect(),
        )
    };
    Some((0..columns.first().map_or(0, |column| column.len())).map(row).collect())
}

/// Returns the unfinished document as far as the route depends on it: with one element of each unfinished array.
fn outline(open: &[Frame]) -> Option<Json> {
    let (frame, inner) = open.split_first()?;
    Some(match &frame.value {
        Json::Array(items) => Json::Array(Vec::from_iter(items.first().cloned().or_else(|| outline(inner)))),
        Json::Object(object) => {
            let mut object = object.clone();
            object.0.extend(frame.key.clone().zip(outline(inner)));
            Json::Object(object)
        }
        other => other.clone(),
    })
}

impl DocumentWriter {
    pub(super) fn new(converter: RecordConverter, is_json_lines: bool) -> Self {
        DocumentWriter {
            converter,
            is_json_lines,
            route: None,
            partial: None,
        }
    }

    /// Appends the lines of a document, or those that [`DocumentWriter::write_batch`] has left in it.
    pub(super) fn write(&mut self, document: Json, out: &mut Vec<u8>) {
        let route = self.route.take().or_else(|| Route::find(document.as_object()?));
        let Some(route) = route else {
            return match document {
                Json::Object(record) if self.is_json_lines && CATALOG.layout_of(&record).is_some() => {
                    self.converter.write_extended(record, out);
                }
                other => self.write_record(other, &Object::default(), &[], out),
            };
        };
        let is_set = |path: &&String| {
            document
                .as_object()
                .and_then(|root| root.get(path))
                .is_some_and(Json::is_set)
        };
        let partial = route.envelope.partial_if.iter().find(is_set);
        self.partial = self.partial.or(partial.map(String::as_str));
        self.walk(document, &route, 0, &[], out);
    }

    /// Removes the complete records from an unfinished document, and appends their lines.
    pub(super) fn write_batch(&mut self, open: &mut [Frame], out: &mut Vec<u8>) {
        let Some(route) = self.route.take().or_else(|| Route::find(outline(open)?.as_object()?)) else {
            return;
        };
        let mut ancestors = Vec::new();
        for frame in open {
            match &mut frame.value {
                Json::Array(items) => {
                    self.walk(
                        Json::Array(std::mem::take(items)),
                        &route,
                        ancestors.len(),
                        &ancestors,
                        out,
                    );
                    if ancestors.len() == route.keys.len() {
                        break;
                    }
                }
                Json::Object(object) if route.keys.get(ancestors.len()) == frame.key.as_ref() => {
                    ancestors.push(&*object)
                }
                _ => break,
            }
        }
        self.route = Some(route);
    }

    /// Appends the records below a value, which the first `depth` keys of the route lead to.
    fn walk(&mut self, value: Json, route: &Route, depth: usize, ancestors: &[&Object], out: &mut Vec<u8>) {
        match (value, route.keys.get(depth)) {
            (Json::Array(records), None) => {
                let context = route.context(ancestors);
                let names = ancestors.last().and_then(|parent| column_names(parent));
                let names = names.as_ref().unwrap_or(&route.envelope.columns);
                for record in records {
                    self.write_record(record, &context, names, out);
                }
            }
            (Json::Array(items), Some(_)) => {
                for item in items {
                    self.walk(item, route, depth, ancestors, out);
                }
            }
            (Json::Object(mut object), Some(key)) => {
                if let Some(next) = object.take(key) {
                    self.walk(next, route, depth + 1, &[ancestors, &[&object]].concat(), out);
                }
            }
            _ => {}
        }
    }

    fn write_record(&mut self, record: Json, context: &Object, names: &[String], out: &mut Vec<u8>) {
        match record {
            Json::Object(object) => match frame_rows(&object) {
                Some(rows) => rows.into_iter().for_each(|row| self.converter.write(row, context, out)),
                None => self.converter.write(object, context, out),
            },
            Json::Array(row) => match otlp::from_pairs(&row, "field") {
                Some(object) => self.converter.write(object, context, out),
                // Pages of records.
                None if names.is_empty() && row.iter().all(|item| item.as_object().is_some()) => {
                    row.into_iter().for_each(|item| self.write(item, out));
                }
                None => self.converter.write(from_row(row, names), context, out),
            },
            Json::Text(line) | Json::Literal(line) => {
                out.extend_from_slice(line.trim_end().as_bytes());
                out.push(b'\n');
            }
        }
    }
}
