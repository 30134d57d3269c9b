//! The hooks of programs: their syntax, and how a program is loaded for one and attached to it.

use std::{fmt, fs, path::Path};

use aya::{
    Btf, Ebpf,
    programs::{
        CgroupAttachMode, CgroupSkbAttachType, Program, ProgramError, TcAttachType, links::FdLink, uprobe::UProbeScope,
    },
};
use qd_probe_loader::{Cgroup, LoadError, kernel_btf};

use super::classifier;
use crate::probes::xdp::Interface;

const KPROBE_DEVICE: &str = "/sys/bus/event_source/devices/kprobe";
const TRACEFS_EVENTS: [&str; 2] = ["/sys/kernel/tracing/events", "/sys/kernel/debug/tracing/events"];
const SECURITY_MODULES: &str = "/sys/kernel/security/lsm";

/// The type of a program, which decides the syntax of its hook.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProgramKind {
    /// `tp_btf`, `fentry` or `fexit`.
    Typed,
    Lsm,
    RawTracepoint,
    Tracepoint,
    Kprobe,
    Uprobe,
    Xdp,
    Classifier,
    /// With the direction, if the section has one.
    CgroupSkb(Option<Direction>),
}

impl ProgramKind {
    /// Returns the type of a section's programs, and the part of its name that is a hook. That part may be empty.
    pub(super) fn from_section(section: &str) -> Option<(Self, &str)> {
        let (prefix, rest) = section.split_once('/').unwrap_or((section, ""));
        Some(match prefix {
            "tp_btf" | "fentry" | "fentry.s" | "fexit" | "fexit.s" => (Self::Typed, rest),
            "lsm" | "lsm.s" => (Self::Lsm, rest),
            "raw_tp" | "raw_tracepoint" => (Self::RawTracepoint, rest),
            "tp" | "tracepoint" => (Self::Tracepoint, rest),
            "kprobe" | "kretprobe" => (Self::Kprobe, rest),
            "uprobe" | "uprobe.s" | "uretprobe" | "uretprobe.s" => (Self::Uprobe, rest),
            "xdp" | "xdp.frags" if rest.is_empty() => (Self::Xdp, ""),
            // Any text after the slash is a label.
            "classifier" => (Self::Classifier, ""),
            "cgroup" if rest == "skb" => (Self::CgroupSkb(None), ""),
            "cgroup_skb" => (Self::CgroupSkb(Direction::from_name(rest)), ""),
            _ => return None,
        })
    }

    /// Returns the syntax of a hook, for messages.
    pub(super) fn syntax(self) -> &'static str {
        match self {
            Self::Typed | Self::Lsm | Self::RawTracepoint => "NAME",
            Self::Tracepoint => "CATEGORY/NAME",
            Self::Kprobe => "FUNCTION",
            Self::Uprobe => "BINARY:FUNCTION",
            Self::Xdp => "INTERFACE",
            Self::Classifier => "INTERFACE:ingress or INTERFACE:egress",
            Self::CgroupSkb(None) => "CGROUP:ingress or CGROUP:egress",
            Self::CgroupSkb(Some(Direction::Ingress)) => "CGROUP:ingress",
            Self::CgroupSkb(Some(Direction::Egress)) => "CGROUP:egress",
        }
    }

    /// Returns whether the kernel verifies a program against its hook, so that it can have only one.
    pub(super) fn has_single_hook(self) -> bool {
        matches!(self, Self::Typed | Self::Lsm)
    }
}

/// The packets that a program sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Ingress,
    Egress,
}

impl Direction {
    pub(super) fn from_name(name: &str) -> Option<Self> {
        [Self::Ingress, Self::Egress]
            .into_iter()
            .find(|direction| direction.as_str() == name)
    }

    /// Splits `TARGET:DIRECTION`. Without a direction, the whole text is the target.
    fn split(text: &str) -> (&str, Option<Self>) {
        text.rsplit_once(':')
            .and_then(|(target, name)| Some((target, Some(Self::from_name(name)?))))
            .unwrap_or((text, None))
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Ingress => "ingress",
            Self::Egress => "egress",
        }
    }
}

/// The place where a program is attached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hook<'a> {
    /// A tracepoint or kernel function that is found through BTF.
    Typed(&'a str),
    Lsm(&'a str),
    RawTracepoint(&'a str),
    Tracepoint {
        category: &'a str,
        name: &'a str,
    },
    Kprobe {
        function: &'a str,
        offset: u64,
    },
    Uprobe {
        binary: &'a str,
        function: &'a str,
    },
    Xdp(&'a str),
    Classifier(&'a str, Direction),
    CgroupSkb(&'a str, Direction),
}

impl fmt::Display for Hook<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Typed(name) | Self::Lsm(name) | Self::RawTracepoint(name) | Self::Xdp(name) => f.write_str(name),
            Self::Tracepoint { category, name } => write!(f, "{category}/{name}"),
            Self::Kprobe { function, offset: 0 } => f.write_str(function),
            Self::Kprobe { function, offset } => write!(f, "{function}+{offset}"),
            Self::Uprobe { binary, function } => write!(f, "{binary}:{function}"),
            Self::Classifier(target, direction) | Self::CgroupSkb(target, direction) => {
                write!(f, "{target}:{}", direction.as_str())
            }
        }
    }
}

/// The results of attaching programs that the programs do not own themselves.
#[derive(Default)]
pub(super) struct Attachments {
    pub(super) links: Vec<FdLink>,
    pub(super) notices: Vec<String>,
    interfaces: Vec<Interface>,
    cgroups: Vec<(String, Cgroup)>,
}

impl Attachments {
    /// Returns a message once an interface or a cgroup is gone, and its program with it.
    pub(super) fn target_end(&self) -> Option<String> {
        self.interfaces.iter().find_map(Interface::end).or_else(|| {
            let (path, _) = self.cgroups.iter().find(|(_, cgroup)| !cgroup.exists())?;
            Some(format!("cgroup {path} was removed"))
        })
    }
}

impl<'a> Hook<'a> {
    /// Parses a hook in the [`ProgramKind::syntax`] of `kind`.
    pub(super) fn parse(kind: ProgramKind, text: &'a str) -> Option<Self> {
        let pair = |separators: &[char]| {
            text.split_once(separators)
                .filter(|(first, second)| !first.is_empty() && !second.is_empty())
        };
        if text.is_empty() || text.contains('\0') {
            return None;
        }
        match kind {
            ProgramKind::Typed => Some(Self::Typed(text)),
            ProgramKind::Lsm => Some(Self::Lsm(text)),
            ProgramKind::RawTracepoint => Some(Self::RawTracepoint(text)),
            // perf and bpftrace write a colon.
            ProgramKind::Tracepoint => pair(&['/', ':']).map(|(category, name)| Self::Tracepoint { category, name }),
            ProgramKind::Kprobe => {
                let (function, offset) = pair(&['+']).unwrap_or((text, "0"));
                let offset = match offset.strip_prefix("0x") {
                    Some(digits) => u64::from_str_radix(digits, 16).ok()?,
                    None => offset.parse().ok()?,
                };
                Some(Self::Kprobe { function, offset })
            }
            ProgramKind::Uprobe => pair(&[':']).map(|(binary, function)| Self::Uprobe { binary, function }),
            // The kernel ignores the part of an interface's name after a colon.
            ProgramKind::Xdp => (!text.contains(':')).then_some(Self::Xdp(text)),
            ProgramKind::Classifier => {
                let (interface, direction) = pair(&[':'])?;
                Some(Self::Classifier(interface, Direction::from_name(direction)?))
            }
            ProgramKind::CgroupSkb(declared) => {
                let (path, given) = Direction::split(text);
                let direction = given.or(declared)?;
                let is_consistent = declared.is_none_or(|declared| declared == direction);
                // An empty path, as from an unset variable, would select the root cgroup.
                (is_consistent && !path.is_empty()).then_some(Self::CgroupSkb(path, direction))
            }
        }
    }

    pub(super) fn interface(&self) -> Option<&'a str> {
        match *self {
            Self::Xdp(name) | Self::Classifier(name, _) => Some(name),
            _ => None,
        }
    }

    pub(super) fn needs_net_admin(&self) -> bool {
        matches!(self, Self::Xdp(_) | Self::Classifier(..) | Self::CgroupSkb(..))
    }

    /// Fails if the interface or cgroup does not exist. This needs no privileges.
    pub(super) fn check_target(&self) -> Result<(), LoadError> {
        match self {
            Self::Xdp(name) | Self::Classifier(name, _) => Interface::find(name).map(drop),
            Self::CgroupSkb(path, _) => Cgroup::find(Path::new(path))?.open().map(drop),
            _ => Ok(()),
        }
    }

    /// Passes a program through the verifier, unless that was done for another hook. `btf` caches the kernel's types.
    pub(super) fn load(&self, ebpf: &mut Ebpf, name: &str, btf: &mut Option<Btf>) -> Result<(), LoadError> {
        if matches!(self, Self::Typed(_) | Self::Lsm(_)) && btf.is_none() {
            *btf = Some(kernel_btf()?);
        }
        let loaded = match (ebpf.program_mut(name), self, btf) {
            (Some(program), ..) if program.fd().is_ok() => Ok(()),
            (Some(Program::BtfTracePoint(program)), Self::Typed(hook), Some(btf)) => program.load(hook, btf),
            (Some(Program::FEntry(program)), Self::Typed(hook), Some(btf)) => program.load(hook, btf),
            (Some(Program::FExit(program)), Self::Typed(hook), Some(btf)) => program.load(hook, btf),
            (Some(Program::Lsm(program)), Self::Lsm(hook), Some(btf)) => program.load(hook, btf),
            (Some(Program::RawTracePoint(program)), ..) => program.load(),
            (Some(Program::TracePoint(program)), ..) => program.load(),
            (Some(Program::KProbe(program)), ..) => program.load(),
            (Some(Program::UProbe(program)), ..) => program.load(),
            (Some(Program::Xdp(program)), ..) => program.load(),
            (Some(Program::SchedClassifier(program)), ..) => program.load(),
            (Some(Program::CgroupSkb(program)), ..) => program.load(),
            _ => Err(ProgramError::UnexpectedProgramType),
        };
        loaded.map_err(|error| match error {
            ProgramError::Btf(_) => self.failure(name, &error),
            error => LoadError::from_program(name, error),
        })
    }

    /// Attaches a loaded program, until `ebpf` and the links in `attachments` are dropped.
    pub(super) fn attach(&self, ebpf: &mut Ebpf, name: &str, attachments: &mut Attachments) -> Result<(), LoadError> {
        let attached = match (ebpf.program_mut(name), *self) {
            (Some(Program::BtfTracePoint(program)), _) => program.attach().map(drop),
            (Some(Program::FEntry(program)), _) => program.attach().map(drop),
            (Some(Program::FExit(program)), _) => program.attach().map(drop),
            (Some(Program::Lsm(program)), _) => {
                attachments.notices.extend(check_security_module(name)?);
                program.attach().map(drop)
            }
            (Some(Program::RawTracePoint(program)), Self::RawTracepoint(hook)) => program.attach(hook).map(drop),
            (Some(Program::TracePoint(program)), Self::Tracepoint { category, name }) => {
                program.attach(category, name).map(drop)
            }
            (Some(Program::KProbe(program)), Self::Kprobe { function, offset }) => {
                program.attach(function, offset).map(drop)
            }
            (Some(Program::UProbe(program)), Self::Uprobe { binary, function }) => {
                program.attach([function], binary, UProbeScope::AllProcesses).map(drop)
            }
            (Some(Program::Xdp(program)), Self::Xdp(interface)) => {
                let interface = Interface::find(interface)?;
                attachments.links.push(interface.attach(name, program)?);
                attachments.interfaces.push(interface);
                Ok(())
            }
            (Some(Program::SchedClassifier(program)), Self::Classifier(interface, direction)) => {
                let interface = Interface::find(interface)?;
                let side = match direction {
                    Direction::Ingress => TcAttachType::Ingress,
                    Direction::Egress => TcAttachType::Egress,
                };
                let lifetime = classifier::attach(program, &interface, side);
                if matches!(lifetime, Ok(classifier::Lifetime::UntilDropped)) {
                    attachments.notices.push(format!(
                        "before Linux 6.6, program `{name}` stays attached if qd is killed; `tc filter show dev {} {}` \
                         lists it",
                        interface.name,
                        direction.as_str()
                    ));
                }
                attachments.interfaces.push(interface);
                lifetime.map(drop)
            }
            (Some(Program::CgroupSkb(program)), Self::CgroupSkb(path, direction)) => {
                let cgroup = Cgroup::find(Path::new(path))?;
                let directory = cgroup.open()?;
                attachments.cgroups.push((path.to_owned(), cgroup));
                let side = match direction {
                    Direction::Ingress => CgroupSkbAttachType::Ingress,
                    Direction::Egress => CgroupSkbAttachType::Egress,
                };
                // `Single` is aya's name for no flags, as a link requires. Links never replace another program.
                program.attach(directory, side, CgroupAttachMode::Single).map(drop)
            }
            _ => Err(ProgramError::UnexpectedProgramType),
        };
        attached.map_err(|error| self.failure(name, &error))
    }

    fn failure(&self, program: &str, error: &ProgramError) -> LoadError {
        if let Some(feature) = self.missing_feature() {
            return LoadError::Unsupported(format!("program `{program}` needs {feature}"));
        }
        let is_hook_unknown = match error {
            ProgramError::Btf(aya::BtfError::UnknownBtfTypeName { .. }) => true,
            ProgramError::SyscallError(call) => call.io_error.kind() == std::io::ErrorKind::NotFound,
            _ => false,
        };
        let operation = format!("attach program `{program}` to `{self}`");
        if is_hook_unknown {
            return LoadError::Target(format!("cannot {operation}: hook not found"));
        }
        LoadError::failed(operation, error)
    }

    fn missing_feature(&self) -> Option<&'static str> {
        let is_missing = |path: &str| matches!(Path::new(path).try_exists(), Ok(false));
        match self {
            Self::Kprobe { .. } if is_missing(KPROBE_DEVICE) => Some("a kernel with CONFIG_KPROBE_EVENTS"),
            Self::Tracepoint { .. } if TRACEFS_EVENTS.into_iter().all(is_missing) => {
                Some("tracefs; run: mount -t tracefs tracefs /sys/kernel/tracing")
            }
            _ => None,
        }
    }
}

/// Fails if the `bpf` security module is off, since the kernel then attaches a program and never runs it. Returns a
/// notice if that is unknown.
fn check_security_module(program: &str) -> Result<Option<String>, LoadError> {
    match fs::read_to_string(SECURITY_MODULES) {
        Ok(modules) if modules.trim().split(',').any(|module| module == "bpf") => Ok(None),
        Ok(_) => Err(LoadError::Unsupported(format!(
            "program `{program}` needs `bpf` in the kernel's `lsm=` parameter"
        ))),
        Err(error) => Ok(Some(format!(
            "program `{program}` runs only if the `bpf` security module is on: cannot read {SECURITY_MODULES}: {error}"
        ))),
    }
}
