//! The palette: the session's commands, the templates for new panes, and the focused pane's own actions.

use qd_mux::{Keymap, Model, PaneId};
use qd_ui::PickItem;

use super::{item, new_pane::template_items, picker};
use crate::{
    chrome::{Chrome, OpenOverlay, Purpose, keys_text},
    panes::Panes,
};

/// Prefixes of the IDs that are not command names. A command name has no blank.
const TEMPLATE_PREFIX: &str = "template ";
const ACTION_PREFIX: &str = "action ";

/// A row of the palette.
pub(crate) enum Entry<'a> {
    Command(&'a str),
    /// A row of [`template_items`].
    Template(&'a str),
    /// A pane's own action, by its label.
    PaneAction(PaneId, &'a str),
}

/// Returns the chosen row, and counts its use.
pub(crate) fn choose<'a>(id: &'a str, chrome: &mut Chrome) -> Entry<'a> {
    // These labels change with the selection, so their uses are not counted.
    if let Some((pane, label)) = id.strip_prefix(ACTION_PREFIX).and_then(|rest| rest.split_once(' '))
        && let Ok(pane) = pane.parse()
    {
        return Entry::PaneAction(PaneId(pane), label);
    }
    chrome.count_palette_use(id);
    id.strip_prefix(TEMPLATE_PREFIX)
        .map_or(Entry::Command(id), Entry::Template)
}

/// Returns the palette, with the actions of `pane` unless that has crashed.
pub(crate) fn open(
    pane: Option<PaneId>,
    model: &Model,
    panes: &mut Panes,
    keymap: &Keymap,
    chrome: &Chrome,
) -> OpenOverlay {
    let context = panes.context(model);
    let commands = qd_mux::registry().iter().filter(|command| command.name != "palette");
    let mut items = Vec::from_iter(commands.map(|command| PickItem {
        group: command.category.title().to_owned(),
        keys: keys_text(keymap, command.name),
        disabled: qd_mux::enabled(command.name, &context).err().map(str::to_owned),
        ..item(command.name, command.name, command.doc)
    }));
    items.extend(template_items(panes).map(|item| PickItem {
        id: format!("{TEMPLATE_PREFIX}{}", item.id),
        group: "new pane".to_owned(),
        ..item
    }));
    if let Some(id) = pane
        && let Some(slot) = panes.get_mut(id).filter(|slot| slot.crash().is_none())
    {
        let actions = slot.guarded(|pane| pane.actions()).into_iter().flatten();
        items.extend(actions.filter(|action| action.is_in_menu).map(|action| PickItem {
            id: format!("{ACTION_PREFIX}{id} {}", action.label),
            label: action.label.to_string(),
            group: "this pane".to_owned(),
            keys: action.first_binding().to_owned(),
            disabled: action.disabled,
            ..PickItem::default()
        }));
    }
    items
        .iter_mut()
        .for_each(|item| item.score = chrome.palette_score(&item.id));
    Purpose::Palette.with(picker("commands", items))
}
