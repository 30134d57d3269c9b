//! Attaches and detaches the uprobes on OpenSSL's functions, and measures the cost of their traps.

use std::{
    fs::{self, File},
    hint::black_box,
    os::fd::{AsRawFd, OwnedFd},
    thread,
    time::{Duration, Instant},
};

use aya::programs::{
    ProgramError, UProbe,
    uprobe::{UProbeAttachLocation, UProbeError, UProbeLink, UProbeScope},
};
use object::{Endianness, Object, ObjectSection, ObjectSymbol, ReadCache, read::elf::ElfFile64};
use qd_probe_loader::{LoadError, Probe};

use crate::{probe::OBJECT, tls::Mapping, uprobe_multi::MultiPrograms};

/// A program and the functions that it is attached to.
struct Hook {
    program: &'static str,
    is_return: bool,
    functions: &'static [&'static str],
}

const fn hook(program: &'static str, is_return: bool, functions: &'static [&'static str]) -> Hook {
    Hook {
        program,
        is_return,
        functions,
    }
}

const FREE: Hook = hook("tls_free", false, &["SSL_free"]);
const RETURN: Hook = hook(
    "tls_return",
    true,
    &["SSL_read", "SSL_write", "SSL_read_ex", "SSL_write_ex"],
);
/// In the order of attachment. Only after the last one is every byte of a new connection seen.
const HOOKS: [Hook; 7] = [
    FREE,
    RETURN,
    hook("tls_read", false, &["SSL_read"]),
    hook("tls_write", false, &["SSL_write"]),
    hook("tls_read_ex", false, &["SSL_read_ex"]),
    hook("tls_write_ex", false, &["SSL_write_ex"]),
    hook("tls_new", true, &["SSL_new"]),
];
const CALIBRATION_CALLS: usize = 63;
/// The cost of a call if it cannot be measured: that in a nested virtual machine, where traps are slowest.
const ASSUMED_CALL_COST: Duration = Duration::from_micros(20);
const OWN_EXECUTABLE: &str = "/proc/self/exe";

/// A file that may define OpenSSL's functions.
pub(crate) struct Library {
    /// An open file stays reachable when the process exits, or an upgrade replaces it.
    file: File,
    /// The file offsets of the functions that its own symbol tables have.
    offsets: Vec<(&'static str, u64)>,
}

impl Library {
    pub(crate) fn new(file: File) -> Self {
        let offsets = find_functions(&file).unwrap_or_default();
        Self { file, offsets }
    }

    fn offsets(&self, hook: &Hook) -> Vec<u64> {
        let found = self.offsets.iter().filter(|(name, _)| hook.functions.contains(name));
        found.map(|(_, offset)| *offset).collect()
    }
}

fn find_functions(file: &File) -> Option<Vec<(&'static str, u64)>> {
    let cache = ReadCache::new(file);
    let elf = ElfFile64::<Endianness, _>::parse(&cache).ok()?;
    let mut found: Vec<(&str, u64)> = Vec::new();
    for (table, names) in [
        (elf.dynamic_symbols(), elf.elf_dynamic_symbol_table()),
        (elf.symbols(), elf.elf_symbol_table()),
    ] {
        // Reading each name by itself would take a system call.
        let section = elf.section_by_index(names.string_section());
        let names = section.and_then(|section| section.data()).unwrap_or_default();
        for symbol in table.filter(ObjectSymbol::is_definition) {
            let name = names.get(symbol.elf_symbol().st_name.get(elf.endian()) as usize..)?;
            let is_named = |function: &&&str| {
                name.strip_prefix(function.as_bytes())
                    .is_some_and(|rest| rest.starts_with(&[0]))
            };
            let function = HOOKS.iter().flat_map(|hook| hook.functions).find(is_named);
            if let Some(function) = function.filter(|function| found.iter().all(|(name, _)| name != *function)) {
                let section = elf.section_by_index(symbol.section_index()?).ok()?;
                let offset = symbol.address().checked_sub(section.address())?;
                found.push((*function, offset.checked_add(section.file_range()?.0)?));
            }
        }
    }
    Some(found)
}

/// An attached uprobe. Dropping it detaches it, and blocks for tens of milliseconds.
enum Link {
    Multi { _fd: OwnedFd },
    Perf { _link: UProbeLink },
}

/// The loaded programs, and their links.
pub(crate) struct Uprobes {
    /// Absent if the kernel has no `uprobe_multi` links.
    multi: Option<MultiPrograms>,
    links: Vec<Link>,
    /// The cost of the traps at the entry and the return of one call.
    pub(crate) call_cost: Duration,
}

impl Uprobes {
    pub(crate) fn load(probe: &mut Probe) -> Result<Self, LoadError> {
        let mut originals = Vec::new();
        for Hook { program: name, .. } in HOOKS {
            let program = probe.program::<UProbe>(name)?;
            let info = program.load().and_then(|()| program.info());
            originals.push((name, info.map_err(|error| LoadError::from_program(name, error))?));
        }
        let mut uprobes = Self {
            multi: MultiPrograms::load(OBJECT, &originals).ok(),
            links: Vec::new(),
            call_cost: ASSUMED_CALL_COST,
        };
        uprobes.calibrate(probe);
        Ok(uprobes)
    }

    /// Times a function of this process under a uprobe. This also shows whether the kernel has `uprobe_multi` links.
    fn calibrate(&mut self, probe: &mut Probe) {
        let function: extern "C" fn(u64) -> u64 = black_box(calibration_target);
        let offset = own_file_offset(function as usize as u64);
        let multi_link = offset.zip(self.multi.as_ref()).and_then(|(offset, multi)| {
            let fd = multi.link(RETURN.program, true, OWN_EXECUTABLE, &[offset], std::process::id());
            fd.ok().map(|_fd| Link::Multi { _fd })
        });
        if multi_link.is_none() {
            self.multi = None;
        }
        let link = multi_link.or_else(|| {
            let (location, scope) = (offset?.into(), UProbeScope::CallingProcess);
            attach_perf(probe, RETURN.program, location, OWN_EXECUTABLE, scope).ok()?
        });
        let Some(link) = link else { return };
        let mut times = [(); CALIBRATION_CALLS].map(|()| {
            let start = Instant::now();
            black_box(function(0));
            start.elapsed()
        });
        times.sort_unstable();
        self.call_cost = times[CALIBRATION_CALLS / 2];
        let _closed_here_otherwise = thread::Builder::new().spawn(move || drop(link));
    }

    /// Attaches all programs, for all processes, so that a child is traced from its first call. Returns whether the
    /// file defines the functions.
    pub(crate) fn attach(&mut self, library: &Library, probe: &mut Probe) -> Result<bool, LoadError> {
        let path = format!("/proc/self/fd/{}", library.file.as_raw_fd());
        // aya also finds symbols in a separate debug file.
        let multi = self.multi.as_ref().filter(|_| !library.offsets(&FREE).is_empty());
        let start = self.links.len();
        for hook in &HOOKS {
            let before = self.links.len();
            match (multi, library.offsets(hook)) {
                (Some(_), offsets) if offsets.is_empty() => {}
                (Some(multi), offsets) => {
                    let fd = multi.link(hook.program, hook.is_return, &path, &offsets, 0);
                    let operation = || format!("attach program `{}`", hook.program);
                    let _fd = fd.map_err(|error| LoadError::failed(operation(), &error))?;
                    self.links.push(Link::Multi { _fd });
                }
                (None, _) => {
                    for function in hook.functions {
                        let (location, scope) = ((*function).into(), UProbeScope::AllProcesses);
                        self.links
                            .extend(attach_perf(probe, hook.program, location, &path, scope)?);
                    }
                }
            }
            if self.links.len() == before && [FREE.program, RETURN.program].contains(&hook.program) {
                self.links.truncate(start);
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Detaches all programs. Returns the time for which traps may have continued without being counted.
    pub(crate) fn detach(&mut self) -> Duration {
        let is_prompt = self.links.iter().all(|link| matches!(link, Link::Multi { .. }));
        let start = Instant::now();
        thread::scope(|scope| {
            for link in self.links.drain(..) {
                let _closed_here_otherwise = thread::Builder::new().spawn_scoped(scope, move || drop(link));
            }
        });
        if is_prompt { Duration::ZERO } else { start.elapsed() }
    }
}

/// Returns `None` if the file lacks the function.
fn attach_perf(
    probe: &mut Probe,
    name: &str,
    location: UProbeAttachLocation<'_>,
    path: &str,
    scope: UProbeScope,
) -> Result<Option<Link>, LoadError> {
    let program = probe.program::<UProbe>(name)?;
    match program
        .attach([location], path, scope)
        .and_then(|id| program.take_link(id))
    {
        Ok(_link) => Ok(Some(Link::Perf { _link })),
        Err(ProgramError::UProbeError(UProbeError::SymbolError { .. })) => Ok(None),
        Err(error) => Err(LoadError::from_program(name, error)),
    }
}

/// The kernel has to single-step the first instruction of this function, as it does that of `SSL_read`. A function
/// that starts with a `push` traps once less, so its cost is overestimated.
#[inline(never)]
extern "C" fn calibration_target(value: u64) -> u64 {
    value.wrapping_add(0x7164)
}

fn own_file_offset(address: u64) -> Option<u64> {
    let maps = fs::read("/proc/self/maps").ok()?;
    let maps = String::from_utf8_lossy(&maps);
    let mut mappings = maps.lines().filter_map(Mapping::parse);
    mappings.find_map(|mapping| mapping.file_offset(address))
}
