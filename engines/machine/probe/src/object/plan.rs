//! Chooses the hooks of an object's programs, from their sections and the user's options.

use super::{
    ObjectOptions, ProgramEntry,
    hook::{Direction, Hook, ProgramKind},
};

/// The reason why nothing is attached.
#[derive(Debug, thiserror::Error)]
pub(super) enum PlanError {
    #[error("program `{name}` not found; the object has: {known}")]
    UnknownProgram { name: String, known: String },
    #[error("section `{section}` of program `{program}` is unsupported")]
    UnsupportedSection { program: String, section: String },
    #[error("invalid hook `{hook}` for program `{program}`: expected {expected}")]
    InvalidHook {
        program: String,
        hook: String,
        expected: &'static str,
    },
    #[error("program `{0}` can have only one hook")]
    SeveralHooks(String),
    #[error("--interface applies only to an XDP program or a classifier, and none uses it")]
    UnusedInterface,
    #[error("it has no programs")]
    NoPrograms,
    #[error("{}", .0.join("; "))]
    AllSkipped(Vec<String>),
}

/// The programs to attach, and messages about the choices that the user did not make.
#[derive(Debug, Default)]
pub(super) struct Plan<'a> {
    pub(super) hooks: Vec<(&'a str, Hook<'a>)>,
    pub(super) notices: Vec<String>,
}

impl<'a> Plan<'a> {
    pub(super) fn new(programs: &'a [ProgramEntry], options: &'a ObjectOptions) -> Result<Self, PlanError> {
        if programs.is_empty() {
            return Err(PlanError::NoPrograms);
        }
        let interface = options.interface.as_deref();
        let mut plan = Self::default();
        for choice in &options.hooks {
            let program = programs.iter().find(|program| program.name == choice.name);
            let program = program.ok_or_else(|| PlanError::UnknownProgram {
                name: choice.name.clone(),
                known: Vec::from_iter(programs.iter().map(|program| program.name.as_str())).join(", "),
            })?;
            plan.add_chosen(program, &choice.value, interface)?;
        }
        // Among several network programs, a classifier is rarely meant for received packets.
        let classifier_interface = interface.filter(|_| programs.iter().filter(|entry| is_network(entry)).count() == 1);
        for program in programs {
            if !plan.has_program(&program.name) {
                plan.add_default(program, interface, classifier_interface);
            }
        }
        if plan.hooks.is_empty() {
            return Err(PlanError::AllSkipped(plan.notices));
        }
        if interface.is_some() && !plan.hooks.iter().any(|(_, hook)| hook.interface() == interface) {
            return Err(PlanError::UnusedInterface);
        }
        Ok(plan)
    }

    fn has_program(&self, name: &str) -> bool {
        self.hooks.iter().any(|(program, _)| *program == name)
    }

    fn add_chosen(
        &mut self,
        program: &'a ProgramEntry,
        text: &'a str,
        interface: Option<&'a str>,
    ) -> Result<(), PlanError> {
        let ProgramEntry { name, section, .. } = program;
        let (kind, _) = ProgramKind::from_section(section).ok_or_else(|| PlanError::UnsupportedSection {
            program: name.clone(),
            section: section.clone(),
        })?;
        // A hook may be written like a whole section, as in `kprobe/tcp_connect`.
        let prefix = section.split('/').next().unwrap_or_default();
        let unprefixed = text.strip_prefix(prefix).and_then(|rest| rest.strip_prefix('/'));
        let hook = match (kind, interface, Direction::from_name(text)) {
            (ProgramKind::Classifier, Some(interface), Some(direction)) => Some(Hook::Classifier(interface, direction)),
            (ProgramKind::CgroupSkb(_), ..) => Hook::parse(kind, text),
            _ => Hook::parse(kind, unprefixed.unwrap_or(text)),
        };
        let hook = hook.ok_or_else(|| PlanError::InvalidHook {
            program: name.clone(),
            hook: text.to_owned(),
            expected: kind.syntax(),
        })?;
        if self.hooks.contains(&(name.as_str(), hook)) {
            return Ok(());
        }
        if kind.has_single_hook() && self.has_program(name) {
            return Err(PlanError::SeveralHooks(name.clone()));
        }
        self.hooks.push((name, hook));
        Ok(())
    }

    fn add_default(
        &mut self,
        program: &'a ProgramEntry,
        xdp_interface: Option<&'a str>,
        classifier_interface: Option<&'a str>,
    ) {
        let ProgramEntry { name, section, .. } = program;
        let Some((kind, text)) = ProgramKind::from_section(section) else {
            return self.skip(name, &format!("section `{section}` is unsupported"));
        };
        let hook = match kind {
            ProgramKind::Xdp => xdp_interface.map(Hook::Xdp),
            ProgramKind::Classifier => classifier_interface.map(|device| Hook::Classifier(device, Direction::Ingress)),
            ProgramKind::Lsm => None,
            _ => Hook::parse(kind, text),
        };
        if let Some(Hook::Classifier(interface, _)) = hook {
            self.notices.push(format!(
                "program `{name}` sees received packets; for sent ones, add --attach {name}={interface}:egress"
            ));
        }
        if let Some(hook) = hook {
            return self.hooks.push((name, hook));
        }
        let syntax = kind.syntax();
        let reason = match kind {
            ProgramKind::Xdp => "an XDP program needs --interface".to_owned(),
            ProgramKind::Lsm => {
                let hook = if text.is_empty() { syntax } else { text };
                format!("it can deny operations of every process, so it needs --attach {name}={hook}")
            }
            _ => format!("section `{section}` names no hook, so it needs --attach {name}={syntax}"),
        };
        self.skip(name, &reason);
    }

    fn skip(&mut self, program: &str, reason: &str) {
        self.notices
            .push(format!("program `{program}` is not attached: {reason}"));
    }
}

fn is_network(program: &ProgramEntry) -> bool {
    matches!(
        ProgramKind::from_section(&program.section),
        Some((ProgramKind::Xdp | ProgramKind::Classifier, _))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the hooks, or the error, for programs that are named `a`, `b` and so on.
    fn plan(sections: &[&str], interface: Option<&str>, hooks: &[&str]) -> String {
        let entry = |(section, name): (&&str, char)| ProgramEntry {
            name: name.to_string(),
            section: (*section).to_owned(),
            instructions: 0,
        };
        let programs: Vec<_> = sections.iter().zip('a'..='z').map(entry).collect();
        let options = ObjectOptions {
            interface: interface.map(str::to_owned),
            hooks: hooks.iter().map(|text| text.parse().unwrap()).collect(),
            types: Vec::new(),
        };
        match Plan::new(&programs, &options) {
            Ok(plan) => Vec::from_iter(plan.hooks.iter().map(|(name, hook)| format!("{name}={hook}"))).join(" "),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn each_kind_of_program_takes_its_hook() {
        for (section, given, expected) in [
            ("kprobe", "a=tcp_connect", "a=tcp_connect"),
            ("kprobe/other", "a=kprobe/tcp_connect+0x10", "a=tcp_connect+16"),
            ("tracepoint", "a=sched:sched_switch", "a=sched/sched_switch"),
            ("fexit", "a=kernel_clone", "a=kernel_clone"),
            ("lsm/task_alloc", "a=task_alloc", "a=task_alloc"),
            ("uprobe", "a=/bin/sh:main", "a=/bin/sh:main"),
            ("xdp", "a=eth0", "a=eth0"),
            ("classifier", "a=eth0:egress", "a=eth0:egress"),
            ("cgroup/skb", "a=/x:y:egress", "a=/x:y:egress"),
            ("cgroup_skb/ingress", "a=/x:y", "a=/x:y:ingress"),
        ] {
            assert_eq!(plan(&[section], None, &[given]), expected);
        }
    }

    #[test]
    fn invalid_hooks_are_named() {
        for (section, hook) in [
            ("classifier", "eth0"),
            ("classifier", "eth0:sideways"),
            ("xdp", "eth0:egress"),
            ("tracepoint", "sched_switch"),
            ("kprobe", "tcp_connect+x"),
            ("cgroup/skb", ":egress"),
            ("cgroup/skb", "/x"),
            ("cgroup_skb/ingress", "/x:egress"),
        ] {
            let error = plan(&[section], None, &[&format!("a={hook}")]);
            assert!(error.starts_with(&format!("invalid hook `{hook}`")), "{error}");
        }
        assert_eq!(
            plan(&["kprobe", "xdp"], None, &["c=x"]),
            "program `c` not found; the object has: a, b"
        );
    }

    #[test]
    fn only_untyped_programs_take_several_hooks() {
        assert_eq!(plan(&["kprobe"], None, &["a=x", "a=y", "a=x"]), "a=x a=y");
        assert_eq!(
            plan(&["fentry"], None, &["a=x", "a=y"]),
            "program `a` can have only one hook"
        );
    }

    #[test]
    fn an_interface_selects_a_classifier_only_if_it_is_the_sole_network_program() {
        assert_eq!(plan(&["classifier"], Some("lo"), &[]), "a=lo:ingress");
        assert_eq!(plan(&["classifier"], Some("lo"), &["a=egress"]), "a=lo:egress");
        assert_eq!(plan(&["classifier", "xdp"], Some("lo"), &[]), "b=lo");
        assert!(plan(&["classifier", "classifier"], Some("lo"), &[]).contains("--attach b=INTERFACE:ingress"));
        assert!(plan(&["classifier"], Some("lo"), &["a=eth0:egress"]).starts_with("--interface applies only"));
    }

    #[test]
    fn a_security_program_is_attached_only_by_name() {
        assert_eq!(plan(&["lsm/task_alloc", "kprobe/x"], None, &[]), "b=x");
        assert!(plan(&["lsm/task_alloc"], None, &[]).ends_with("--attach a=task_alloc"));
    }
}
