//! Applies the executor's events to a snapshot, and passes them on with output as whole lines of plain text.

use std::{collections::HashMap, sync::Arc, time::Instant};

use parking_lot::Mutex;
use qd_build_graph::{ActionState, Command, Event, Graph, Observer, Operation, PlanError, ProcessControl};
use qd_redact::{
    MARKER, Redactor,
    escapes::{Class, Scanner},
};

use crate::{BuildSnapshot, Phase, Task};

/// The size of all logs together, which the tasks share equally within the bounds below.
const LOG_CAPACITY: usize = 256 << 20;
const MIN_LOG_SIZE: usize = 16 << 10;
const MAX_LOG_SIZE: usize = 1 << 20;
/// Output without a newline becomes a line at this length.
const MAX_LINE_SIZE: usize = 64 << 10;
const MAX_WARNINGS: usize = 20;

/// A step of a build.
#[derive(Clone, Copy)]
pub enum Update<'a> {
    /// The build files were read, with this result.
    Planned(Result<&'a Graph, &'a PlanError>),
    /// A task started, or was found in a cache.
    Started(&'a Task),
    /// A task printed these lines.
    Output(&'a Task, &'a str),
    /// A task reached its final state.
    Finished(&'a Task),
    /// A problem that does not fail the build occurred.
    Warning(&'a str),
    /// Another part of the snapshot changed.
    Changed,
}

/// The receiver of a build's steps. Several threads call it at once, and wait for it.
pub type Listener = Box<dyn Fn(Update<'_>) + Send + Sync>;

#[derive(Default)]
struct State {
    snapshot: BuildSnapshot,
    /// The index and the incomplete last line of each task.
    entries: HashMap<String, (usize, Vec<u8>)>,
}

pub(crate) struct Tracker {
    state: Mutex<State>,
    /// The values to redact besides recognizable secrets. With `None`, nothing is redacted.
    pub(crate) secrets: Mutex<Option<Arc<[String]>>>,
    pub(crate) listener: Listener,
    pub(crate) control: ProcessControl,
}

/// Removes escape sequences and the text that a carriage return overwrites, and ends each line with a newline.
fn plain_lines(bytes: &[u8]) -> String {
    let mut plain = Vec::with_capacity(bytes.len() + 1);
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        let (last, mut scanner) = (
            line.trim_ascii_end().rsplit(|byte| *byte == b'\r').next(),
            Scanner::default(),
        );
        plain.extend(
            last.into_iter()
                .flatten()
                .filter(|byte| scanner.step(**byte) == Class::Text),
        );
        plain.push(b'\n');
    }
    String::from_utf8_lossy(&plain).into_owned()
}

impl Tracker {
    pub(crate) fn new(listener: Listener) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::default(),
            secrets: Mutex::default(),
            listener,
            control: ProcessControl::default(),
        })
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&BuildSnapshot) -> T) -> T {
        read(&self.state.lock().snapshot)
    }

    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut BuildSnapshot) -> T) -> T {
        let result = change(&mut self.state.lock().snapshot);
        (self.listener)(Update::Changed);
        result
    }

    pub(crate) fn redact(&self, text: String) -> String {
        let Some(secrets) = self.secrets.lock().clone() else {
            return text;
        };
        let text = secrets.iter().fold(text, |text, secret| text.replace(secret, MARKER));
        Redactor::configured().text(&text).into_owned()
    }

    pub(crate) fn warn(&self, message: String) {
        let message = self.redact(message);
        let is_new = self.change(|BuildSnapshot { warnings, .. }| {
            let is_new = !warnings.contains(&message);
            match warnings.len() {
                ..MAX_WARNINGS if is_new => warnings.push(message.clone()),
                MAX_WARNINGS if is_new => warnings.push("further warnings are not listed".to_owned()),
                _ => {}
            }
            is_new
        });
        if is_new {
            (self.listener)(Update::Warning(&message));
        }
    }

    /// Lists the actions of `graph`. Those outside `selected`, and running persistent ones, keep their results and logs.
    pub(crate) fn start(&self, graph: &Graph, selected: &Graph) {
        let mut state = self.state.lock();
        let (mut tasks, mut entries) = (Vec::new(), HashMap::new());
        for (index, action) in graph.actions().iter().enumerate() {
            let is_selected = selected.index(&action.id).is_some();
            let previous = state.entries.remove(&action.id).and_then(|(index, partial)| {
                let task = state.snapshot.tasks.get(index)?;
                (!is_selected || task.result.state == ActionState::Running).then(|| (Task::clone(task), partial))
            });
            let (mut task, partial) = previous.unwrap_or_default();
            let shown = &mut task.action;
            (shown.id, shown.location) = (action.id.clone(), action.location.clone());
            (shown.dependencies, shown.log_mode) = (action.dependencies.clone(), action.log_mode);
            shown.is_persistent = action.is_persistent;
            shown.operation = match &action.operation {
                Operation::Run(command) => {
                    let mut public = Command::default();
                    (public.arguments, public.directory) = (command.arguments.clone(), command.directory.clone());
                    public.input = command.input;
                    Operation::Run(public)
                }
                other => other.clone(),
            };
            (task.result.id, task.is_selected) = (action.id.clone(), is_selected);
            entries.insert(action.id.clone(), (index, partial));
            tasks.push(Arc::new(task));
        }
        (state.snapshot.tasks, state.snapshot.phase, state.entries) = (tasks, Phase::Running, entries);
        drop(state);
        (self.listener)(Update::Planned(Ok(graph)));
    }

    pub(crate) fn task(&self, id: &str) -> Option<Arc<Task>> {
        let state = self.state.lock();
        state.snapshot.tasks.get(state.entries.get(id)?.0).cloned()
    }

    fn change_task(&self, id: &str, change: &dyn Fn(&mut Task, usize)) -> Option<Arc<Task>> {
        let State { snapshot, entries } = &mut *self.state.lock();
        let capacity = (LOG_CAPACITY / snapshot.tasks.len().max(1)).clamp(MIN_LOG_SIZE, MAX_LOG_SIZE);
        let task = snapshot.tasks.get_mut(entries.get(id)?.0)?;
        change(Arc::make_mut(task), capacity);
        Some(Arc::clone(task))
    }

    /// Adds output to a task's log. Without any, it completes the last line.
    fn write(&self, id: &str, bytes: Option<&[u8]>) -> Option<()> {
        let complete = {
            let mut state = self.state.lock();
            let (_, partial) = state.entries.get_mut(id)?;
            partial.extend_from_slice(bytes.unwrap_or_default());
            let end = partial.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
            let is_cut = bytes.is_none() || partial.len() - end > MAX_LINE_SIZE;
            let rest = partial.split_off(if is_cut { partial.len() } else { end });
            Some(std::mem::replace(partial, rest)).filter(|complete| !complete.is_empty())?
        };
        let lines = self.redact(plain_lines(&complete));
        let task = self.change_task(id, &|task, capacity| task.append(&lines, capacity))?;
        (self.listener)(Update::Output(&task, &lines));
        Some(())
    }
}

impl Observer for Tracker {
    fn on_event(&self, event: Event<'_>) {
        let task = match event {
            Event::Started { id, key, reasons } => self.change_task(id, &|task, _| {
                task.started = task.started.filter(|_| task.result.state == ActionState::Running);
                task.started.get_or_insert_with(Instant::now);
                (task.result.state, task.result.key) = (ActionState::Running, Some(key));
                (task.result.reasons, task.result.error) = (reasons.to_vec(), None);
            }),
            Event::Restored { id, key, source } => self.change_task(id, &|Task { result, .. }, _| {
                (result.state, result.key, result.source) = (ActionState::Cached, Some(key), Some(source));
            }),
            Event::Log { id, bytes } => self.write(id, Some(bytes)).and(None),
            Event::Finished(result) => {
                self.write(&result.id, None);
                self.change_task(&result.id, &|task, _| task.result.clone_from(result))
            }
            Event::Warning { id, message } => {
                return self.warn(id.map_or_else(|| message.to_owned(), |id| format!("{id}: {message}")));
            }
        };
        match (task, event) {
            (Some(task), Event::Finished(_)) => (self.listener)(Update::Finished(&task)),
            (Some(task), _) => (self.listener)(Update::Started(&task)),
            (None, _) => {}
        }
    }
}
