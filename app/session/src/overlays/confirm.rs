//! Confirmations before an action or a paste that could lose something.

use qd_kit::format::plural;
use qd_mux::{Action, Arrange, Effect, Invocation, Model, PaneId, PanePosition, PaneSpec, Target};
use qd_os::text::escape_line;
use qd_ui::{Confirm, ConfirmKind};

use crate::{
    chrome::{OpenOverlay, Purpose, tab_label},
    error::Result,
    invocation::pane_of,
    panes::{Panes, Slot, runs_program, take_detected_tabs},
    process::job,
    settings::Settings,
};

const MAX_PREVIEW_CHARS: usize = 60;

/// Returns the question before several lines go to a program that would run them.
pub(crate) fn paste(id: PaneId, data: Vec<u8>) -> OpenOverlay {
    // Terminals send each line end as a carriage return.
    let text = String::from_utf8_lossy(&data).replace("\r\n", "\n").replace('\r', "\n");
    let mut line = text
        .lines()
        .find(|line| !line.trim().is_empty())
        .unwrap_or_default()
        .chars();
    let mut first = escape_line(&String::from_iter(line.by_ref().take(MAX_PREVIEW_CHARS)));
    first.extend(line.next().map(|_| '\u{2026}'));
    let question = match text.lines().count() {
        1 => "Paste 1 line? The program did not ask for bracketed paste and may run it.".to_owned(),
        count => format!("Paste {count} lines? The program did not ask for bracketed paste and may run them."),
    };
    let c = Confirm::new(question, format!("First line: {first}"), ConfirmKind::YesNo);
    Purpose::Paste(id, data).with(c)
}

/// Returns the name of a terminal's command, or of its shell's job.
fn running_program(slot: &Slot, settings: &Settings) -> Option<String> {
    let pid = slot.pane().process().pid().filter(|_| !slot.pane().is_dead())?;
    if runs_program(slot.spec()) {
        job::name(pid)
    } else {
        job::running_in_shell(pid, &settings.shell())
    }
}

/// Returns what closing a pane would end: an engine's work, or a program.
fn running_in(slot: &Slot, settings: &Settings) -> Option<String> {
    let work = slot.crash().is_none().then(|| slot.pane().lifecycle().running_work());
    work.flatten().or_else(|| running_program(slot, settings))
}

/// Returns what a script's `override-layout` would end, unless it has `--yes`. Other actions name what they close.
/// The process `caller` sent the request, and does not count.
pub(crate) fn unconfirmed_loss(
    invocation: &Invocation,
    caller: Option<u32>,
    settings: &Settings,
    model: &Model,
    panes: &Panes,
) -> Option<String> {
    let Action::Arrange(Arrange::OverrideLayout {
        is_confirmed: false, ..
    }) = invocation.action
    else {
        return None;
    };
    let describe = |id: PaneId| {
        let slot = panes.get(id)?;
        let shell = slot.pane().process().pid().filter(|_| !runs_program(slot.spec()));
        if shell
            .zip(caller)
            .is_some_and(|(shell, caller)| job::children(shell) == [caller])
        {
            return None;
        }
        Some(format!("{} in pane {id}", running_in(slot, settings)?))
    };
    let busy = Vec::from_iter(
        ended_panes(invocation, settings, model)
            .into_iter()
            .filter_map(describe),
    );
    (!busy.is_empty()).then(|| format!("override-layout would end {}", busy.join(", ")))
}

/// Returns the question to ask first, if an action would lose something.
pub(crate) fn danger(
    invocation: &Invocation,
    settings: &Settings,
    model: &Model,
    panes: &mut Panes,
) -> Option<OpenOverlay> {
    if let Action::Arrange(Arrange::OverrideLayout { is_confirmed: true, .. }) = invocation.action {
        return None;
    }
    let (ended, mut detail) = (
        ended_panes(invocation, settings, model),
        qd_mux::command(invocation.action.name())?.doc,
    );
    let is_rerun = invocation.action == Action::RerunPane;
    let question = if invocation.action == Action::Quit {
        format!(
            "End the session {} with {}?",
            settings.name(),
            plural(panes.count(model) as u64, "pane")
        )
    } else if is_rerun && let Some(lost) = panes.lost_variables(*ended.first()?) {
        detail = "It was started with its caller's variables, which are not saved.";
        format!("Run the command without {}?", escape_line(&lost))
    } else {
        // Rerunning a crashed terminal only draws it again, and an engine keeps its work.
        let running = |id: &PaneId| match panes.get(*id)? {
            slot if !is_rerun => running_in(slot, settings),
            slot if slot.crash().is_none() => running_program(slot, settings),
            _ => None,
        };
        let busy = Vec::from_iter(ended.iter().filter_map(running));
        (!busy.is_empty()).then(|| format!("Still running: {}. End it?", busy.join(", ")))?
    };
    let purpose = Purpose::EndPanes(Box::new(bind(invocation.clone(), model)), ended);
    Some(purpose.with(Confirm::new(question, detail, ConfirmKind::YesNo)))
}

/// Returns a question that names what a destructive entry of the palette applies to, even if nothing runs there.
pub(crate) fn palette_action(action: &Action, settings: &Settings, model: &Model) -> Option<OpenOverlay> {
    let (tab, pane) = (model.active_tab()?, model.pane(model.focused()?)?.label());
    let invocation = bind(action.clone().into(), model);
    let question = match action {
        Action::ClosePane if invocation.target.pane.is_none() => "Close the marked panes?".to_owned(),
        Action::ClosePane => format!("Close the pane {pane}?"),
        Action::CloseTab => format!("Close the tab {}?", tab_label(tab, model)),
        Action::ClearScrollback => format!("Clear the pane {pane}?"),
        _ => return None,
    };
    let (ended, detail) = (
        ended_panes(&invocation, settings, model),
        qd_mux::command(action.name())?.doc,
    );
    Some(Purpose::EndPanes(Box::new(invocation), ended).with(Confirm::new(question, detail, ConfirmKind::YesNo)))
}

/// Returns the question before a task's program runs in a new tab.
pub(crate) fn change(title: &str, argv: Vec<String>) -> OpenOverlay {
    let detail = format!("This runs: {}", escape_line(&qd_mux::join_words(&argv)));
    let run = Action::NewTab {
        name: None,
        cwd: Some("/".to_owned()),
        spec: Some(PaneSpec::command(argv)),
    };
    Purpose::Confirm(vec![run.into()]).with(Confirm::new(format!("{title}?"), detail, ConfirmKind::YesNo))
}

/// Names the focused pane or tab as the target, since the focus can move while a question is open.
pub(crate) fn bind(mut invocation: Invocation, model: &Model) -> Invocation {
    let is_marked = model.focused().is_some_and(|pane| model.group().contains(&pane));
    match invocation.action {
        _ if invocation.target != Target::default() => {}
        // Only an action without a target applies to the marked panes.
        Action::ClosePane if is_marked => {}
        Action::Quit => {}
        Action::CloseTab => invocation.target.tab = model.active_tab().map(|tab| tab.id),
        _ => invocation.target.pane = model.focused(),
    }
    invocation
}

/// Returns the panes whose programs an action would end, including covered and hidden ones.
pub(crate) fn ended_panes(invocation: &Invocation, settings: &Settings, model: &Model) -> Vec<PaneId> {
    let effects = match &invocation.action {
        Action::RerunPane => return Vec::from_iter(pane_of(invocation.target, model)),
        Action::Arrange(Arrange::OverrideLayout {
            from, surplus, scope, ..
        }) => settings.layout(from).ok().map(|found| {
            let mut layout = found.layout;
            take_detected_tabs(&mut layout);
            model.clone().override_layout(&layout, *surplus, *scope)
        }),
        Action::ClosePane | Action::CloseTab => model.clone().apply(invocation).ok(),
        Action::Arrange(Arrange::Open(request) | Arrange::Edit(request))
            if matches!(request.spot, PanePosition::InPlace { close_replaced: true }) =>
        {
            model.clone().apply(invocation).ok()
        }
        _ => None,
    };
    let closed = |effect| match effect {
        Effect::Close { pane } => Some(pane),
        _ => None,
    };
    effects.into_iter().flatten().filter_map(closed).collect()
}

/// Fails if a confirmed action would now end a pane that its question did not cover.
pub(crate) fn check_ends_only(
    invocation: &Invocation,
    shown: &[PaneId],
    settings: &Settings,
    model: &Model,
) -> Result<()> {
    let ended = ended_panes(invocation, settings, model);
    if ended.iter().all(|pane| shown.contains(pane)) {
        return Ok(());
    }
    Err("cancelled: the panes changed while the question was open".into())
}
