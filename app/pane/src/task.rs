//! The entries that fronts add to the palette.

use std::collections::BTreeMap;

use crate::{choice::options, extension};

/// The effect of choosing a [`Task`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TaskEffect {
    /// Shows a pane of this kind with these options. The task is omitted if the build lacks the kind.
    View(&'static str, BTreeMap<String, String>),
    /// Opens the form of a kind's template. The task replaces the template's own entry.
    Form(&'static str, &'static str),
    /// Runs a program that changes the machine, after the user has confirmed its command line.
    Change(Vec<String>),
    /// Runs this subcommand of `qd manage` for a service, in a floating pane. The command asks before it changes anything.
    Manage(&'static str, String),
}

/// Something that a user may want to do, with the words that find it.
#[derive(Debug, Clone)]
pub struct Task {
    /// A few plain words, unique among the tasks.
    pub title: String,
    /// A short remark after the title, such as the next key to press.
    pub detail: String,
    /// Queries that should find it, separated by commas. Word order, plurals and filler words do not matter.
    pub phrases: String,
    /// The name of a service, port or file. The task is then listed only for a query that names it.
    pub subject: Option<String>,
    /// The effect of Enter.
    pub effect: TaskEffect,
}

impl Task {
    /// Creates a task that only its title finds.
    pub fn new(title: impl Into<String>, effect: TaskEffect) -> Self {
        Self {
            title: title.into(),
            detail: String::new(),
            phrases: String::new(),
            subject: None,
            effect,
        }
    }

    /// Creates a task with [`TaskEffect::View`].
    pub fn view(title: impl Into<String>, kind: &'static str, settings: &[(&str, &str)]) -> Self {
        Self::new(title, TaskEffect::View(kind, options(settings)))
    }

    /// Creates a task with [`TaskEffect::Form`].
    pub fn form(title: &str, kind: &'static str, template: &'static str) -> Self {
        Self::new(title, TaskEffect::Form(kind, template))
    }

    /// Sets the remark after the title.
    #[must_use]
    pub fn with_detail(mut self, detail: impl Into<String>) -> Self {
        self.detail = detail.into();
        self
    }

    /// Sets the queries that find it. If it has a subject, each is taken together with that.
    #[must_use]
    pub fn with_phrases(mut self, phrases: impl Into<String>) -> Self {
        self.phrases = phrases.into();
        self
    }

    /// Sets the name that a query must contain.
    #[must_use]
    pub fn with_subject(mut self, subject: impl Into<String>) -> Self {
        self.subject = Some(subject.into());
        self
    }
}

extension! {
    /// The tasks that a front offers on every machine.
    Tasks {
        /// Returns them, the most common first. It runs on the session's thread and must not block.
        list: fn() -> Vec<Task>,
    }
}

extension! {
    /// A scan of this machine for tasks, which runs on another thread whenever the palette opens.
    TaskFinder {
        /// Returns tasks with subjects. It may block, but contacts no service.
        find: fn() -> Vec<Task>,
    }
}
