//! Kernel symbols from `/proc/kallsyms`.

use std::{
    collections::HashMap,
    fs::File,
    io::{BufRead, BufReader},
    rc::Rc,
    time::{Duration, Instant},
};

use blazesym::{
    MaybeDefault,
    symbolize::{
        Input, Symbolizer,
        source::{Kernel, Source},
    },
};

use crate::frame::KERNEL_SUFFIX;

const MAX_NAMES: usize = 65_536;
/// The table is read again after this time, since modules and BPF programs come and go.
const MAX_AGE: Duration = Duration::from_secs(60);
/// kallsyms has no sizes. An address that is further from a symbol belongs to code that is not listed.
const MAX_FUNCTION_BYTES: usize = 64 << 10;
/// Symbols that mark the end of a section of code.
const END_MARKERS: [&str; 2] = ["_etext", "_einittext"];

pub(super) struct KernelSymbols {
    symbolizer: Symbolizer,
    source: Source<'static>,
    names: HashMap<u64, Rc<str>>,
    loaded: Instant,
    /// False if kallsyms is missing or hides its addresses.
    pub(super) is_available: bool,
}

/// Returns whether the first function in kallsyms has an address. Without CAP_SYSLOG, all may be zero.
fn has_addresses() -> bool {
    let lines = File::open("/proc/kallsyms")
        .into_iter()
        .flat_map(|file| BufReader::new(file).lines());
    let first = lines.map_while(Result::ok).find(|line| line.contains(" T "));
    first.is_some_and(|line| !line.trim_start_matches('0').starts_with(' '))
}

impl KernelSymbols {
    /// Reads the table, which takes a noticeable time.
    pub(super) fn load() -> Self {
        let kernel = Kernel {
            vmlinux: MaybeDefault::None,
            kaslr_offset: Some(0),
            debug_syms: false,
            ..Kernel::default()
        };
        let mut symbols = Self {
            symbolizer: Symbolizer::builder().enable_auto_reload(false).build(),
            source: Source::Kernel(kernel),
            names: HashMap::new(),
            loaded: Instant::now(),
            is_available: has_addresses(),
        };
        symbols.name(0);
        symbols
    }

    pub(super) fn reload_if_old(&mut self, now: Instant) {
        if now.duration_since(self.loaded) >= MAX_AGE {
            *self = Self::load();
        }
    }

    /// Returns the frame for an address, which is `[kernel]` with its suffix if there is no symbol.
    pub(super) fn name(&mut self, address: u64) -> Rc<str> {
        if self.names.len() >= MAX_NAMES {
            self.names.clear();
        }
        let name = self.names.entry(address).or_insert_with(|| {
            let find = || {
                self.symbolizer
                    .symbolize_single(&self.source, Input::AbsAddr(address))
                    .ok()?
                    .into_sym()
            };
            let symbol = self.is_available.then(find).flatten();
            let symbol = symbol.filter(|s| s.offset < MAX_FUNCTION_BYTES && !END_MARKERS.contains(&&*s.name));
            let name = symbol.as_ref().map_or("[kernel]", |symbol| &symbol.name);
            format!("{name}{KERNEL_SUFFIX}").into()
        });
        Rc::clone(name)
    }
}
