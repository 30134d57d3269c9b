//! The palette: the session's commands, the templates for new panes, and the focused pane's own actions.

use qd_mux::PaneId;
use qd_ui::{Multi, PickItem, Picker};

use crate::{messages::Level, overlays::Purpose, session::Session, slots::guarded};

/// Prefixes of the IDs that are not command names. A command name has no blank.
const TEMPLATE_PREFIX: &str = "template ";
const ACTION_PREFIX: &str = "action ";
const USE_SCORE: u32 = 10;

impl Session {
    pub(crate) fn open_palette(&mut self) {
        let context = self.context();
        let commands = qd_mux::registry().iter().filter(|command| command.name != "palette");
        let mut items = Vec::from_iter(commands.map(|command| PickItem {
            id: command.name.to_owned(),
            label: command.name.to_owned(),
            detail: command.doc.to_owned(),
            group: command.category.title().to_owned(),
            keys: self.keys_text(command.name),
            disabled: qd_mux::enabled(command.name, &context).err().map(str::to_owned),
            ..PickItem::default()
        }));
        items.extend(self.template_items().map(|item| PickItem {
            id: format!("{TEMPLATE_PREFIX}{}", item.id),
            group: "new pane".to_owned(),
            ..item
        }));
        items.extend(self.pane_action_items().unwrap_or_default());
        for item in &mut items {
            item.score = self.frecency.get(&item.id).copied().unwrap_or(0);
        }
        self.open_overlay(Box::new(Picker::new("commands", items, Multi::No)), Purpose::Palette);
    }

    /// Returns the focused pane's actions, unless it has crashed or shows a recorded screen.
    fn pane_action_items(&mut self) -> Option<Vec<PickItem>> {
        let id = self.model.focused().filter(|id| !self.is_rewound(*id))?;
        let slot = self.slots.get_mut(&id).filter(|slot| slot.crashed.is_none())?;
        let listed = guarded(slot, |pane| pane.actions())?
            .into_iter()
            .filter(|action| action.is_in_menu);
        let items = listed.map(|action| PickItem {
            id: format!("{ACTION_PREFIX}{id} {}", action.label),
            label: action.label.to_string(),
            group: "this pane".to_owned(),
            keys: action.first_binding().to_owned(),
            disabled: action.disabled,
            ..PickItem::default()
        });
        Some(items.collect())
    }

    pub(crate) fn run_palette_entry(&mut self, client: u32, id: &str) {
        let pane_action = id.strip_prefix(ACTION_PREFIX).and_then(|rest| {
            let (pane, label) = rest.split_once(' ')?;
            Some((PaneId(pane.parse().ok()?), label))
        });
        // These labels change with the selection, so their uses are not counted.
        if let Some((pane, label)) = pane_action {
            return match self.update_pane(pane, |pane| pane.run_action(label)) {
                Ok(true) => {}
                Ok(false) => self.toast(Level::Warn, &format!("`{label}` is no longer available")),
                Err(error) => self.toast(Level::Warn, &error),
            };
        }
        *self.frecency.entry(id.to_owned()).or_default() += USE_SCORE;
        match id.strip_prefix(TEMPLATE_PREFIX) {
            Some(template) => self.choose_template(client, template),
            None => self.run_named(client, id),
        }
    }
}
