//! Removes the symbols and the debug information of a 64-bit little-endian ELF executable.

use std::ops::Range;

/// Offsets in the file header.
const PROGRAM_TABLE: usize = 32;
const SECTION_TABLE: usize = 40;
const PROGRAM_COUNT: usize = 56;
const SECTION_COUNT: usize = 60;
const NAMES_SECTION: usize = 62;
const FILE_HEADER_SIZE: usize = 64;
/// Offsets in a program header.
const SEGMENT_OFFSET: usize = 8;
const SEGMENT_SIZE: usize = 32;
const PROGRAM_HEADER_SIZE: usize = 56;
/// Offsets in a section header.
const SECTION_TYPE: usize = 4;
const SECTION_FLAGS: usize = 8;
const SECTION_OFFSET: usize = 24;
const SECTION_SIZE: usize = 32;
const SECTION_HEADER_SIZE: usize = 64;

const SHT_SYMTAB: usize = 2;
const SHF_ALLOC: usize = 2;

/// Cuts off what is not loaded. A file without symbols stays as it is, and so does one with invalid headers.
pub(crate) fn remove(file: &mut Vec<u8>) {
    if let Some((loaded, tail, section_table)) = plan(file) {
        file.truncate(loaded);
        file.extend(tail);
        file[SECTION_TABLE..][..8].copy_from_slice(&(section_table as u64).to_le_bytes());
    }
}

/// Returns the length to keep, the bytes to append, and the new offset of the section headers.
///
/// Profilers find code by its section, so the headers and names of the loaded sections are kept.
fn plan(file: &[u8]) -> Option<(usize, Vec<u8>, usize)> {
    let table = |offset, count, size| {
        let start = number::<8>(file, offset)?;
        let end = start.checked_add(number::<2>(file, count)? * size)?;
        Some((file.get(start..end)?.chunks_exact(size), end))
    };
    let (segments, segments_end) = table(PROGRAM_TABLE, PROGRAM_COUNT, PROGRAM_HEADER_SIZE)?;
    let mut loaded = segments_end.max(FILE_HEADER_SIZE);
    for segment in segments {
        loaded = loaded.max(extent(file, segment, SEGMENT_OFFSET, SEGMENT_SIZE)?.end);
    }
    let sections: Vec<_> = table(SECTION_TABLE, SECTION_COUNT, SECTION_HEADER_SIZE)?.0.collect();
    sections
        .iter()
        .find(|section| number::<4>(section, SECTION_TYPE) == Some(SHT_SYMTAB))?;

    let names = number::<2>(file, NAMES_SECTION)?;
    let mut tail = file[extent(file, sections.get(names)?, SECTION_OFFSET, SECTION_SIZE)?].to_vec();
    let section_table = (loaded + tail.len()).next_multiple_of(8);
    tail.resize(section_table - loaded, 0);
    for (index, section) in sections.iter().enumerate() {
        let mut header = section.to_vec();
        if index == names {
            header[SECTION_OFFSET..][..8].copy_from_slice(&(loaded as u64).to_le_bytes());
        } else if number::<8>(section, SECTION_FLAGS)? & SHF_ALLOC == 0 {
            // An unused header keeps the numbers of the others.
            header.fill(0);
        }
        tail.extend(header);
    }
    Some((loaded, tail, section_table))
}

/// Returns the part of `file` that a header describes, if it is within the file.
fn extent(file: &[u8], header: &[u8], offset: usize, size: usize) -> Option<Range<usize>> {
    let start = number::<8>(header, offset)?;
    let end = start.checked_add(number::<8>(header, size)?)?;
    (end <= file.len()).then_some(start..end)
}

fn number<const WIDTH: usize>(bytes: &[u8], offset: usize) -> Option<usize> {
    let mut padded = [0; 8];
    padded[..WIDTH].copy_from_slice(bytes.get(offset..offset + WIDTH)?);
    usize::try_from(u64::from_le_bytes(padded)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symbols_go_once_and_a_damaged_file_stays() {
        let original = std::fs::read("/proc/self/exe").unwrap();
        let mut file = original.clone();
        remove(&mut file);
        assert!(file.len() < original.len() / 10 * 9);
        assert_eq!(plan(&file), None);
        for length in [0, 20, 63, 64, 4096, file.len(), original.len() - 1] {
            assert_eq!(plan(&original[..length]), None, "{length}");
        }
    }
}
