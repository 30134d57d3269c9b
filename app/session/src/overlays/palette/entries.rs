//! Builds the palette's entries from actions, tasks, templates, tabs and the focused pane.

use std::path::Path;

use qd_kit::ActionSpec;
use qd_mux::{Action, Command, Context, Danger, Invocation, Keymap, Model, PaneId, PaneSpec};
use qd_os::text::escape_line;
use qd_pane::{
    Fronts,
    task::{Task, TaskEffect, Tasks},
};
use qd_ui::PickItem;

use super::{
    Choice,
    rank::{Strictness, Terms},
};
use crate::{
    chrome::{action_keys, tab_label},
    overlays::{item, new_pane::template_items},
    panes::Panes,
    temporary::PaletteEntry,
};

const TITLES: &str = include_str!("titles.txt");
/// The bonus of entries with a title and phrases of their own, over rare commands and the machine's programs.
const COMMON_BONUS: usize = 20;
/// Actions that need no confirmation, but must not run by accident.
const RISKY_ACTIONS: [&str; 7] = [
    "clear",
    "detach-other-clients",
    "end-root-view",
    "paste-buffer",
    "rerun-pane",
    "toggle-active-sync-tab",
    "toggle-recording",
];
/// The words that mark a pane's own action as destructive.
const DESTRUCTIVE_VERBS: &str = "abort apply clear compact cordon defragment delete destroy discard drain drop evict flush kill pause \
    power prune purge reboot remove replace reset restart restore roll rollback scale shut shutdown signal stop terminate undo";

pub(super) struct Entry {
    pub(super) item: PickItem,
    pub(super) terms: Terms,
    pub(super) choice: Choice,
}

impl Entry {
    fn new(item: PickItem, phrases: &str, subject: Option<&str>, strictness: Strictness, choice: Choice) -> Self {
        let terms = Terms::new(&item.label, phrases, &item.detail, subject, strictness);
        Self { item, terms, choice }
    }

    fn with_bonus(mut self, bonus: usize) -> Self {
        self.terms.bonus = bonus;
        self
    }
}

fn capitalized(text: &str) -> String {
    let mut chars = text.chars();
    chars
        .next()
        .into_iter()
        .flat_map(char::to_uppercase)
        .chain(chars)
        .collect()
}

/// Returns each command line of [`TITLES`] with its title and phrases.
fn titles() -> impl Iterator<Item = [&'static str; 3]> {
    TITLES.lines().filter(|line| !line.starts_with('#')).map(|line| {
        let mut fields = line.split('|').map(str::trim);
        std::array::from_fn(|_| fields.next().unwrap_or_default())
    })
}

fn parse(line: &str) -> Option<Action> {
    Some(Invocation::parse(&qd_mux::split_words(line).ok()?).ok()?.action)
}

/// Returns the session's actions, those with a title first.
pub(super) fn actions(keymap: &Keymap, context: &Context) -> Vec<Entry> {
    let entry = |command: &'static Command, [line, title, phrases]: [&str; 3], strictness| {
        let action = parse(line);
        let row = PickItem {
            keys: action
                .as_ref()
                .map(|action| action_keys(keymap, action))
                .unwrap_or_default(),
            disabled: qd_mux::enabled(command.name, context).err().map(str::to_owned),
            ..item(line, title, "")
        };
        let is_risky = command.danger != Danger::None || RISKY_ACTIONS.contains(&command.name);
        let strictness = if is_risky { Strictness::WholePhrase } else { strictness };
        let name = if line == command.name { line } else { "" };
        let choice = action.map_or(Choice::Prompt(command.name), Choice::Action);
        Entry::new(row, &format!("{phrases},{name}"), None, strictness, choice)
    };
    let mut entries = Vec::from_iter(titles().filter_map(|fields| {
        let command = qd_mux::command(fields[0].split(' ').next()?)?;
        Some(entry(command, fields, Strictness::AnyWord).with_bonus(COMMON_BONUS))
    }));
    for command in qd_mux::registry().iter().filter(|command| command.name != "palette") {
        if entries.iter().all(|known| known.item.id != command.name) {
            let title = command.doc.trim_end_matches('.');
            entries.push(entry(command, [command.name, title, ""], Strictness::AllWords));
        }
    }
    entries
}

/// Converts an entry of a temporary console, unless its action is invalid.
pub(super) fn added(entry: &PaletteEntry) -> Option<Entry> {
    let choice = Choice::Action(Invocation::parse(&entry.action).ok()?.action);
    let row = item(format!("added {}", entry.title), entry.title.clone(), "");
    Some(Entry::new(row, "", None, Strictness::AllWords, choice).with_bonus(COMMON_BONUS))
}

pub(super) fn settings() -> Entry {
    let row = item("settings", "Edit the settings", "config.kdl");
    let phrases = "open settings, config file, edit config, change settings, customize, edit keybindings, mouse";
    Entry::new(row, phrases, None, Strictness::AnyWord, Choice::EditConfig).with_bonus(COMMON_BONUS)
}

pub(super) fn tabs(model: &Model, keymap: &Keymap) -> impl Iterator<Item = Entry> {
    (1..).zip(model.tabs()).map(|(number, tab)| {
        let label = tab_label(tab, model);
        let row = PickItem {
            keys: action_keys(keymap, &Action::GoToTab(number)),
            ..item(format!("tab {}", tab.id), format!("Go to tab {number}: {label}"), "")
        };
        let subject = format!("{number} {}", label.trim_start_matches("Tab #"));
        let choice = Choice::Action(Action::FocusPane(tab.focused));
        Entry::new(row, "switch tab", Some(&subject), Strictness::AllWords, choice)
    })
}

/// Converts a task, unless the build lacks its kind of pane.
pub(super) fn task(task: Task, fronts: Fronts) -> Option<Entry> {
    let (title, mut phrases) = (escape_line(&task.title), task.phrases);
    let (choice, strictness) = match task.effect {
        TaskEffect::View(kind, args) => {
            let kind = fronts.kind(kind)?.name.to_owned();
            (
                Choice::View(PaneSpec {
                    kind,
                    args,
                    ..PaneSpec::default()
                }),
                Strictness::AnyWord,
            )
        }
        TaskEffect::Form(kind, template) => {
            phrases.extend([",", template]);
            (
                Choice::Template(format!("{} {template}", fronts.kind(kind)?.name)),
                Strictness::AnyWord,
            )
        }
        TaskEffect::Change(argv) => (
            Choice::Change {
                title: title.clone(),
                argv,
            },
            Strictness::WholePhrase,
        ),
        TaskEffect::Manage(subcommand, name) => {
            let service = qd_kit::service::ServiceRef::Local(name.clone());
            let (program, name) = (qd_pane::executable(), escape_line(&name));
            let action = qd_kit::verbs::manage_action(program, subcommand, &name, Some(&service), &[]);
            let strictness = if matches!(subcommand, "edit" | "test") {
                Strictness::AllWords
            } else {
                Strictness::WholePhrase
            };
            (Choice::Action(action), strictness)
        }
    };
    let row = item(format!("task {title}"), title, escape_line(&task.detail));
    let bonus = if task.subject.is_none() {
        COMMON_BONUS
    } else {
        COMMON_BONUS / 4
    };
    Some(Entry::new(row, &phrases, task.subject.as_deref(), strictness, choice).with_bonus(bonus))
}

/// Returns the tasks of the fronts, and the templates that no task opens.
pub(super) fn tasks(panes: &Panes, fronts: Fronts) -> Vec<Entry> {
    let listed = fronts.extensions::<Tasks>().flat_map(|tasks| (tasks.list)());
    let mut entries = Vec::from_iter(listed.filter_map(|listed| task(listed, fronts)));
    for template in template_items(panes) {
        if !entries
            .iter()
            .any(|entry| matches!(&entry.choice, Choice::Template(id) if *id == template.id))
        {
            let row = item(
                format!("template {}", template.id),
                format!("New pane: {}", template.label),
                template.detail,
            );
            let phrases = format!("{0}, new {0}, start {0}", template.label);
            let entry = Entry::new(row, &phrases, None, Strictness::AnyWord, Choice::Template(template.id));
            entries.push(entry.with_bonus(COMMON_BONUS / 2));
        }
    }
    entries
}

/// Returns the word of a query that looks like the path of a log.
pub(super) fn path_in(query: &str) -> Option<&str> {
    let is_path = |word: &&str| {
        word.len() > 2
            && (["/", "~/", "./", "../"].iter().any(|start| word.starts_with(start))
                || [".log", ".jsonl", ".out", ".gz"].iter().any(|end| word.ends_with(end)))
    };
    query.split_whitespace().find(is_path)
}

/// Returns the entry that follows a typed path, which is relative to `dir`.
pub(super) fn typed_log(path: &str, dir: &Path, fronts: Fronts) -> Option<Entry> {
    let whole = if path.starts_with("~/") {
        qd_os::path::expand(path)
    } else {
        dir.join(path)
    };
    let whole = whole.to_str()?;
    task(
        Task::view(format!("Follow {path}"), "logs", &[("path", whole)]).with_detail(whole),
        fronts,
    )
}

pub(super) fn pane_action(pane: PaneId, action: ActionSpec<()>) -> Entry {
    let label = action.label.to_string();
    let is_destructive = action.first_binding() == "D"
        || label
            .split(|c: char| !c.is_alphabetic())
            .any(|word| DESTRUCTIVE_VERBS.split(' ').any(|verb| verb.eq_ignore_ascii_case(word)));
    let strictness = if is_destructive {
        Strictness::WholePhrase
    } else {
        Strictness::AllWords
    };
    let bonus = if action.disabled.is_some() { 0 } else { COMMON_BONUS - 1 };
    let row = PickItem {
        keys: action.first_binding().to_owned(),
        disabled: action.disabled,
        ..item(format!("action {label}"), capitalized(&label), "in this pane")
    };
    Entry {
        terms: Terms::new(&label, "", "", None, strictness),
        item: row,
        choice: Choice::PaneAction(pane, label),
    }
    .with_bonus(bonus)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_title_belongs_to_an_action() {
        for [line, title, _] in titles() {
            assert!(parse(line).is_some() || qd_mux::command(line).is_some(), "{line}");
            assert!((1..=36).contains(&title.len()), "{line}");
        }
    }
}
