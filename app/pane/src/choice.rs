//! The rows of the list that a pane with `choose #true` shows before it starts: the layout's own settings, what the
//! fronts find on this machine, and forms for anything else.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use qd_mux::PaneSpec;

pub use crate::chooser::{Chooser, cover};
use crate::{Fronts, extension};

/// The option of a pane that offers a choice when a user first shows it.
pub const CHOOSE: &str = "choose";
/// The option that labels a pane as a sample.
pub const SAMPLE: &str = "sample";
/// The location in the row of a pane that runs under its list.
pub const RUNNING: &str = "running";

/// The effect of choosing a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Launch {
    /// Starts the pane as the layout describes it.
    Configured,
    /// Starts it with these options instead.
    Options(BTreeMap<String, String>),
    /// Opens the form of the template with this name, with some fields filled in. If the pane's kind has no such
    /// template, the name is that of another kind and of its template.
    Form(&'static str, BTreeMap<String, String>),
    /// Opens a command, or a pane of another kind, in the pane's place.
    Pane(Box<PaneSpec>),
}

/// Something that a pane can be used on.
#[derive(Debug, Clone)]
pub struct Target {
    /// The program or the purpose.
    pub name: String,
    /// The address, image or directory.
    pub location: String,
    /// A description of `launch`.
    pub effect: &'static str,
    /// The effect of Enter.
    pub launch: Launch,
    /// Labelled values that tell it from others, such as its process.
    pub facts: Vec<(&'static str, String)>,
}

impl Target {
    /// Creates a row.
    pub fn new(name: &str, location: &str, effect: &'static str, launch: Launch) -> Self {
        Self {
            name: name.to_owned(),
            location: location.to_owned(),
            effect,
            launch,
            facts: Vec::new(),
        }
    }
}

/// The texts of one kind's choice.
#[derive(Debug, Clone, Copy)]
pub struct Choice {
    /// The kind of pane that replaces the plain list, if this build has it. It gets [`crate::OpenContext::chooser`].
    pub list: Option<&'static str>,
    /// The object of "choose" in the title.
    pub subject: &'static str,
    /// The status when a [`TargetFinder`] finds nothing.
    pub none_found: &'static str,
    /// Lines below the table, of at most 74 columns.
    pub notes: &'static [&'static str],
    /// The effect of the row of a pane with the option [`SAMPLE`].
    pub sample: &'static str,
    /// The name and template of each row that opens a form. See [`Launch::Form`].
    pub forms: &'static [(&'static str, &'static str)],
    /// Returns the row for the layout's own settings and working directory, if it says more than "as configured".
    pub configured: fn(&PaneSpec, &Path) -> Option<Target>,
    /// Returns the views and keys of the pane that a row opens, each with its use. A label has at most 12 columns.
    pub contents: fn(&Target) -> &'static [(&'static str, &'static str)],
}

impl Choice {
    pub(crate) const DEFAULT: Self = Self {
        list: None,
        subject: "its settings",
        none_found: "",
        notes: &[],
        sample: "start the sample",
        forms: &[],
        configured: |_, _| None,
        contents: |_| &[],
    };
}

extension! {
    /// A scan of this machine for the rows of a choice. It may block, but opens no connection.
    TargetFinder {
        /// The kind of pane, which may be another front's.
        kind: &'static str,
        /// Takes the working directory of the latest shell.
        find: fn(Option<PathBuf>) -> Vec<Target>,
    }
}

extension! {
    /// The check behind a tab with `detect #true`. It may block, but opens no connection.
    Detector {
        /// The kind of pane, which may be another front's.
        kind: &'static str,
        /// Returns the options that point the pane at what this machine has for it, or `None` if it has nothing.
        detect: fn() -> Option<Vec<(String, String)>>,
    }
}

/// Runs the [`Detector`] of a kind of pane, if it has one.
pub fn detect_options(fronts: Fronts, kind: &str) -> Option<Vec<(String, String)>> {
    let mut detectors = fronts.extensions::<Detector>();
    (detectors.find(|detector| detector.kind == kind)?.detect)()
}

/// Converts pairs of names and values to a pane's options.
pub fn options(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    let owned = pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()));
    owned.collect()
}

/// Returns the directory that stands for the machine in tests. Only files below it and processes that work in it count.
pub fn test_root() -> Option<PathBuf> {
    std::env::var_os("QD_TEST_MACHINE").map(PathBuf::from)
}

/// Returns the location of a system file, given without its leading slash.
pub fn system_path(path: &str) -> PathBuf {
    test_root().unwrap_or_else(|| "/".into()).join(path)
}
