//! The encoding of one state as a frame.
//!
//! A frame is the format byte, a [`Header`], and the edits of each list in the order of [`REDACTORS`], all in postcard.
//! The edits build the list from new items and from runs of the previous frame's items. A full frame has only new ones.
//! The last list is left out while it is empty. Earlier releases do not write it, and ignore it.
//!
//! Frames may come from an untrusted bundle. Decoding bounds the number and the total size of the items.

use std::{collections::HashMap, hash::Hash, sync::Arc};

use qd_core::Timestamp;
use qd_host_model::{
    Cgroup, DeletedFile, Disk, Filesystem, Finding, HostState, Interface, Process, ProcessId, ProcessInfo, Sample,
    Socket, TrendPoint, Unit,
};
use qd_redact::Redactor;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{HistoryError, redact::Redact};

/// The format's version. Postcard stores no field names, so any change of the model's types needs a new one.
pub(super) const FORMAT: u8 = 1;
/// Maximum size of a frame, and of all items of a state, in bytes.
const MAX_STATE_BYTES: usize = 16 << 20;
/// Maximum number of items in one list.
const MAX_ITEMS: usize = 1 << 18;

type RedactItem = fn(&[u8], &Redactor) -> Result<Vec<u8>, HistoryError>;

/// The lists of a frame. The first has one item: the sample without the other lists. The second and third are parallel,
/// so that a process's command line is not stored again with every change of its counters.
const REDACTORS: [RedactItem; 12] = [
    redact_item::<Sample>,
    redact_item::<ProcessInfo>,
    redact_item::<Process>,
    redact_item::<Disk>,
    redact_item::<Filesystem>,
    redact_item::<DeletedFile>,
    redact_item::<Interface>,
    redact_item::<Socket>,
    redact_item::<Cgroup>,
    redact_item::<Unit>,
    redact_item::<Finding>,
    redact_item::<Application>,
];
/// The number of lists that every frame has.
const REQUIRED_LISTS: usize = 11;

/// An item of [`Sample::applications`].
type Application = (ProcessId, Arc<str>);

/// The part of a frame that can be read without the frames before it.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Header {
    /// The time of the sample before this one, unless there is a gap.
    pub(super) previous: Option<Timestamp>,
    /// The sample's time and headline figures.
    pub(super) point: TrendPoint,
}

#[derive(Serialize, Deserialize)]
enum Edit<'a> {
    End,
    Keep { start: usize, count: usize },
    Item(&'a [u8]),
}

fn put(out: &mut Vec<u8>, value: &impl Serialize) -> Result<(), HistoryError> {
    postcard::to_extend(value, out)?;
    Ok(())
}

fn take<'a, T: Deserialize<'a>>(input: &mut &'a [u8]) -> Result<T, HistoryError> {
    let (value, rest) = postcard::take_from_bytes(input)?;
    *input = rest;
    Ok(value)
}

fn decode_item<T: DeserializeOwned>(mut bytes: &[u8]) -> Result<T, HistoryError> {
    let item = take(&mut bytes)?;
    bytes.is_empty().then_some(item).ok_or(HistoryError::Inconsistent)
}

fn encode_item<T: Redact + Serialize>(mut item: T, rules: &Redactor) -> Result<Vec<u8>, HistoryError> {
    item.redact(rules);
    Ok(postcard::to_vec(&item)?)
}

fn redact_item<T: Redact + Serialize + DeserializeOwned>(
    bytes: &[u8],
    rules: &Redactor,
) -> Result<Vec<u8>, HistoryError> {
    encode_item(decode_item::<T>(bytes)?, rules)
}

/// Returns a frame's header and its edits.
pub(super) fn split_header(mut frame: &[u8]) -> Result<(Header, &[u8]), HistoryError> {
    match take(&mut frame)? {
        FORMAT => Ok((take(&mut frame)?, frame)),
        format => Err(HistoryError::Format(format)),
    }
}

struct FrameWriter<'a> {
    out: Vec<u8>,
    rules: &'a Redactor,
}

impl FrameWriter<'_> {
    /// Writes the edits that turn `old` into `new`. `key` identifies an item, and `stored` returns what is stored of it.
    fn list_with<'l, T, K: Hash + Eq, S: Redact + Serialize>(
        &mut self,
        [old, new]: [&'l [T]; 2],
        key: impl Fn(&'l T) -> K,
        is_unchanged: impl Fn(&T, &T) -> bool,
        stored: impl Fn(&T) -> S,
    ) -> Result<(), HistoryError> {
        if new.len() > MAX_ITEMS {
            return Err(HistoryError::TooLarge);
        }
        let mut positions: Option<HashMap<K, usize>> = None;
        let (mut next, mut run) = (0, 0..0);
        for item in new {
            let position = if old.get(next).is_some_and(|candidate| key(candidate) == key(item)) {
                Some(next)
            } else {
                let all = positions.get_or_insert_with(|| old.iter().map(&key).zip(0..).collect());
                all.get(&key(item)).copied()
            };
            next = position.map_or(next, |position| position + 1);
            match position.filter(|position| is_unchanged(&old[*position], item)) {
                Some(position) if position == run.end => run.end += 1,
                Some(position) => self.keep(std::mem::replace(&mut run, position..position + 1))?,
                None => {
                    self.keep(std::mem::take(&mut run))?;
                    put(&mut self.out, &Edit::Item(&encode_item(stored(item), self.rules)?))?;
                }
            }
        }
        self.keep(run)?;
        put(&mut self.out, &Edit::End)
    }

    fn list<'l, T: Redact + Serialize + Clone + PartialEq, K: Hash + Eq>(
        &mut self,
        lists: [&'l [T]; 2],
        key: impl Fn(&'l T) -> K,
    ) -> Result<(), HistoryError> {
        self.list_with(lists, key, T::eq, T::clone)
    }

    fn keep(&mut self, run: std::ops::Range<usize>) -> Result<(), HistoryError> {
        let (start, count) = (run.start, run.len());
        if count == 0 {
            return Ok(());
        }
        put(&mut self.out, &Edit::Keep { start, count })
    }
}

/// Encodes and redacts a state: whole, or as the changes since `base`, which was encoded with the same rules.
pub(super) fn encode(state: &HostState, base: Option<&HostState>, rules: &Redactor) -> Result<Vec<u8>, HistoryError> {
    let empty = HostState::default();
    let states = [base.unwrap_or(&empty), state];
    let samples = states.map(|state| &*state.sample);
    let header = Header {
        previous: state.previous.as_ref().map(|previous| previous.time),
        point: state.interval().trend_point(),
    };
    let mut writer = FrameWriter {
        out: vec![FORMAT],
        rules,
    };
    put(&mut writer.out, &header)?;
    let without_lists = |sample: &Sample| Sample {
        processes: Vec::new(),
        disks: Vec::new(),
        filesystems: Vec::new(),
        deleted_files: Arc::default(),
        interfaces: Vec::new(),
        sockets: Arc::default(),
        cgroups: Vec::new(),
        units: Arc::default(),
        ..sample.clone()
    };
    writer.list_with(
        [&[], std::slice::from_ref(&*state.sample)],
        |_| (),
        |_, _| false,
        without_lists,
    )?;
    let processes = samples.map(|sample| &sample.processes[..]);
    writer.list_with(
        processes,
        |process| process.id,
        |old, new| Arc::ptr_eq(&old.info, &new.info) || old.info == new.info,
        |process| Arc::clone(&process.info),
    )?;
    writer.list_with(
        processes,
        |process| process.id,
        |old, new| Arc::ptr_eq(old, new) || old == new,
        |process| Process {
            info: Arc::default(),
            ..Process::clone(process)
        },
    )?;
    writer.list(samples.map(|sample| &sample.disks[..]), |disk| &disk.name)?;
    writer.list(samples.map(|sample| &sample.filesystems[..]), |filesystem| {
        &filesystem.mount_point
    })?;
    writer.list(samples.map(|sample| &sample.deleted_files[..]), |file| {
        (file.process, file.fd)
    })?;
    writer.list(samples.map(|sample| &sample.interfaces[..]), |interface| {
        &interface.name
    })?;
    writer.list(samples.map(|sample| &sample.sockets[..]), |socket| socket.cookie)?;
    writer.list(samples.map(|sample| &sample.cgroups[..]), |cgroup| &cgroup.path)?;
    writer.list(samples.map(|sample| &sample.units[..]), |unit| &unit.name)?;
    writer.list(states.map(|state| &state.findings[..]), |finding| {
        (&finding.rule, &finding.subject, finding.since)
    })?;
    let applications = samples.map(Sample::applications);
    if !applications[1].is_empty() {
        writer.list(applications.each_ref().map(Vec::as_slice), |(id, _)| *id)?;
    }
    if writer.out.len() > MAX_STATE_BYTES {
        return Err(HistoryError::TooLarge);
    }
    Ok(writer.out)
}

/// Applies redaction rules to an encoded frame. Items that it keeps were redacted with the frame that introduced them.
pub(super) fn redact(frame: &[u8], rules: &Redactor) -> Result<Vec<u8>, HistoryError> {
    let (header, mut edits) = split_header(frame)?;
    let mut out = vec![FORMAT];
    put(&mut out, &header)?;
    for (index, redact_item) in REDACTORS.into_iter().enumerate() {
        if index >= REQUIRED_LISTS && edits.is_empty() {
            break;
        }
        loop {
            let edit = take(&mut edits)?;
            match edit {
                Edit::Item(bytes) if bytes.len() > MAX_STATE_BYTES => return Err(HistoryError::TooLarge),
                Edit::Item(bytes) => put(&mut out, &Edit::Item(&redact_item(bytes, rules)?))?,
                Edit::Keep { .. } | Edit::End => put(&mut out, &edit)?,
            }
            if out.len() > MAX_STATE_BYTES {
                return Err(HistoryError::TooLarge);
            }
            if matches!(edit, Edit::End) {
                break;
            }
        }
    }
    Ok(out)
}

/// The encoded items of a state, which borrow from the frames of a segment.
#[derive(Default)]
pub(super) struct Items<'a>([Vec<&'a [u8]>; REDACTORS.len()]);

impl<'a> Items<'a> {
    /// Applies the next frame of the segment.
    pub(super) fn apply(&mut self, frame: &'a [u8]) -> Result<(), HistoryError> {
        let (_, mut edits) = split_header(frame)?;
        for (index, list) in self.0.iter_mut().enumerate() {
            let old = std::mem::take(list);
            if index >= REQUIRED_LISTS && edits.is_empty() {
                continue;
            }
            loop {
                match take(&mut edits)? {
                    Edit::End => break,
                    Edit::Item(bytes) => list.push(bytes),
                    Edit::Keep { start, count } => {
                        let run = old.get(start..).and_then(|rest| rest.get(..count));
                        list.extend_from_slice(run.ok_or(HistoryError::Inconsistent)?);
                    }
                }
                if list.len() > MAX_ITEMS {
                    return Err(HistoryError::TooLarge);
                }
            }
        }
        Ok(())
    }

    /// Decodes the sample and its findings.
    pub(super) fn decode(&self) -> Result<HostState, HistoryError> {
        fn all<T: DeserializeOwned>(items: &[&[u8]]) -> Result<Vec<T>, HistoryError> {
            items.iter().map(|bytes| decode_item(bytes)).collect()
        }
        if self.0.iter().flatten().map(|item| item.len()).sum::<usize>() > MAX_STATE_BYTES {
            return Err(HistoryError::TooLarge);
        }
        let [
            rest,
            infos,
            processes,
            disks,
            filesystems,
            deleted,
            interfaces,
            sockets,
            cgroups,
            units,
            findings,
            applications,
        ] = &self.0;
        let ([rest], true) = (&rest[..], infos.len() == processes.len()) else {
            return Err(HistoryError::Inconsistent);
        };
        let processes = all(processes)?.into_iter().zip(all(infos)?);
        let mut sample = Sample {
            processes: processes
                .map(|(process, info)| Arc::new(Process { info, ..process }))
                .collect(),
            disks: all(disks)?,
            filesystems: all(filesystems)?,
            deleted_files: Arc::new(all(deleted)?),
            interfaces: all(interfaces)?,
            sockets: Arc::new(all(sockets)?),
            cgroups: all(cgroups)?,
            units: Arc::new(all(units)?),
            ..decode_item(rest)?
        };
        if !sample.processes.is_sorted_by(|a, b| a.id.pid < b.id.pid) {
            return Err(HistoryError::Inconsistent);
        }
        sample.restore_applications(all(applications)?);
        super::redact::restore_keys(&mut sample);
        Ok(HostState {
            sample: Arc::new(sample),
            previous: None,
            findings: all(findings)?,
        })
    }
}
