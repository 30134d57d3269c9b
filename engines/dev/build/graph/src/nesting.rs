//! Builds that a command of another build starts.

use std::{io, os::unix::ffi::OsStrExt, path::Path};

use qd_os::process::Stat;

use crate::{Action, Operation, hash::Hasher};

/// The variable in which a command receives the actions that lead to it. Its value belongs in
/// [`RunOptions::parents`](crate::RunOptions::parents).
pub const PARENTS_VARIABLE: &str = "QD_BUILD_PARENTS";
const MAX_DEPTH: usize = 16;

/// A hash of an action's checkout, ID and arguments.
pub(crate) type Fingerprint = u64;

pub(crate) fn fingerprint(root: &Path, action: &Action) -> Fingerprint {
    let mut hasher = Hasher::new();
    hasher.field(root.as_os_str().as_bytes()).field(&action.id);
    if let Operation::Run(command) = &action.operation {
        command.arguments.iter().fold(&mut hasher, Hasher::field);
    }
    seahash::hash(&hasher.finish().0)
}

/// The actions that lead to this build, outermost first, each with the ID of its build's process.
pub(crate) struct Parents(Vec<(u32, Fingerprint)>);

impl Parents {
    /// Parses the variable. A program that outlived its build, such as a terminal multiplexer, has no parents.
    pub(crate) fn parse(text: &str) -> Self {
        let parse = |item: &str| {
            let (pid, fingerprint) = item.split_once(':')?;
            Some((pid.parse().ok()?, fingerprint.parse().ok()?))
        };
        let parents = text.split(',').filter_map(parse);
        Self(parents.filter(|(pid, _)| Stat::read(*pid).is_some()).collect())
    }

    pub(crate) fn fingerprints(&self) -> Vec<Fingerprint> {
        self.0.iter().map(|(_, fingerprint)| *fingerprint).collect()
    }

    /// Returns the variable's value for an action's command. Fails if the command would start itself again.
    pub(crate) fn for_action(&self, root: &Path, action: &Action) -> io::Result<String> {
        let own = (std::process::id(), fingerprint(root, action));
        if self.fingerprints().contains(&own.1) {
            let cause = "started this build, which would run it again";
            return Err(io::Error::other(format!("recursive build: {} {cause}", action.id)));
        } else if self.0.len() >= MAX_DEPTH {
            let cause = format!("more than {MAX_DEPTH} builds are nested");
            return Err(io::Error::other(format!("recursive build: {cause}")));
        }
        let items = self.0.iter().chain([&own]).map(|(pid, hash)| format!("{pid}:{hash}"));
        Ok(Vec::from_iter(items).join(","))
    }
}
