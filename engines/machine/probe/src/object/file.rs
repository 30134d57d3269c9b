//! The contents of an object file, which are read without privileges.

use std::{
    fs::File,
    io::Read,
    os::unix::fs::OpenOptionsExt,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
};

use aya_obj::{generated::bpf_map_type, maps::PinningType};
use qd_probe_loader::{LoadError, c_string};
use serde::Serialize;

use super::aya_log::SCRATCH_MAP;

const MAX_FILE_BYTES: u64 = 64 << 20;
/// A 64-bit little-endian ELF file.
const ELF_MAGIC: &[u8] = b"\x7fELF\x02\x01";
const EM_BPF: usize = 247;

/// A program of an object.
#[derive(Debug, Clone, Serialize)]
pub struct ProgramEntry {
    /// The name of its function.
    pub name: String,
    /// The ELF section, which names its hook.
    pub section: String,
    /// The number of instructions, without those of functions that it calls.
    pub instructions: usize,
}

/// A map of an object.
#[derive(Debug, Clone, Serialize)]
pub struct MapEntry {
    /// The name.
    pub name: String,
    /// The type as bpftool names it, such as `percpu_array`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The size of a key in bytes.
    pub key_size: u32,
    /// The size of a value in bytes.
    pub value_size: u32,
    /// The capacity; in bytes for a ring buffer.
    pub max_entries: u32,
    #[serde(skip)]
    pub(super) is_pinned: bool,
}

impl MapEntry {
    /// Returns whether the map holds constants or aya-log's unfinished record, which are never shown.
    pub(super) fn is_internal(&self) -> bool {
        self.name.starts_with(".rodata") || self.name == SCRATCH_MAP
    }

    pub(super) fn is_buffer(&self) -> bool {
        matches!(self.kind.as_str(), "ringbuf" | "perf_event_array")
    }
}

/// A parsed object file.
#[derive(Debug, Serialize)]
pub struct ObjectFile {
    #[serde(skip)]
    pub(super) path: PathBuf,
    #[serde(skip)]
    pub(super) bytes: Vec<u8>,
    #[serde(skip)]
    pub(super) btf: Option<Vec<u8>>,
    /// The programs, by name.
    pub programs: Vec<ProgramEntry>,
    /// The maps, by name.
    pub maps: Vec<MapEntry>,
}

impl ObjectFile {
    /// Reads and parses a regular file of at most 64 MiB.
    pub fn read(path: &Path) -> Result<Self, LoadError> {
        let failed = |error| LoadError::failed(format!("read {}", path.display()), &error);
        let mut object = Self {
            path: path.to_owned(),
            bytes: Vec::new(),
            btf: None,
            programs: Vec::new(),
            maps: Vec::new(),
        };
        let mut file = File::options()
            .read(true)
            .custom_flags(libc::O_NONBLOCK)
            .open(path)
            .map_err(failed)?;
        let metadata = file.metadata().map_err(failed)?;
        if !metadata.is_file() || metadata.len() > MAX_FILE_BYTES {
            return Err(object.invalid("expected a regular file of at most 64 MiB"));
        }
        file.read_to_end(&mut object.bytes).map_err(failed)?;
        if !object.bytes.starts_with(ELF_MAGIC) || number::<2>(&object.bytes, 18) != Some(EM_BPF) {
            return Err(object.invalid("expected an ELF file from `clang -target bpf`"));
        }
        let parsed = object.guard(|| aya_obj::Object::parse(&object.bytes))?;
        let mut parsed = parsed.map_err(|error| LoadError::failed(format!("parse {}", path.display()), &error))?;
        for (name, program) in &parsed.programs {
            let function = parsed.functions.get(&program.function_key());
            object.programs.push(ProgramEntry {
                name: name.clone(),
                section: section_name(&object.bytes, program.section_index)
                    .ok_or_else(|| object.invalid("bad section table"))?,
                instructions: function.map_or(0, |function| function.instructions.len()),
            });
        }
        for (name, map) in &parsed.maps {
            let kind = bpf_map_type::try_from(map.map_type())
                .map_or_else(|_| map.map_type().to_string(), |kind| format!("{kind:?}"));
            object.maps.push(MapEntry {
                name: name.clone(),
                kind: kind.trim_start_matches("BPF_MAP_TYPE_").to_lowercase(),
                key_size: map.key_size(),
                value_size: map.value_size(),
                max_entries: map.max_entries(),
                is_pinned: map.pinning() != PinningType::None,
            });
        }
        object.btf = object.guard(|| linked_btf(&mut parsed))?;
        object.programs.sort_by(|a, b| a.name.cmp(&b.name));
        object.maps.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(object)
    }

    fn invalid(&self, reason: &str) -> LoadError {
        LoadError::Target(format!("invalid eBPF object {}: {reason}", self.path.display()))
    }

    /// Runs a part of aya, which panics on some damaged files.
    pub(super) fn guard<T>(&self, work: impl FnOnce() -> T) -> Result<T, LoadError> {
        catch_unwind(AssertUnwindSafe(work)).map_err(|_| self.invalid("the file is damaged"))
    }
}

/// Returns the BTF with the sizes of sections and the offsets of variables, which the compiler leaves out.
fn linked_btf(object: &mut aya_obj::Object) -> Option<Vec<u8>> {
    // With every feature on, aya replaces no type by a simpler one. If it fails, loading reports the error.
    let all_features = || Some(|_| true);
    Some(object.fixup_and_sanitize_btf(all_features).ok()??.to_bytes())
}

/// Reads a little-endian number of `N` bytes.
fn number<const N: usize>(bytes: &[u8], offset: usize) -> Option<usize> {
    let digits = bytes.get(offset..)?.first_chunk::<N>()?;
    Some(
        digits
            .iter()
            .rev()
            .fold(0, |number, byte| number << 8 | usize::from(*byte)),
    )
}

/// Reads a section's name from the ELF headers. aya keeps only its first part.
fn section_name(elf: &[u8], index: usize) -> Option<String> {
    let (table, entry_size, names_index) = (
        number::<8>(elf, 0x28)?,
        number::<2>(elf, 0x3a)?,
        number::<2>(elf, 0x3e)?,
    );
    let header = |index: usize| elf.get(table..)?.get(index.checked_mul(entry_size)?..);
    let names = elf.get(number::<8>(header(names_index)?, 0x18)?..)?;
    Some(c_string(names.get(number::<4>(header(index)?, 0)?..)?).into_owned())
}
