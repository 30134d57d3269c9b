//! The ring buffers and perf buffers of a user's object.

use std::{os::fd::AsFd, time::Duration};

use aya::maps::{
    Map, MapData, PerfEventArray, RingBuf,
    perf::{PerfEvent, PerfEventArrayBuffer},
};
use qd_core::Record;
use qd_probe_loader::LoadError;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
};

use super::decoder::Decoder;

const PERF_BUFFER_PAGES: usize = 64;
/// The most events of one ring in one read, so that a flood cannot keep the caller from stopping.
const MAX_BATCH: usize = 4096;

#[derive(Default)]
pub(super) struct Buffers {
    rings: Vec<(String, RingBuf<MapData>)>,
    perf: Vec<(String, u32, PerfEventArrayBuffer)>,
    /// The kernel removes the buffers from an array when that is dropped.
    perf_arrays: Vec<PerfEventArray<MapData>>,
    /// Maps that are not read. The kernel empties some types when their descriptor is closed.
    held: Vec<Map>,
    /// The perf events that the kernel dropped. Only the program knows when a ring buffer was full.
    pub(super) lost: u64,
}

impl Buffers {
    /// Opens a map for reading if it is a buffer, and returns it otherwise.
    pub(super) fn add(&mut self, name: &str, map: Map) -> Result<Option<Map>, LoadError> {
        let failed = |error: &(dyn std::error::Error + 'static)| LoadError::failed(format!("open map `{name}`"), error);
        match map {
            Map::RingBuf(_) => self
                .rings
                .push((name.to_owned(), map.try_into().map_err(|error| failed(&error))?)),
            Map::PerfEventArray(_) => {
                let mut array = PerfEventArray::try_from(map).map_err(|error| failed(&error))?;
                for cpu in aya::util::online_cpus().map_err(|(_, error)| failed(&error))? {
                    let buffer = PerfEventArrayBuffer::open(cpu, PERF_BUFFER_PAGES).map_err(|error| failed(&error))?;
                    array.set(cpu, &buffer).map_err(|error| failed(&error))?;
                    self.perf.push((name.to_owned(), cpu, buffer));
                }
                self.perf_arrays.push(array);
            }
            other => return Ok(Some(other)),
        }
        Ok(None)
    }

    pub(super) fn hold(&mut self, map: Map) {
        self.held.push(map);
    }

    pub(super) fn wait(&self, timeout: Duration) -> Result<(), LoadError> {
        let rings = self.rings.iter().map(|(_, ring)| ring.as_fd());
        let all = rings.chain(self.perf.iter().map(|(.., buffer)| buffer.as_fd()));
        let mut descriptors: Vec<_> = all.map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)).collect();
        match poll(&mut descriptors, Timespec::try_from(timeout).ok().as_ref()) {
            Ok(_) | Err(Errno::INTR) => Ok(()),
            Err(error) => Err(LoadError::failed("wait for events", &error)),
        }
    }

    /// Emits a batch of events, and returns their number.
    pub(super) fn read(&mut self, decoder: &mut Decoder, emit: &mut dyn FnMut(Record)) -> usize {
        let mut count = 0;
        for (name, ring) in &mut self.rings {
            for _ in 0..MAX_BATCH {
                let Some(event) = ring.next() else { break };
                emit(decoder.event(name, &event, None));
                count += 1;
            }
        }
        for (name, cpu, buffer) in &mut self.perf {
            buffer.for_each(|event| match event {
                PerfEvent::Sample { head, tail } => {
                    emit(decoder.event(name, &[head, tail].concat(), Some(*cpu)));
                    count += 1;
                }
                PerfEvent::Lost { count } => self.lost += count,
            });
        }
        count
    }
}
