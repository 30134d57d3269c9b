//! Turns the lists of a document into records: rows with a separate header, columns, and objects keyed by ID.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::catalog::{CATALOG, has_word, is_listed};
use super::spool::{items, length, members};
use super::value::{Json, Object};
use super::{otlp, roles};

/// The number of elements by which a list is judged. A constant number keeps the judgement independent of its size.
pub(super) const SAMPLE_ITEMS: usize = 16;
/// The maximum number of a table's columns.
const MAX_COLUMNS: usize = 4096;
/// The number of objects between a table and its header, as in `manifest.schema.columns`.
const MAX_HEADER_DEPTH: usize = 2;

/// The elements of a list. Rows have become objects.
pub(super) type Elements<'a> = Box<dyn Iterator<Item = Cow<'a, Json>> + 'a>;

/// An object with those around it.
pub(super) struct Scope<'a> {
    pub object: &'a Object,
    pub parent: Option<&'a Scope<'a>>,
    /// The header of an earlier document. Only the first page of a result may have one.
    pub earlier_header: &'a [String],
}

impl<'a> Scope<'a> {
    pub(super) fn enter(&'a self, object: &'a Object) -> Scope<'a> {
        Scope {
            object,
            parent: Some(self),
            earlier_header: self.earlier_header,
        }
    }

    /// Returns the nearest header.
    fn header(&self) -> Option<Vec<String>> {
        let implied = || {
            CATALOG
                .envelope_of(self.object)
                .map(|envelope| envelope.columns.clone())
        };
        (implied().filter(|names| !names.is_empty()))
            .or_else(|| header(self.object))
            .or_else(|| self.parent?.header())
    }
}

/// Returns the name in a header's element, which is a text or the description of a column.
fn column_name(column: &Json) -> Option<&str> {
    let Json::Object(description) = column else {
        return column.as_text();
    };
    let mut names = roles::named(description, &CATALOG.names.column_name);
    names.find_map(|(_, name)| name.as_text())
}

/// Returns the column names that a member lists.
pub(super) fn column_names(name: &str, value: &Json) -> Option<Vec<String>> {
    let is_header = |columns: &&[Json]| has_word(name, &CATALOG.words.header) && length(columns) <= MAX_COLUMNS;
    let columns = value.as_array().filter(is_header)?;
    let names: Option<Vec<String>> = items(columns)
        .map(|column| column_name(&column).map(str::to_owned))
        .collect();
    names.filter(|names| !names.is_empty())
}

fn header_within(object: &Object, depth: usize) -> Option<Vec<String>> {
    let own = object
        .0
        .iter()
        .filter_map(|(name, value)| Some((name, column_names(name, value)?)));
    let nested = object.0.iter().filter_map(|(name, value)| {
        let is_description = depth > 0 && has_word(name, &CATALOG.words.header);
        Some((
            name,
            header_within(value.as_object().filter(|_| is_description)?, depth - 1)?,
        ))
    });
    // Of `columnNames` and `columnTypes`, the name decides, so that their order does not.
    own.min().or_else(|| nested.min()).map(|(_, names)| names)
}

/// Returns the column names in an object, or in its description of a table.
pub(super) fn header(object: &Object) -> Option<Vec<String>> {
    header_within(object, MAX_HEADER_DEPTH)
}

/// Returns the value of a cell such as BigQuery's `{"v": 1}` or Athena's `{"VarCharValue": "a"}`.
fn untagged(cell: &Json) -> Option<Json> {
    match &cell.as_object()?.0[..] {
        [] => Some(Json::null()),
        [(tag, value)] if has_word(tag, &CATALOG.words.cell) => Some(value.clone()),
        _ => None,
    }
}

/// Returns the cells of a row: an array that is no list of records, or an object with nothing but tagged cells.
pub(super) fn cells(row: &Json) -> Option<Vec<Json>> {
    let array = match row {
        Json::Object(Object(members)) if members.len() == 1 => members[0].1.as_array()?,
        other => other.as_array()?,
    };
    if !(1..=MAX_COLUMNS).contains(&length(array)) {
        return None;
    }
    let tagged: Option<Vec<Json>> = items(array).map(|cell| untagged(&cell)).collect();
    let is_plain_row = || row.as_array().is_some() && !items(array).all(|cell| cell.is_nested());
    tagged.or_else(|| is_plain_row().then(|| items(array).map(Cow::into_owned).collect()))
}

/// Returns the names in a row, if it can be the header of the rows after it.
pub(super) fn header_row(row: &[Json]) -> Option<Vec<String>> {
    let name = |cell: &Json| cell.as_text().filter(|_| !is_time(cell)).map(str::to_owned);
    let names: Vec<String> = row.iter().map(name).collect::<Option<_>>()?;
    let is_time_name = |name: &String| is_listed(name, &CATALOG.names.time) || has_word(name, &CATALOG.words.time);
    let is_role = |name: &String| is_time_name(name) || is_listed(name, &CATALOG.names.message);
    names
        .iter()
        .any(|name| !name.contains(' ') && is_role(name))
        .then_some(names)
}

pub(super) fn is_time(cell: &Json) -> bool {
    roles::timestamp(cell).is_some_and(|(text, _)| roles::is_whole_timestamp(text))
}

/// Returns the record of a row. Without names, its first time, its longest text and its objects are recognised.
pub(super) fn from_row(row: Vec<Json>, names: &[String]) -> Object {
    if !names.is_empty() {
        let name = |index: usize| {
            names
                .get(index)
                .cloned()
                .unwrap_or_else(|| format!("column{}", index + 1))
        };
        return Object(
            row.into_iter()
                .enumerate()
                .map(|(index, value)| (name(index), value))
                .collect(),
        );
    }
    let time = row.iter().position(is_time);
    let text_length = |(index, cell): (usize, &Json)| {
        let text = cell
            .as_text()
            .filter(|text| !is_time(cell) && text.parse::<f64>().is_err())?;
        Some((text.contains(' '), text.len(), index))
    };
    // Fluentd's `[tag, time, record]` has its message in the record.
    let has_message = row.iter().filter_map(Json::as_object).any(roles::has_message);
    let longest = row.iter().enumerate().filter_map(text_length).max();
    let message = longest.filter(|_| !has_message).map(|(.., index)| index);
    let mut record = Object::default();
    for (index, value) in row.into_iter().enumerate() {
        let column = format!("column{}", index + 1);
        match value {
            Json::Object(inner) => record.merge(inner, &column),
            value if Some(index) == time => record.add("timestamp".to_owned(), value, &column),
            value if Some(index) == message => record.add("message".to_owned(), value, &column),
            value => record.0.push((column, value)),
        }
    }
    record
}

/// Returns the record that a list such as `[{"field": "a", "value": 1}]` stands for.
pub(super) fn from_pairs(row: &Json) -> Option<Object> {
    let pairs = row
        .as_array()
        .filter(|pairs| (1..=MAX_COLUMNS).contains(&length(pairs)))?;
    otlp::from_pairs(items(pairs))
}

/// Returns the records of named columns, each of which is an array. A short column lacks the last records' values.
fn from_columns<'a>(columns: Vec<(String, Cow<'a, Json>)>) -> Elements<'a> {
    let mut cursors = Vec::from_iter(columns.into_iter().map(|(name, column)| (name, array_items(column))));
    Box::new(std::iter::from_fn(move || {
        let cells = cursors.iter_mut();
        let members =
            Vec::from_iter(cells.filter_map(|(name, cells)| Some((name.clone(), cells.next()?.into_owned()))));
        (!members.is_empty()).then_some(Cow::Owned(Json::Object(Object(members))))
    }))
}

fn array_items(array: Cow<'_, Json>) -> Elements<'_> {
    match array {
        Cow::Borrowed(Json::Array(array)) => Box::new(items(array)),
        Cow::Owned(Json::Array(array)) => Box::new(super::spool::into_items(array).map(Cow::Owned)),
        _ => Box::new(std::iter::empty()),
    }
}

fn is_time_column(column: &Json) -> bool {
    let has_times = |cells: &[Json]| !cells.is_empty() && items(cells).take(SAMPLE_ITEMS).all(|cell| is_time(&cell));
    column.as_array().is_some_and(has_times)
}

/// Returns whether the arrays in an array are the columns of a table with this many, and not its rows.
fn is_column_major(array: &[Json], width: usize) -> bool {
    let column_length = |column: Cow<'_, Json>| column.as_array().map(length);
    if length(array) != width {
        return false;
    }
    let Some(lengths) = items(array).map(column_length).collect::<Option<Vec<usize>>>() else {
        return false;
    };
    // Only a column has nothing but times. Without one, the shape decides, and rows may leave out their last cells.
    let has_time = |row: Cow<'_, Json>| {
        row.as_array()
            .is_some_and(|row| items(row).take(width).any(|cell| is_time(&cell)))
    };
    let is_oblong = lengths[0] != width && lengths.iter().all(|length| *length == lengths[0]);
    items(array).any(|column| is_time_column(&column)) || is_oblong && !items(array).all(has_time)
}

/// Returns the columns of a list such as `[{"name": "Time", "values": [1, 2]}]`, if one of them has times.
fn described_columns(array: &[Json]) -> Option<Vec<(String, Cow<'_, Json>)>> {
    let column = |description: Cow<'_, Json>| {
        let values = description
            .as_object()?
            .get("values")
            .filter(|values| values.as_array().is_some())?;
        Some((
            column_name(&description)?.to_owned(),
            Cow::<Json>::Owned(values.clone()),
        ))
    };
    let described = (length(array) <= MAX_COLUMNS).then(|| items(array).map(column))?;
    let columns: Vec<_> = described.collect::<Option<_>>()?;
    columns
        .iter()
        .any(|(_, column)| is_time_column(column))
        .then_some(columns)
}

/// A list in a document.
pub(super) struct List<'a> {
    pub elements: Elements<'a>,
    /// Whether the document names its columns, which makes it a result whatever its values are.
    pub has_header: bool,
}

impl<'a> List<'a> {
    fn new(elements: Elements<'a>, has_header: bool) -> Self {
        List { elements, has_header }
    }

    /// Returns the list that a member of the scope's object is, unless it is a header or no list.
    pub(super) fn from_member(name: &str, value: &'a Json, scope: &Scope<'_>) -> Option<List<'a>> {
        match value {
            Json::Object(object) => List::from_object(object),
            Json::Array(array) => match described_columns(array) {
                Some(columns) => Some(List::new(from_columns(columns), true)),
                None if column_names(name, value).is_some() => None,
                None if is_listed(name, &CATALOG.names.labels) && from_pairs(value).is_some() => None,
                None => Some(List::from_array(array, scope)),
            },
            _ => None,
        }
    }

    pub(super) fn from_array(array: &'a [Json], scope: &Scope<'_>) -> List<'a> {
        let first = items(array).next();
        let first_row = first.as_deref().and_then(cells);
        let may_be_table = first_row.is_some() || first.as_deref().is_none_or(|first| first.as_array().is_some());
        let mut names = may_be_table.then(|| scope.header()).flatten().unwrap_or_default();
        if !names.is_empty() && is_column_major(array, names.len()) {
            return List::new(from_columns(names.into_iter().zip(items(array)).collect()), true);
        }
        // Athena repeats its header as the first row.
        let own_header = first_row.as_deref().and_then(header_row);
        let own_header = own_header.filter(|own| names.is_empty() || *own == names);
        let skipped = usize::from(own_header.is_some());
        names = own_header.unwrap_or(names);
        if names.is_empty() && first_row.is_some_and(|row| row.len() == scope.earlier_header.len()) {
            names = scope.earlier_header.to_vec();
        }
        let has_header = !names.is_empty();
        let elements = items(array).skip(skipped).map(move |item| {
            let record = from_pairs(&item).or_else(|| Some(from_row(cells(&item)?, &names)));
            record.map_or(item, |record| Cow::Owned(Json::Object(record)))
        });
        List::new(Box::new(elements), has_header)
    }

    /// Returns the list that an object is, if its members are columns, or records under their IDs.
    pub(super) fn from_object(object: &'a Object) -> Option<List<'a>> {
        if has_columns(object) {
            let columns = object.0.iter().filter(|(_, value)| value.as_array().is_some());
            let columns = columns.map(|(name, value)| (name.clone(), Cow::Borrowed(value)));
            return Some(List::new(from_columns(columns.collect()), false));
        }
        if let Some(rows) = from_indexed_columns(object) {
            return Some(List::new(rows, false));
        }
        let element = |member: Cow<'_, (String, Json)>| {
            let element = keyed_record(&member).map_or_else(|| member.1.clone(), Json::Object);
            element.is_nested().then_some(Cow::Owned(element))
        };
        is_keyed_by_id(object).then(|| List::new(Box::new(members(object).filter_map(element)), false))
    }
}

/// Returns the rows of columns that are objects keyed by the row's number, as pandas writes them.
fn from_indexed_columns(object: &Object) -> Option<Elements<'_>> {
    let columns = || object.0.iter().map(|(name, column)| Some((name, column.as_object()?)));
    let has_times =
        |column: &Object| !column.0.is_empty() && column.0.iter().take(SAMPLE_ITEMS).all(|(_, cell)| is_time(cell));
    let is_indexed = |column: &Object| column.0.iter().all(|(index, _)| index.parse::<u64>().is_ok());
    let are_all_indexed = columns().all(|column| column.is_some_and(|(_, column)| is_indexed(column)));
    if !are_all_indexed || !columns().flatten().any(|(_, column)| has_times(column)) {
        return None;
    }
    let mut rows = BTreeMap::<u64, Object>::new();
    for (name, column) in columns().flatten() {
        for (index, cell) in &column.0 {
            rows.entry(index.parse().ok()?)
                .or_default()
                .0
                .push((name.clone(), cell.clone()));
        }
    }
    Some(Box::new(rows.into_values().map(|row| Cow::Owned(Json::Object(row)))))
}

/// Returns whether an object's arrays are columns: they have one length, and one of them has times.
fn has_columns(object: &Object) -> bool {
    let lengths = Vec::from_iter(object.0.iter().filter_map(|(_, value)| value.as_array().map(length)));
    let is_rectangle = lengths.len() >= 2 && lengths.iter().all(|length| *length == lengths[0]);
    is_rectangle && object.0.iter().any(|(_, value)| is_time_column(value)) && !roles::has_own_time(object)
}

/// Returns the object of a member, with the member's name as its field `key`.
fn keyed_record((key, value): &(String, Json)) -> Option<Object> {
    let mut record = value.as_object()?.clone();
    record.add("key".to_owned(), Json::Text(key.clone()), "store");
    Some(record)
}

/// Returns whether an object's members are records under their IDs, and not the parts of one record.
fn is_keyed_by_id(object: &Object) -> bool {
    let is_description = |(name, value): &(String, Json)| !value.is_nested() && has_word(name, &CATALOG.words.paging);
    let sampled = members(object).filter(|member| !is_description(member));
    let sample: Vec<_> = sampled.take(SAMPLE_ITEMS).collect();
    if sample.is_empty() || !sample.iter().all(|member| member.1.as_object().is_some()) {
        return false;
    }
    let is_id = |key: &str| key.starts_with('-') || key.contains(|c: char| c.is_ascii_digit());
    let has_ids = sample.iter().filter(|member| is_id(&member.0)).count() * 2 > sample.len();
    let mut records = sample.iter().filter_map(|member| keyed_record(member));
    if has_ids {
        return records
            .filter(|record| roles::has_time(record) || roles::has_message(record))
            .count()
            * 2
            > sample.len();
    }
    // `request` and `response` may each have a time and a body, so two names are not enough.
    sample.len() > 2 && records.all(|record| roles::has_time(&record) && roles::has_message(&record))
}
