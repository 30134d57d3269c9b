//! The key of an action, and the comparison of its parts with those of the last result.

use std::{collections::BTreeMap, io, os::unix::ffi::OsStrExt, path::Path};

use serde::{Deserialize, Serialize};

use crate::{
    Action, Digest, FileKind, Operation, Outputs, Reason, disk,
    files::Listing,
    hash::{self, Hasher},
};

const MAX_REASONS: usize = 20;
/// Part of the key of an action with output globs. The entries under keys without it can contain leftovers.
const GLOB_ENTRY_VERSION: &str = "clean outputs";

/// The category of a key's part, in the order in which differences are reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Category {
    Command,
    Setting,
    Variable,
    File,
    Dependency,
}

/// A named part of a key. Values appear only as digests.
#[derive(Debug, Serialize, Deserialize)]
struct Part {
    category: Category,
    name: String,
    digest: Digest,
    kind: FileKind,
}

/// A key with its parts.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Key {
    pub(crate) digest: Digest,
    parts: Vec<Part>,
}

impl Key {
    /// Computes the key. `dependencies` has the ID of each inherited dependency and the digest of its result.
    pub(crate) fn new(action: &Action, inputs: &Listing, dependencies: &BTreeMap<&str, Digest>) -> Self {
        let mut parts = Vec::new();
        let mut add = |category, name: &str, digest| {
            parts.push(Part {
                category,
                name: name.to_owned(),
                digest,
                kind: FileKind::Regular,
            });
        };
        let list = |lists: &[&[String]]| {
            let mut hasher = Hasher::new();
            for list in lists {
                list.iter().fold(hasher.field(list.len().to_string()), Hasher::field);
            }
            hasher.finish()
        };
        match &action.operation {
            Operation::None => {}
            Operation::Run(command) => {
                add(Category::Command, &command.directory, list(&[&command.arguments]));
                for (name, value) in &command.env {
                    add(Category::Variable, name, hash::digest(value.as_bytes()));
                }
            }
            Operation::Write {
                path,
                content,
                is_executable,
            } => {
                add(
                    Category::Command,
                    &format!("{is_executable} {path}"),
                    hash::digest(content),
                );
            }
        }
        match &action.outputs {
            Outputs::None => {}
            Outputs::Paths(paths) => add(Category::Setting, "output paths", list(&[paths])),
            Outputs::Globs { include, exclude } => add(Category::Setting, "output globs", list(&[include, exclude])),
        }
        action
            .settings
            .iter()
            .for_each(|(name, value)| add(Category::Setting, name, hash::digest(value)));
        dependencies
            .iter()
            .for_each(|(id, digest)| add(Category::Dependency, id, *digest));
        for file in inputs.iter() {
            parts.push(Part {
                category: Category::File,
                name: file.path.clone(),
                digest: file.digest,
                kind: file.kind,
            });
        }
        let mut hasher = Hasher::new();
        hasher
            .field(disk::STORE_NAME)
            .field(std::env::consts::ARCH)
            .field(&action.id);
        if matches!(action.outputs, Outputs::Globs { .. }) {
            hasher.field(GLOB_ENTRY_VERSION);
        }
        for part in &parts {
            hasher
                .field([part.category as u8, part.kind as u8])
                .field(&part.name)
                .field(part.digest.0);
        }
        Self {
            digest: hasher.finish(),
            parts,
        }
    }

    fn record_name(id: &str) -> String {
        format!("actions/{:.32}", hash::digest(id))
    }

    /// Records this key as the action's last result, unless it already is.
    pub(crate) fn record(&self, state: &Path, id: &str) -> io::Result<()> {
        let name = Self::record_name(id);
        if disk::read_record(&state.join(&name)) == Some(self.digest) {
            return Ok(());
        }
        disk::write_atomic(state, &name, &disk::encode(self)?)
    }

    /// Returns the differences from the action's last result.
    pub(crate) fn explain(&self, state: &Path, id: &str) -> Vec<Reason> {
        let Some(last) = disk::read_record::<Self>(&state.join(Self::record_name(id))) else {
            return vec![Reason::FirstRun];
        };
        let mut pairs: BTreeMap<_, [Option<&Part>; 2]> = BTreeMap::new();
        for (side, key) in [&last, self].into_iter().enumerate() {
            for part in &key.parts {
                pairs.entry((part.category, part.name.as_str())).or_default()[side] = Some(part);
            }
        }
        let mut reasons = Vec::new();
        for ((category, name), pair) in pairs {
            reasons.push(match (category, pair) {
                (_, [Some(old), Some(new)]) if old.digest == new.digest && old.kind == new.kind => continue,
                (_, [Some(old), Some(new)]) if old.digest == new.digest => Reason::FileModeChanged(name.into()),
                (Category::File, [None, _]) => Reason::FileAdded(name.into()),
                (Category::File, [_, None]) => Reason::FileRemoved(name.into()),
                (Category::File, _) => Reason::FileChanged(name.into()),
                (Category::Command, _) => Reason::CommandChanged,
                (Category::Setting, _) => Reason::SettingChanged(name.into()),
                (Category::Variable, _) => Reason::VariableChanged(name.into()),
                (Category::Dependency, _) => Reason::DependencyChanged(name.into()),
            });
        }
        reasons.dedup();
        if reasons.len() > MAX_REASONS {
            let more = reasons.drain(MAX_REASONS..).count();
            reasons.push(Reason::More(more));
        }
        if reasons.is_empty() {
            vec![Reason::NotInCache]
        } else {
            reasons
        }
    }
}
