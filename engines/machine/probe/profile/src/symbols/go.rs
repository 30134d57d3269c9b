//! The function table of a Go program (`.gopclntab`). Stripping leaves it, because the runtime needs it.
//!
//! The layouts are those of Go's `debug/gosym` and `runtime.moduledata`, for 64-bit little-endian programs.

use std::{fs::File, os::unix::fs::FileExt, path::Path};

use object::{
    LittleEndian, Object, ObjectSection, ReadCache,
    read::elf::{ElfFile64, ElfSection64},
};

/// Larger sections are not searched.
const MAX_SECTION_BYTES: u64 = 256 << 20;
/// Longer names are cut.
const MAX_NAME_BYTES: usize = 1024;
/// The sections that can hold the table. An external linker merges it into the last one.
const TABLE_SECTIONS: [&str; 3] = [".gopclntab", ".data.rel.ro.gopclntab", ".data.rel.ro"];
/// The sections that can hold `runtime.firstmoduledata`, which starts with the address of the table.
const MODULE_SECTIONS: [&str; 2] = [".go.module", ".noptrdata"];
/// The positions of `maxpc` and `text` in `runtime.moduledata`, in words.
const MODULE_MAX_PC: usize = 21;
const MODULE_TEXT: usize = 22;

type Elf<'a> = ElfFile64<'a, LittleEndian, &'a ReadCache<File>>;
type Section<'a, 'b> = ElfSection64<'a, 'b, LittleEndian, &'a ReadCache<File>>;

/// The file offsets of the parts of a table.
#[derive(Debug, Clone, Copy)]
struct Layout {
    functions: u64,
    /// The sorted pairs of a function's address and the offset of its record. A last address ends the code.
    index: u64,
    records: u64,
    names: u64,
    /// The size of an address: 4 since Go 1.18, whose addresses are relative to the start of Go's code.
    width: u64,
}

impl Layout {
    /// Parses a header that is at the file offset `start`.
    fn parse(header: &[u8], start: u64) -> Option<Self> {
        let [version, 0xff, 0xff, 0xff, 0, 0, 1 | 2 | 4, 8, ..] = *header else {
            return None;
        };
        let word = |index: usize| Some(u64::from_le_bytes(*header.get(8 + index * 8..)?.first_chunk()?));
        let part = |index| start.checked_add(word(index)?);
        let (index, records, names, width) = match version {
            0xfb => (start + 16, start, start, 8),
            0xfa => (part(6)?, part(6)?, part(2)?, 8),
            0xf0 | 0xf1 => (part(7)?, part(7)?, part(3)?, 4),
            _ => return None,
        };
        Some(Self {
            functions: word(0).filter(|count| (1..1 << 28).contains(count))?,
            index,
            records,
            names,
            width,
        })
    }
}

/// A table, which is read from its file at each lookup.
pub(super) struct GoTable {
    file: File,
    layout: Layout,
    /// The address to which those of the table are relative.
    text: u64,
}

impl GoTable {
    /// Returns `None` unless the file is a Go program with a consistent table.
    pub(super) fn open(path: &Path) -> Option<Self> {
        let cache = ReadCache::new(File::open(path).ok()?);
        let elf = Elf::parse(&cache).ok()?;
        let marks = [".gopclntab", ".go.buildinfo", ".note.go.buildid"];
        marks.iter().find_map(|name| elf.section_by_name(name))?;
        let section = TABLE_SECTIONS.iter().find_map(|name| elf.section_by_name(name))?;
        let (start, data) = (section.file_range()?.0, contents(&section)?);
        // Tables are aligned. Data that merely looks like a header fails the checks of `new`.
        (0..data.len()).step_by(8).find_map(|offset| {
            let layout = Layout::parse(&data[offset..], start + offset as u64)?;
            let address = section.address().checked_add(offset as u64)?;
            Self::new(File::open(path).ok()?, layout, &elf, address)
        })
    }

    fn new(file: File, layout: Layout, elf: &Elf<'_>, address: u64) -> Option<Self> {
        let mut table = Self { file, layout, text: 0 };
        let end = table.entry(layout.functions)?;
        if layout.width == 4 {
            // Go's code follows that of C if a C linker made the file, so the start of `.text` would shift all names.
            table.text = text_start(elf, address, end)?;
        }
        table.name(table.entry(0)?.checked_add(table.text)?)?;
        Some(table)
    }

    /// Returns the name of the function that contains a virtual address.
    pub(super) fn name(&self, address: u64) -> Option<String> {
        let Layout { width, .. } = self.layout;
        let address = address.checked_sub(self.text)?;
        let (mut low, mut high) = (0, self.layout.functions);
        if address < self.entry(low)? || address >= self.entry(high)? {
            return None;
        }
        while high - low > 1 {
            let middle = low.midpoint(high);
            if self.entry(middle)? <= address {
                low = middle;
            } else {
                high = middle;
            }
        }
        let record = self.number(self.layout.index, (2 * low + 1) * width, width)?;
        let record = self.layout.records.checked_add(record)?;
        // A record starts with the function's address, and then has the offset of its name.
        if self.number(record, 0, width)? != self.entry(low)? {
            return None;
        }
        let position = self.layout.names.checked_add(self.number(record, width, 4)?)?;
        let mut bytes = [0; MAX_NAME_BYTES];
        let length = self.file.read_at(&mut bytes, position).ok()?;
        let name = bytes[..length].split(|byte| *byte == 0).next()?;
        (!name.is_empty()).then(|| String::from_utf8_lossy(name).into_owned())
    }

    fn entry(&self, function: u64) -> Option<u64> {
        self.number(self.layout.index, 2 * function * self.layout.width, self.layout.width)
    }

    fn number(&self, base: u64, offset: u64, width: u64) -> Option<u64> {
        let mut bytes = [0; 8];
        let position = base.checked_add(offset)?;
        self.file.read_exact_at(&mut bytes[..width as usize], position).ok()?;
        Some(u64::from_le_bytes(bytes))
    }
}

fn contents<'a>(section: &Section<'a, '_>) -> Option<&'a [u8]> {
    (section.size() <= MAX_SECTION_BYTES).then(|| section.data().ok())?
}

/// Returns `runtime.text` from the module data that points to the table at `table`, whose code has `length` bytes.
fn text_start(elf: &Elf<'_>, table: u64, length: u64) -> Option<u64> {
    let section = MODULE_SECTIONS.iter().find_map(|name| elf.section_by_name(name))?;
    let words = contents(&section)?.as_chunks().0.iter();
    let mut words = Vec::from_iter(words.copied().map(u64::from_le_bytes));
    // Some linkers leave the pointers of a position-independent file zero, and store them as relocations only.
    for name in [".rela.dyn", ".rela"] {
        let relocations = elf.section_by_name(name).and_then(|section| contents(&section));
        for [place, _, value] in relocations.unwrap_or_default().as_chunks().0.as_chunks().0 {
            let index = u64::from_le_bytes(*place).wrapping_sub(section.address()) / 8;
            if let Some(word) = words.get_mut(index as usize) {
                *word = u64::from_le_bytes(*value);
            }
        }
    }
    words.windows(MODULE_TEXT + 1).find_map(|module| {
        let (end, text) = (module[MODULE_MAX_PC], module[MODULE_TEXT]);
        (module[0] == table && end.checked_sub(text) == Some(length)).then_some(text)
    })
}

#[cfg(test)]
mod tests {
    use std::{
        io::Write,
        process::{Command, Stdio},
    };

    use rustix::process::{Pid, Signal, kill_process};

    use super::*;

    #[test]
    fn a_stripped_program_has_the_names_that_its_runtime_prints() {
        if !qd_test_support::has_version("etcdctl", "version", "3.4") {
            return;
        }
        let mut command = Command::new("etcdctl");
        command
            .args(["put", "key"])
            .envs([("ETCDCTL_API", "3"), ("GOTRACEBACK", "system")]);
        let mut child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        // This is more than a pipe holds, so the program is reading its value. It connects only after that.
        let mut input = child.stdin.take().unwrap();
        input.write_all(&vec![b'x'; 2 << 20]).unwrap();
        let process = Path::new("/proc").join(child.id().to_string());
        let table = GoTable::open(&process.join("exe")).unwrap();
        let maps = std::fs::read_to_string(process.join("maps")).unwrap();
        let first = u64::from_str_radix(maps.split('-').next().unwrap(), 16).unwrap();
        let is_position_independent = table.number(16, 0, 2) == Some(3);
        let base = if is_position_independent { first } else { 0 };
        kill_process(Pid::from_child(&child), Signal::QUIT).unwrap();
        let dump = String::from_utf8(child.wait_with_output().unwrap().stderr).unwrap();

        let mut names = Vec::new();
        for (call, place) in dump.lines().zip(dump.lines().skip(1)) {
            let Some((_, address)) = place.split_once(" pc=0x").filter(|_| place.starts_with('\t')) else {
                continue;
            };
            let expected = call.rsplit_once('(').unwrap().0;
            // Callers are listed by their return addresses.
            let address = u64::from_str_radix(address, 16).unwrap() - base;
            let found = [address - 1, address].map(|address| table.name(address).unwrap_or_default());
            assert!(
                found.iter().any(|name| name == expected),
                "{found:?} for {call} {place}"
            );
            names.push(expected);
        }
        assert!(names.contains(&"runtime.gopark"), "{dump}");
        assert_eq!((table.name(0), table.name(u64::MAX)), (None, None));
    }

    #[test]
    fn other_files_have_no_table() {
        for path in ["/proc/self/exe", "/proc/self/status", "/no/such/file"] {
            assert!(GoTable::open(Path::new(path)).is_none(), "{path}");
        }
    }
}
