//! The elements of a user's maps, as bytes.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    os::fd::{AsFd, AsRawFd},
};

use aya::maps::{Map, MapData};
use qd_core::Record;

use super::{MapEntry, decoder::Decoder};

const MAX_ELEMENTS: usize = 4096;
const BPF_MAP_LOOKUP_ELEM: libc::c_int = 1;
const BPF_MAP_GET_NEXT_KEY: libc::c_int = 4;

/// A reader that reports the elements of one map which have changed.
pub(super) struct MapWatcher {
    name: String,
    map: MapData,
    key_size: usize,
    value_size: usize,
    /// The number of possible CPUs, for a map with a value for each.
    cpus: Option<usize>,
    /// Whether all elements exist from the start, as zeros.
    is_array: bool,
    hasher: RandomState,
    /// The hash of each value that was reported, by key and CPU.
    reported: BTreeMap<(Vec<u8>, usize), u64>,
    was_cut: bool,
}

impl MapWatcher {
    /// Returns the map as the error if it is internal, or of a type without plain elements.
    pub(super) fn new(entry: &MapEntry, map: Map) -> Result<Self, Box<Map>> {
        let is_array = matches!(map, Map::Array(_) | Map::PerCpuArray(_));
        let (map, cpus) = match (map, aya::util::nr_cpus()) {
            (map, _) if entry.is_internal() => return Err(map.into()),
            (Map::Array(map) | Map::HashMap(map) | Map::LruHashMap(map) | Map::LpmTrie(map), _) => (map, None),
            (Map::PerCpuArray(map) | Map::PerCpuHashMap(map) | Map::PerCpuLruHashMap(map), Ok(cpus)) => {
                (map, Some(cpus.get() as usize))
            }
            (other, _) => return Err(other.into()),
        };
        Ok(Self {
            name: entry.name.clone(),
            map,
            key_size: entry.key_size as usize,
            value_size: entry.value_size as usize,
            cpus,
            is_array,
            hasher: RandomState::new(),
            reported: BTreeMap::new(),
            was_cut: false,
        })
    }

    /// Emits the elements that are new, changed or removed. Returns a notice the first time that some are left out.
    pub(super) fn report_changes(&mut self, decoder: &Decoder, emit: &mut dyn FnMut(Record)) -> Option<String> {
        let keys = std::iter::successors(self.next_key(None), |key| self.next_key(Some(key)));
        let mut keys: Vec<_> = keys.take(MAX_ELEMENTS + 1).collect();
        let is_cut = keys.len() > MAX_ELEMENTS;
        keys.truncate(MAX_ELEMENTS);
        let mut current = BTreeMap::new();
        for key in keys {
            let Some(values) = self.lookup(&key) else { continue };
            for (cpu, padded) in values.chunks(self.stride()).enumerate() {
                let (value, slot) = (&padded[..self.value_size], (key.clone(), cpu));
                let (hash, previous) = (self.hasher.hash_one(value), self.reported.remove(&slot));
                let is_unused = (self.is_array || self.cpus.is_some()) && value.iter().all(|byte| *byte == 0);
                if previous.is_none() && is_unused {
                    continue;
                }
                if current.insert(slot, hash).or(previous) != Some(hash) {
                    emit(decoder.element(&self.name, &key, Some(value), self.cpus.map(|_| cpu as u32)));
                }
            }
        }
        let mut missing: Vec<_> = std::mem::replace(&mut self.reported, current)
            .into_keys()
            .map(|(key, _)| key)
            .collect();
        missing.dedup();
        for key in missing.iter().filter(|key| self.lookup(key).is_none()) {
            emit(decoder.element(&self.name, key, None, None));
        }
        let is_first_cut = is_cut && !std::mem::replace(&mut self.was_cut, true);
        is_first_cut.then(|| {
            format!(
                "only the first {MAX_ELEMENTS} elements of map `{}` are shown",
                self.name
            )
        })
    }

    /// Returns the distance between the values of two CPUs.
    fn stride(&self) -> usize {
        self.value_size.next_multiple_of(8).max(8)
    }

    fn next_key(&self, key: Option<&[u8]>) -> Option<Vec<u8>> {
        self.call(BPF_MAP_GET_NEXT_KEY, key, self.key_size)
    }

    fn lookup(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.call(BPF_MAP_LOOKUP_ELEM, Some(key), self.stride() * self.cpus.unwrap_or(1))
    }

    /// Calls bpf(2) directly, since aya's maps need the sizes at compile time.
    #[allow(unsafe_code)]
    fn call(&self, command: libc::c_int, key: Option<&[u8]>, output_size: usize) -> Option<Vec<u8>> {
        let mut output = vec![0u8; output_size];
        // The members of `union bpf_attr` for elements: the descriptor, the key, the output and flags.
        let attributes: [u64; 4] = [
            self.map.fd().as_fd().as_raw_fd() as u64,
            key.map_or(0, |key| key.as_ptr() as u64),
            output.as_mut_ptr() as u64,
            0,
        ];
        // SAFETY: the map was created with `key_size` and `value_size`. Every key comes from `next_key`, and both
        // callers pass an `output_size` that holds what the kernel writes for their command.
        let result = unsafe { libc::syscall(libc::SYS_bpf, command, attributes.as_ptr(), size_of_val(&attributes)) };
        (result == 0).then_some(output)
    }
}
