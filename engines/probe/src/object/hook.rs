//! The hooks that section names select, by libbpf's conventions.

use std::path::Path;

use aya::{
    Btf, Ebpf,
    programs::{Program, ProgramError, links::FdLink, uprobe::UProbeScope},
};
use qd_probe_loader::{LoadError, kernel_btf};

use crate::probes::xdp::Interface;

const KPROBE_DEVICE: &str = "/sys/bus/event_source/devices/kprobe";
const TRACEFS_EVENTS: [&str; 2] = ["/sys/kernel/tracing/events", "/sys/kernel/debug/tracing/events"];

/// The place where a program is attached.
pub(super) enum Hook<'a> {
    /// A tracepoint or kernel function that is found through BTF.
    Typed(&'a str),
    RawTracepoint(&'a str),
    Tracepoint {
        category: &'a str,
        name: &'a str,
    },
    Kprobe(&'a str),
    Uprobe {
        binary: &'a str,
        function: &'a str,
    },
    Xdp(&'a Interface),
}

/// The reason why a section's program cannot be attached.
#[derive(Debug, thiserror::Error)]
pub(super) enum SectionError {
    #[error("section `{0}` is unsupported")]
    Unsupported(String),
    #[error("section `{section}` names no hook: expected {expected}")]
    Incomplete { section: String, expected: String },
    #[error("an XDP program needs --interface")]
    NoInterface,
}

impl<'a> Hook<'a> {
    pub(super) fn from_section(section: &'a str, interface: Option<&'a Interface>) -> Result<Self, SectionError> {
        let (kind, rest) = section.split_once('/').unwrap_or((section, ""));
        let name = Some(rest).filter(|name| !name.is_empty());
        let (hook, expected) = match kind {
            "tp_btf" | "fentry" | "fexit" => (name.map(Self::Typed), "NAME"),
            "raw_tp" | "raw_tracepoint" => (name.map(Self::RawTracepoint), "NAME"),
            "kprobe" | "kretprobe" => (name.map(Self::Kprobe), "FUNCTION"),
            "tp" | "tracepoint" => (
                rest.split_once('/')
                    .map(|(category, name)| Self::Tracepoint { category, name }),
                "CATEGORY/NAME",
            ),
            "uprobe" | "uretprobe" => (
                rest.split_once(':')
                    .map(|(binary, function)| Self::Uprobe { binary, function }),
                "BINARY:FUNCTION",
            ),
            "xdp" | "xdp.frags" if name.is_none() => return interface.map(Self::Xdp).ok_or(SectionError::NoInterface),
            _ => return Err(SectionError::Unsupported(section.to_owned())),
        };
        hook.ok_or_else(|| SectionError::Incomplete {
            section: section.to_owned(),
            expected: format!("{kind}/{expected}"),
        })
    }

    /// Passes a program through the verifier. `btf` caches the kernel's types.
    pub(super) fn load(&self, ebpf: &mut Ebpf, name: &str, btf: &mut Option<Btf>) -> Result<(), LoadError> {
        if matches!(self, Self::Typed(_)) && btf.is_none() {
            *btf = Some(kernel_btf()?);
        }
        let loaded = match (ebpf.program_mut(name), self, btf) {
            (Some(Program::BtfTracePoint(program)), Self::Typed(hook), Some(btf)) => program.load(hook, btf),
            (Some(Program::FEntry(program)), Self::Typed(hook), Some(btf)) => program.load(hook, btf),
            (Some(Program::FExit(program)), Self::Typed(hook), Some(btf)) => program.load(hook, btf),
            (Some(Program::RawTracePoint(program)), ..) => program.load(),
            (Some(Program::TracePoint(program)), ..) => program.load(),
            (Some(Program::KProbe(program)), ..) => program.load(),
            (Some(Program::UProbe(program)), ..) => program.load(),
            (Some(Program::Xdp(program)), ..) => program.load(),
            _ => Err(ProgramError::UnexpectedProgramType),
        };
        loaded.map_err(|error| LoadError::from_program(name, error))
    }

    /// Attaches a loaded program. Returns its link, unless the program owns it.
    pub(super) fn attach(&self, ebpf: &mut Ebpf, name: &str) -> Result<Option<FdLink>, LoadError> {
        let attached = match (ebpf.program_mut(name), self) {
            (Some(Program::BtfTracePoint(program)), _) => program.attach().map(drop),
            (Some(Program::FEntry(program)), _) => program.attach().map(drop),
            (Some(Program::FExit(program)), _) => program.attach().map(drop),
            (Some(Program::RawTracePoint(program)), Self::RawTracepoint(hook)) => program.attach(hook).map(drop),
            (Some(Program::TracePoint(program)), Self::Tracepoint { category, name }) => {
                program.attach(category, name).map(drop)
            }
            (Some(Program::KProbe(program)), Self::Kprobe(function)) => program.attach(function, 0).map(drop),
            (Some(Program::UProbe(program)), Self::Uprobe { binary, function }) => {
                program.attach(*function, binary, UProbeScope::AllProcesses).map(drop)
            }
            (Some(Program::Xdp(program)), Self::Xdp(interface)) => return interface.attach(name, program).map(Some),
            _ => Err(ProgramError::UnexpectedProgramType),
        };
        attached.map(|()| None).map_err(|error| match self.missing_feature() {
            Some(feature) => LoadError::Unsupported(format!("program `{name}` needs {feature}")),
            None => LoadError::from_program(name, error),
        })
    }

    fn missing_feature(&self) -> Option<&'static str> {
        let is_missing = |path: &str| matches!(Path::new(path).try_exists(), Ok(false));
        match self {
            Self::Kprobe(_) if is_missing(KPROBE_DEVICE) => Some("a kernel with CONFIG_KPROBE_EVENTS"),
            Self::Tracepoint { .. } if TRACEFS_EVENTS.into_iter().all(is_missing) => {
                Some("tracefs; run: mount -t tracefs tracefs /sys/kernel/tracing")
            }
            _ => None,
        }
    }
}
