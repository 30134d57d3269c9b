//! Fast-path execution of whole programs.

use bytes::Bytes;
use chrono::SecondsFormat;
use qd_pipeline_model::{Docs, DocsBuilder, FieldKind, Lines, NeedsValues, Row, Rows, Value as Any};
use vrl::path::{OwnedSegment, OwnedValuePath};

use super::{
    expr::{EvalError, Value},
    formats::{self, Format, TimeCache},
    parse,
    row::{self, Fields, LineRow, Lookup},
    test::Test,
};

#[derive(Debug, Clone)]
pub(super) enum Step {
    /// `. = parse_json!(.f)`; also with `object!` around, since only objects are taken here.
    Root(String, Format),
    /// `. |= object!(parse_json!(.f))`.
    Merge(String, Format),
    Set(String, Value),
    Del(String),
    If(Test, Vec<Step>, Vec<Step>),
}

/// A program that can be executed on the text of events.
#[derive(Debug, Clone)]
pub struct Plan {
    steps: Vec<Step>,
}

/// The result for a consecutive part of a batch.
#[derive(Debug)]
pub enum Part {
    /// Events processed by the fast path.
    Done(Docs),
    /// The index of an event that VRL must process.
    Left(usize),
}

/// Buffers reused between rows.
#[derive(Default)]
struct Scratch {
    scratch: Vec<u8>,
    times: TimeCache,
}

/// The message field's name and its range in the block, while it still holds the original line.
type Message<'a> = Option<(&'a str, &'a Bytes, (u32, u32))>;

impl From<NeedsValues> for EvalError {
    fn from(_: NeedsValues) -> EvalError {
        EvalError::Unsure
    }
}

fn single(path: &OwnedValuePath) -> Option<&str> {
    match path.segments.as_slice() {
        [OwnedSegment::Field(f)] => Some(f),
        _ => None,
    }
}

impl Plan {
    /// Returns a program's plan, or `None` if it has unsupported statements. The source must compile as VRL.
    pub fn recognise(source: &str) -> Option<Plan> {
        let steps = parse::program(source)?;
        (!steps.is_empty()).then_some(Plan { steps })
    }

    /// Runs the plan on lines or documents. Returns `None` for values, which VRL must process.
    pub fn run(&self, rows: &Rows, mut part: impl FnMut(Part)) -> Option<()> {
        match rows {
            Rows::Lines(l) => self.lines(l, &mut part),
            Rows::Docs(d) => {
                let (mut b, mut work) = (d.edit(), Scratch::default());
                for i in 0..d.len() {
                    b.load(d, i);
                    if run(&self.steps, &mut b, None, &mut work).is_ok() {
                        b.commit();
                    } else {
                        last(&mut b, &mut part);
                        part(Part::Left(i));
                    }
                }
                last(&mut b, &mut part);
            }
            Rows::Events(_) => return None,
        }
        Some(())
    }

    fn lines(&self, lines: &Lines, part: &mut impl FnMut(Part)) {
        let mut b = DocsBuilder::new(lines.block.clone());
        // A program that begins by replacing the event needs nothing but the line's text.
        let replaces = match self.steps.first() {
            Some(Step::Root(f, _)) if matches!(LineRow(lines, 0).field(f), Lookup::Text(_)) => Some(f.as_str()),
            _ => None,
        };
        let prototype = if replaces.is_some() {
            None
        } else {
            let made = prototype(lines, &mut b);
            if made.is_none() {
                (0..lines.lines.len()).for_each(|i| part(Part::Left(i)));
                return;
            }
            made
        };
        let mut work = Scratch::default();
        for (i, line) in lines.lines.iter().enumerate() {
            let begun = match &prototype {
                None => Ok(replaces.unwrap_or_default()),
                Some((row, message)) => {
                    b.restore(row);
                    begin(&mut b, lines, i, message, &mut work.scratch).map(|()| message.as_str())
                }
            };
            let done = begun.and_then(|m| {
                run(
                    &self.steps,
                    &mut b,
                    Some((m, &lines.block, (line.start, line.end))),
                    &mut work,
                )
            });
            if done.is_ok() {
                b.commit();
            } else {
                last(&mut b, part);
                part(Part::Left(i));
            }
        }
        last(&mut b, part);
    }
}

fn last(b: &mut DocsBuilder, part: &mut impl FnMut(Part)) {
    if !b.is_empty() {
        part(Part::Done(b.take()));
    }
}

/// Builds the fields shared by all lines, and returns them with the message key. Returns `None` for nested fields.
fn prototype(lines: &Lines, b: &mut DocsBuilder) -> Option<(Row, String)> {
    let o = &*lines.origin;
    let message = single(&o.message)?.to_owned();
    if let Some(path) = &o.timestamp {
        let time = lines.read_at.to_rfc3339_opts(SecondsFormat::AutoSi, true);
        b.set(single(path)?, format!("\"{time}\"").as_bytes(), FieldKind::Time)
            .ok()?;
    }
    let offset = match &o.offset {
        Some(path) => Some(single(path)?),
        None => None,
    };
    for (path, value) in &o.fields {
        let key = single(path)?;
        if key == message || Some(key) == offset {
            return None;
        }
        let plain = match value {
            Any::Bytes(b) => std::str::from_utf8(b).is_ok(),
            Any::String(_) | Any::Integer(_) | Any::Boolean(_) | Any::Null => true,
            _ => false,
        };
        if !plain {
            return None;
        }
        b.set(key, &serde_json::to_vec(value).ok()?, FieldKind::Json).ok()?;
    }
    Some((b.save(), message))
}

/// Adds a line's message and offset to the row.
fn begin(b: &mut DocsBuilder, lines: &Lines, i: usize, message: &str, scratch: &mut Vec<u8>) -> Result<(), EvalError> {
    scratch.clear();
    let text = std::str::from_utf8(lines.text(i)).map_err(|_| EvalError::Unsure)?;
    serde_json::to_writer(&mut *scratch, text).map_err(|_| EvalError::Unsure)?;
    b.set(message, scratch, FieldKind::Json)?;
    if let Some(path) = &lines.origin.offset {
        let key = single(path).ok_or(EvalError::Unsure)?;
        let offset = lines.lines.get(i).map(|l| l.offset).unwrap_or_default();
        let offset = i64::try_from(offset).unwrap_or(i64::MAX);
        b.set(key, itoa::Buffer::new().format(offset).as_bytes(), FieldKind::Json)?;
    }
    Ok(())
}

/// Adds the fields of a text to the row, which is empty if it is to be replaced.
fn read(format: Format, text: &[u8], row: &mut DocsBuilder, work: &mut Scratch) -> Result<(), EvalError> {
    match format {
        Format::Json => Err(EvalError::Unsure),
        Format::Logfmt => formats::logfmt(text, row, &mut work.scratch),
        Format::Nginx => formats::nginx(text, row, &mut work.times, &mut work.scratch),
    }
}

/// The text of a string field, copied.
fn text_of(row: &DocsBuilder, key: &str) -> Result<Vec<u8>, EvalError> {
    match row.get(key) {
        Some((json, FieldKind::Json)) => row::unquote(json).map(|t| t.into_owned()).ok_or(EvalError::Unsure),
        _ => Err(EvalError::Unsure),
    }
}

fn run(steps: &[Step], row: &mut DocsBuilder, mut message: Message<'_>, work: &mut Scratch) -> Result<(), EvalError> {
    for step in steps {
        match step {
            Step::Root(f, Format::Json) => match message.take() {
                Some((m, _, (start, end))) if m == f => row.parse(start, end)?,
                _ => row.parse_field(f)?,
            },
            Step::Merge(f, Format::Json) => match message.take() {
                Some((m, _, (start, end))) if m == f => row.merge(start, end)?,
                _ => row.merge_field(f)?,
            },
            Step::Root(f, format) | Step::Merge(f, format) => {
                let replace = matches!(step, Step::Root(..));
                match message.take() {
                    Some((m, block, (start, end))) if m == f => {
                        let text = block.get(start as usize..end as usize).ok_or(EvalError::Unsure)?;
                        if replace {
                            row.clear();
                        }
                        read(*format, text, row, work)?;
                    }
                    _ => {
                        let text = text_of(row, f)?;
                        if replace {
                            row.clear();
                        }
                        read(*format, &text, row, work)?;
                    }
                }
            }
            Step::Set(key, value) => {
                let mut scratch = std::mem::take(&mut work.scratch);
                scratch.clear();
                let kind = value.eval(row, &mut scratch)?;
                row.set(key, &scratch, kind)?;
                work.scratch = scratch;
                // Writing or deleting the message field invalidates the original line.
                message = message.filter(|(m, ..)| m != key && row.get(m).is_some());
            }
            Step::Del(key) => {
                row.remove(key);
                message = message.filter(|(m, ..)| m != key);
            }
            Step::If(test, then, otherwise) => {
                let steps = if test.evaluate(row).ok_or(EvalError::Unsure)? {
                    then
                } else {
                    otherwise
                };
                run(steps, row, message.take(), work)?;
            }
        }
    }
    Ok(())
}
