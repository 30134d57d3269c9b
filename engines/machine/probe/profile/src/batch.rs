//! Batches of samples, and the profile that they add up to.

use std::{cmp::Reverse, collections::BTreeMap};

use serde::{Deserialize, Serialize};

use crate::{CallTree, frame::ANONYMOUS, jit::RUNTIMES};

const MAX_BROKEN_FILES: usize = 256;
const MAX_HINTED_FILES: usize = 2;
/// A smaller share of broken stacks is normal: a sample can hit a function before it has set up its frame.
const HINT_PERCENT: f64 = 10.0;

/// A stack and the number of times that it was sampled.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stack {
    /// The process name, then the user frames and the kernel frames, each from the outermost.
    pub frames: Vec<String>,
    /// The number of samples.
    pub count: u64,
}

/// Counts that show how far a profile can be trusted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quality {
    /// The samples that were dropped because the ring buffer was full.
    pub lost: u64,
    /// The samples whose user stack is known to be either complete or broken.
    pub checked: u64,
    /// The checked samples whose user stack does not reach the entry point of its thread, or has generated code and
    /// no perf map to name it.
    pub broken: u64,
    /// The broken samples by the file in which their stack ends, or by runtime: `anonymous (Java)`.
    pub broken_in: BTreeMap<String, u64>,
    /// The samples whose user stack has no symbols because the process had exited or its memory map was unreadable.
    pub unresolved: u64,
}

impl Quality {
    pub(crate) fn add_broken_in(&mut self, file: &str, count: u64) {
        if let Some(total) = self.broken_in.get_mut(file) {
            *total = total.saturating_add(count);
        } else if self.broken_in.len() < MAX_BROKEN_FILES {
            self.broken_in.insert(file.to_owned(), count);
        }
    }

    /// Returns the percentage of checked user stacks that are broken, or `None` if none was checked.
    #[must_use]
    pub fn broken_percent(&self) -> Option<f64> {
        (self.checked > 0).then(|| percent(self.broken, self.checked))
    }

    /// Returns advice if many stacks are broken. It contains file names, which may need escaping.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        self.broken_percent().filter(|share| *share >= HINT_PERCENT)?;
        let mut files = Vec::from_iter(&self.broken_in);
        files.sort_by_key(|(_, count)| Reverse(**count));
        let notable = files.iter().enumerate().take(MAX_HINTED_FILES);
        let notable =
            notable.filter(|(index, (_, count))| *index == 0 || percent(**count, self.broken) >= HINT_PERCENT);
        let (mut hints, mut names) = (Vec::new(), Vec::new());
        for (_, (file, _)) in notable {
            match RUNTIMES.iter().find(|runtime| runtime.label == *file) {
                Some(runtime) => hints.push(runtime.advice.to_owned()),
                None if *file == ANONYMOUS => names.push("generated code"),
                None => names.push(file),
            }
        }
        let names = names.join(", ");
        hints.extend((!names.is_empty()).then(|| format!("callers are missing; build with frame pointers: {names}")));
        (!hints.is_empty()).then(|| hints.join(". "))
    }
}

/// The samples since the previous batch. It is one line of `qd probe profile --json`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The sampling rate on each CPU, in Hz.
    pub frequency: u32,
    /// The time since the previous batch, in milliseconds.
    pub interval_ms: u64,
    /// The sum of the stacks' counts.
    pub samples: u64,
    /// The losses and broken stacks.
    #[serde(flatten)]
    pub quality: Quality,
    /// The distinct stacks.
    pub stacks: Vec<Stack>,
}

/// A call tree and how it was sampled.
#[derive(Debug, Clone)]
pub struct Profile {
    /// The samples.
    pub tree: CallTree,
    /// The losses and broken stacks; `None` for an imported tree.
    pub quality: Option<Quality>,
    /// The sampling rate in Hz; `None` for an imported tree, and before the first batch.
    pub frequency: Option<u32>,
    /// The sampled time in milliseconds.
    pub elapsed_ms: u64,
}

impl Default for Profile {
    fn default() -> Self {
        CallTree::with_process_roots().into()
    }
}

impl From<CallTree> for Profile {
    fn from(tree: CallTree) -> Self {
        Self {
            tree,
            quality: None,
            frequency: None,
            elapsed_ms: 0,
        }
    }
}

impl Profile {
    /// Returns a sentence for each reason to distrust the profile, other than lost samples. They may need escaping.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let share = |count| percent(count, self.tree.samples());
        let quality = self.quality.as_ref();
        let unresolved = Some(share(quality.map_or(0, |quality| quality.unresolved)));
        let unresolved = unresolved.filter(|share| *share >= HINT_PERCENT).map(|share| {
            format!("{share:.0}% of samples have no symbols: the process exited first, or is not readable")
        });
        let merged = Some(self.tree.merged_samples()).filter(|count| *count > 0);
        let merged = merged.map(|count| format!("the call tree is full: {count} samples end in [other]"));
        [quality.and_then(Quality::hint), unresolved, merged]
            .into_iter()
            .flatten()
            .collect()
    }

    /// Adds a batch's stacks and counts.
    pub fn add(&mut self, batch: &Batch) {
        for stack in &batch.stacks {
            self.tree.add(&stack.frames, stack.count);
        }
        self.frequency = Some(batch.frequency);
        let (sum, new) = (self.quality.get_or_insert_default(), &batch.quality);
        for (total, count) in [
            (&mut self.elapsed_ms, batch.interval_ms),
            (&mut sum.lost, new.lost),
            (&mut sum.checked, new.checked),
            (&mut sum.broken, new.broken),
            (&mut sum.unresolved, new.unresolved),
        ] {
            *total = total.saturating_add(count);
        }
        for (file, count) in &new.broken_in {
            sum.add_broken_in(file, *count);
        }
    }
}

/// Returns `part` as a percentage of `whole`, or 0 if that is 0.
#[must_use]
pub fn percent(part: u64, whole: u64) -> f64 {
    if whole == 0 {
        0.0
    } else {
        part as f64 * 100.0 / whole as f64
    }
}
