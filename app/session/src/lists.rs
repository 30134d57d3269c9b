//! Lists panes, tabs, clients and commands, as columns or JSON.

use qd_kit::text_table::format_list;
use qd_mux::{Action, Format};
use serde_json::json;

use crate::session::Session;

impl Session {
    pub(crate) fn list_panes(&self, f: Format) -> String {
        let mut rows = Vec::new();
        // Each tab has its own size.
        let mut sized = self.model.clone();
        for (i, tab) in self.model.tabs().iter().enumerate() {
            if let Some(size) = self.tab_sizes.get(&tab.id) {
                let _ = sized.resize(*size);
            }
            let active = self.model.active_tab().map(|t| t.id) == Some(tab.id);
            // By id: a zoomed pane keeps its place in the list.
            let mut placements = sized.placements_of(tab.id);
            placements.sort_by_key(|p| p.pane);
            // Covered panes follow the pane that covers them.
            let model = &self.model;
            let piles = placements.into_iter().flat_map(|p| {
                let under = std::iter::successors(Some(p.pane), move |p| model.pane(*p)?.covers);
                under.map(move |pane| (pane, p))
            });
            for (pane, p) in piles {
                let (Some(info), Some(s)) = (self.model.pane(pane), self.slots.get(&pane)) else {
                    continue;
                };
                let waits = pane != p.pane;
                rows.push(json!({
                    "id": pane.0, "tab_id": tab.id.0, "tab_position": i + 1, "tab_name": tab.name,
                    "kind": info.spec.kind, "title": info.label(), "focused": p.focused && active && !waits,
                    "pid": s.pane.pid(), "exited": s.pane.is_dead(), "crashed": s.crashed,
                    "x": p.inner.x, "y": p.inner.y, "columns": p.inner.w, "rows": p.inner.h,
                    "floating": p.floating, "pinned": tab.is_pinned(p.pane), "folded": p.folded, "waiting": waits,
                    "lazy": s.is_lazy(),
                    "marked": self.model.group().contains(&pane),
                    "attached_to": self.attached_store(&s.spec),
                    "store_address": s.pane.store_address().and_then(Result::ok),
                    "store_error": s.pane.store_address().and_then(Result::err),
                    "command": info.spec.command, "cwd": s.pane.pid().and_then(qd_pane::process_cwd),
                }));
            }
        }
        format_list(&Action::ListPanes(f), &rows)
    }

    pub(crate) fn tab_rows(&self) -> Vec<serde_json::Value> {
        let active = self.model.active_tab().map(|t| t.id);
        self.model
            .tabs()
            .iter()
            .enumerate()
            .map(|(i, t)| {
                json!({
                    "id": t.id.0, "position": i + 1, "name": t.name, "active": active == Some(t.id),
                    "panes": t.panes().len(), "fullscreen": t.fullscreen, "floating_panes": t.floating(),
                    "floating_panes_visible": t.shows_floating(), "synced": t.synced, "layout": t.arrangement(),
                })
            })
            .collect()
    }

    pub(crate) fn list_tabs(&self, f: Format) -> String {
        format_list(&Action::ListTabs(f), &self.tab_rows())
    }

    pub(crate) fn list_clients(&self, f: Format) -> String {
        let rows: Vec<_> = self
            .clients
            .values()
            .filter(|c| c.is_attached())
            .map(|c| self.client_json(c.id))
            .collect();
        format_list(&Action::ListClients(f), &rows)
    }

    pub(crate) fn client_json(&self, id: u32) -> serde_json::Value {
        let Some(c) = self.clients.get(&id) else {
            return json!({ "id": id });
        };
        let (tab, pane) = self.focus_of(c);
        json!({
            "id": c.id, "pid": c.pid, "tty": c.tty, "columns": c.size.cols, "rows": c.size.rows,
            "read_only": !c.is_interactive(), "direct": c.is_direct(), "direct_input": c.loan.is_some(),
            "tab_id": tab.map(|t| t.0), "pane_id": pane.map(|p| p.0),
        })
    }
}

pub(crate) fn list_commands(f: Format) -> String {
    let rows: Vec<_> = qd_mux::registry()
        .iter()
        .map(|c| json!({ "name": c.name, "category": c.category.title(), "usage": c.usage(), "doc": c.doc }))
        .collect();
    format_list(&Action::ListCommands(f), &rows)
}
