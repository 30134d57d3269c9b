//! Reads the paths of the scripts that PHP's OPcache has compiled. Nothing else of its memory is kept.

use std::{collections::BTreeSet, fs::File, io::Read, path::PathBuf};

use qd_inspect::ProcessDir;

/// The names of anonymous shared memory in a process's map, with and without huge pages.
const SHARED_MEMORY_NAMES: [&str; 2] = ["/dev/zero", "/anon_hugepage"];
/// OPcache has at least this much memory. PHP-FPM's scoreboards are smaller.
const MIN_CACHE_BYTES: u64 = 8 << 20;
/// Four times the default size. A part of a cache would not show that a script is absent.
const MAX_CACHE_BYTES: u64 = 512 << 20;
const CHUNK_BYTES: u64 = 1 << 20;
const MAX_PATH_BYTES: usize = 4096;
/// OPcache itself holds up to 100,000 scripts, and 10,000 by default.
const MAX_SCRIPTS: usize = 100_000;

/// Returns the range of each mapping that may be the cache, as the kernel names it, with its size.
fn shared_mappings(maps: &str) -> impl Iterator<Item = (String, u64)> {
    maps.lines().filter_map(|line| {
        let fields = Vec::from_iter(line.split_whitespace());
        let [range, "rw-s", _, _, _, name, ..] = fields[..] else {
            return None;
        };
        let (start, end) = range.split_once('-')?;
        let (start, end) = (u64::from_str_radix(start, 16).ok()?, u64::from_str_radix(end, 16).ok()?);
        let size = end.checked_sub(start)?;
        (SHARED_MEMORY_NAMES.contains(&name) && size >= MIN_CACHE_BYTES).then(|| (format!("{start:x}-{end:x}"), size))
    })
}

/// Adds the C strings in `memory` that name a script and start with `prefix`.
fn scan(mut memory: impl Read, prefix: &str, scripts: &mut BTreeSet<PathBuf>) -> Option<()> {
    let finder = memchr::memmem::Finder::new(prefix);
    let mut chunk = Vec::new();
    while memory.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk).ok()? > 0 {
        for start in finder.find_iter(&chunk) {
            let rest = &chunk[start..chunk.len().min(start + MAX_PATH_BYTES)];
            let path = memchr::memchr(0, rest).and_then(|end| str::from_utf8(&rest[..end]).ok());
            scripts.extend(path.filter(|path| path.ends_with(".php")).map(PathBuf::from));
            if scripts.len() > MAX_SCRIPTS {
                return None;
            }
        }
        // A path may continue in the next chunk.
        chunk.drain(..chunk.len().saturating_sub(MAX_PATH_BYTES));
    }
    Some(())
}

/// Returns the cached scripts whose paths start with `prefix`, or `None` if the cache cannot be read, as without root.
pub(super) fn cached_scripts(pid: u32, prefix: &str) -> Option<BTreeSet<PathBuf>> {
    let process = ProcessDir::new(pid);
    let mut scripts = BTreeSet::new();
    let mut budget = MAX_CACHE_BYTES;
    for (range, size) in shared_mappings(&process.text("maps")) {
        budget = budget.checked_sub(size)?;
        // Unlike `mem`, this file reads unused pages without allocating them.
        let memory = File::open(process.path(&format!("map_files/{range}"))).ok()?;
        scan(memory.take(size), prefix, &mut scripts)?;
    }
    Some(scripts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_found_across_chunks_and_other_strings_are_not() {
        let mut memory = vec![0; CHUNK_BYTES as usize - 9];
        memory
            .extend(b"/www/releases/7/index.php\0/www/releases/7/.env\0/www/releases/\xff.php\0/www/releases/8/a.php");
        let mut scripts = BTreeSet::new();
        scan(&memory[..], "/www/releases/", &mut scripts).unwrap();
        assert_eq!(Vec::from_iter(scripts), [PathBuf::from("/www/releases/7/index.php")]);
    }

    #[test]
    fn only_large_anonymous_shared_memory_may_be_the_cache() {
        let maps = "01000000-09000000 rw-s 00000000 00:01 7 /dev/zero (deleted)\n\
                    09000000-09001000 rw-s 00000000 00:01 8 /dev/zero (deleted)\n\
                    10000000-20000000 rw-s 00000000 08:01 9 /srv/data.db\nrubbish";
        assert_eq!(
            Vec::from_iter(shared_mappings(maps)),
            [("1000000-9000000".to_owned(), 128 << 20)]
        );
    }
}
