//! A temporary file for the lists of a large document, whose labels or column names may follow its records.
//!
//! A [`Run`] stands for the elements or members that were moved out of a value. [`items`] and [`members`] read a value
//! in the same way with and without runs, so that no result depends on a document's size.

use std::borrow::Cow;
use std::cell::{Cell, OnceCell, RefCell};
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::rc::Rc;

use super::value::{Json, Object, VALUE_BYTES};

/// The growth of an unfinished document in memory after which its lists are moved to the file, in bytes.
pub(super) const SPOOL_THRESHOLD: usize = 1 << 20;
/// The maximum size of the file in bytes, so that an endless document cannot fill the disk.
const MAX_SPOOL_BYTES: u64 = 16 << 30;
/// A list stays in memory if it is this many times smaller than the threshold, because a run would save little.
const SMALL_LIST_RATIO: usize = 256;
/// The number of arrays and objects that stay among the members of a large object. One with more is keyed by ID.
const KEPT_MEMBERS: usize = 64;

const LITERAL: u8 = 0;
const TEXT: u8 = 1;
const ARRAY: u8 = 2;
const OBJECT: u8 = 3;
const RUN: u8 = 4;

/// The file for one document at a time. It is created on first use, and has no name.
#[derive(Debug)]
pub(super) struct Spool {
    directory: PathBuf,
    /// See [`SPOOL_THRESHOLD`].
    pub threshold: usize,
    file: OnceCell<File>,
    length: Cell<u64>,
    /// The first failure to read or write the file.
    error: RefCell<Option<io::Error>>,
}

/// Consecutive elements of an array, or members of an object, that are in the spool.
#[derive(Debug, Clone)]
pub(super) struct Run {
    spool: Rc<Spool>,
    offset: u64,
    count: usize,
}

impl PartialEq for Run {
    fn eq(&self, other: &Run) -> bool {
        self.offset == other.offset
    }
}

/// Appends a number in LEB128.
fn encode_number(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn encode_text(text: &str, out: &mut Vec<u8>) {
    encode_number(text.len() as u64, out);
    out.extend_from_slice(text.as_bytes());
}

/// Appends a value with its name, which is empty for an element of an array.
fn encode(name: &str, value: &Json, out: &mut Vec<u8>) {
    encode_text(name, out);
    match value {
        Json::Literal(text) => {
            out.push(LITERAL);
            encode_text(text, out);
        }
        Json::Text(text) => {
            out.push(TEXT);
            encode_text(text, out);
        }
        Json::Array(items) => {
            out.push(ARRAY);
            encode_number(items.len() as u64, out);
            items.iter().for_each(|item| encode("", item, out));
        }
        Json::Object(object) => {
            out.push(OBJECT);
            encode_number(object.0.len() as u64, out);
            object.0.iter().for_each(|(name, value)| encode(name, value, out));
        }
        Json::Spooled(run) => {
            out.push(RUN);
            encode_number(run.offset, out);
            encode_number(run.count as u64, out);
        }
    }
}

/// A position in the spool. Several are read at once, as the columns of a data frame need.
struct Section {
    spool: Rc<Spool>,
    offset: u64,
}

impl Read for Section {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let file = self.spool.file.get().ok_or(io::ErrorKind::NotFound)?;
        let count = file.read_at(buffer, self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}

struct Decoder(BufReader<Section>);

impl Decoder {
    fn byte(&mut self) -> io::Result<u8> {
        let mut byte = [0];
        self.0.read_exact(&mut byte)?;
        Ok(byte[0])
    }

    fn number(&mut self) -> io::Result<u64> {
        let mut number = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                break;
            }
        }
        Ok(number)
    }

    fn text(&mut self) -> io::Result<String> {
        let mut bytes = vec![0; self.number()? as usize];
        self.0.read_exact(&mut bytes)?;
        String::from_utf8(bytes).map_err(io::Error::other)
    }

    fn member(&mut self) -> io::Result<(String, Json)> {
        let name = self.text()?;
        let value = match self.byte()? {
            LITERAL => Json::Literal(self.text()?),
            TEXT => Json::Text(self.text()?),
            ARRAY => Json::Array(
                (0..self.number()?)
                    .map(|_| Ok(self.member()?.1))
                    .collect::<io::Result<_>>()?,
            ),
            OBJECT => Json::Object(Object(
                (0..self.number()?).map(|_| self.member()).collect::<io::Result<_>>()?,
            )),
            RUN => Json::Spooled(Run {
                spool: Rc::clone(&self.0.get_ref().spool),
                offset: self.number()?,
                count: self.number()? as usize,
            }),
            _ => return Err(io::ErrorKind::InvalidData.into()),
        };
        Ok((name, value))
    }
}

impl Run {
    /// Reads the values one at a time. An error ends them, and is stored in the spool.
    fn read(&self) -> impl Iterator<Item = (String, Json)> + use<> {
        let spool = Rc::clone(&self.spool);
        let mut decoder = Decoder(BufReader::new(Section {
            spool: Rc::clone(&spool),
            offset: self.offset,
        }));
        (0..self.count).map_while(move |_| decoder.member().map_err(|error| spool.fail(error)).ok())
    }
}

fn as_run(value: &Json) -> Option<&Run> {
    match value {
        Json::Spooled(run) => Some(run),
        _ => None,
    }
}

/// Returns the elements of an array, from memory and from the spool.
pub(super) fn items(array: &[Json]) -> impl Iterator<Item = Cow<'_, Json>> {
    array.iter().flat_map(|item| {
        let spooled = as_run(item).map(|run| Box::new(run.read())).into_iter().flatten();
        let in_memory = as_run(item).is_none().then_some(Cow::Borrowed(item));
        spooled.map(|(_, value)| Cow::Owned(value)).chain(in_memory)
    })
}

/// As [`items`], for an array that is no longer needed.
pub(super) fn into_items(array: Vec<Json>) -> impl Iterator<Item = Json> {
    array.into_iter().flat_map(|item| {
        let spooled = as_run(&item).map(|run| Box::new(run.read())).into_iter().flatten();
        let in_memory = as_run(&item).is_none().then_some(item);
        spooled.map(|(_, value)| value).chain(in_memory)
    })
}

/// Returns the members of an object, from memory and from the spool.
pub(super) fn members(object: &Object) -> impl Iterator<Item = Cow<'_, (String, Json)>> {
    object.0.iter().flat_map(|member| {
        let spooled = as_run(&member.1).map(|run| Box::new(run.read())).into_iter().flatten();
        let in_memory = as_run(&member.1).is_none().then_some(Cow::Borrowed(member));
        spooled.map(Cow::Owned).chain(in_memory)
    })
}

/// Returns the number of an array's elements without reading them.
pub(super) fn length(array: &[Json]) -> usize {
    array.iter().map(|item| as_run(item).map_or(1, |run| run.count)).sum()
}

/// Replaces the runs in a value by their contents. Returns false, and leaves out the rest of its lists, once it needs
/// more than `budget` bytes of memory.
pub(super) fn restore(value: &mut Json, budget: &mut usize) -> bool {
    let has_runs = value.has_runs();
    *budget = budget.saturating_sub(if has_runs { VALUE_BYTES } else { value.weight() });
    match value {
        Json::Array(array) if has_runs => {
            for mut item in into_items(std::mem::take(array)) {
                if !restore(&mut item, budget) {
                    break;
                }
                array.push(item);
            }
        }
        Json::Object(object) if has_runs => {
            for (name, mut value) in std::mem::take(&mut object.0) {
                if let Json::Spooled(run) = value {
                    let fitting = run
                        .read()
                        .map_while(|(name, mut value)| restore(&mut value, budget).then_some((name, value)));
                    object.0.extend(fitting);
                } else {
                    restore(&mut value, budget);
                    object.0.push((name, value));
                }
            }
        }
        _ => {}
    }
    *budget > 0
}

impl Spool {
    pub(super) fn new(directory: PathBuf, threshold: usize) -> Rc<Spool> {
        Rc::new(Spool {
            directory,
            threshold,
            file: OnceCell::new(),
            length: Cell::new(0),
            error: RefCell::default(),
        })
    }

    fn fail(&self, error: io::Error) {
        self.error.borrow_mut().get_or_insert(error);
    }

    /// Returns the description of the first failure since the last call.
    pub(super) fn take_failure(&self) -> Option<String> {
        let error = self.error.take()?;
        Some(format!(
            "cannot use a temporary file in {}: {error}",
            self.directory.display()
        ))
    }

    /// Frees the file's space. All runs become invalid.
    pub(super) fn clear(&self) {
        if self.length.replace(0) > 0
            && let Some(Err(error)) = self.file.get().map(|file| file.set_len(0))
        {
            self.fail(error);
        }
    }

    fn append<'a>(self: &Rc<Self>, values: impl Iterator<Item = (&'a str, &'a Json)>) -> io::Result<Json> {
        let mut bytes = Vec::new();
        let count = values.map(|(name, value)| encode(name, value, &mut bytes)).count();
        let offset = self.length.get();
        if offset > MAX_SPOOL_BYTES {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let file = match self.file.get() {
            Some(file) => file,
            None => {
                qd_os::remote::check(&self.directory)?;
                let file = tempfile::tempfile_in(&self.directory)?;
                self.file.get_or_init(|| file)
            }
        };
        file.write_all_at(&bytes, offset)?;
        self.length.set(offset + bytes.len() as u64);
        let spool = Rc::clone(self);
        Ok(Json::Spooled(Run { spool, offset, count }))
    }

    /// Moves the large lists in a value to the file. After a failure they stay in memory.
    pub(super) fn store(self: &Rc<Self>, value: &mut Json) {
        let result = match value {
            Json::Array(array) => self.store_items(array),
            Json::Object(object) => self.store_members(object),
            _ => Ok(()),
        };
        result.unwrap_or_else(|error| self.fail(error));
    }

    fn store_items(self: &Rc<Self>, array: &mut Vec<Json>) -> io::Result<()> {
        let start = array.iter().take_while(|item| as_run(item).is_some()).count();
        let weight: usize = array[start..].iter().map(Json::weight).sum();
        if weight > self.threshold / SMALL_LIST_RATIO {
            let run = self.append(array[start..].iter().map(|item| ("", item)))?;
            array.truncate(start);
            array.push(run);
            array.shrink_to_fit();
        }
        Ok(())
    }

    fn store_members(self: &Rc<Self>, object: &mut Object) -> io::Result<()> {
        let mut nested = (0..object.0.len()).filter(|index| object.0[*index].1.is_nested());
        let start = nested.nth(KEPT_MEMBERS).unwrap_or(object.0.len());
        let surplus = || object.0[start..].iter().filter(|(_, value)| value.is_nested());
        // A wide record is small, and keeps all its members where `Object::get` finds them.
        if surplus().map(|(_, value)| value.weight()).sum::<usize>() > self.threshold / 2 {
            let run = self.append(surplus().map(|(name, value)| (name.as_str(), value)))?;
            object
                .0
                .extract_if(start.., |(_, value)| value.is_nested())
                .for_each(drop);
            object.0.push((String::new(), run));
        }
        object.0.iter_mut().for_each(|(_, value)| self.store(value));
        Ok(())
    }
}
