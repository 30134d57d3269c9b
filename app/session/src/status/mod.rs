//! Describes the session to commands: its entry in `qd ls`, and its panes, tabs, clients and commands as columns or JSON.

mod pages;

use qd_kit::text_table::format_list;
use qd_mux::{Action, Format, Model};
use qd_proto::SessionInfo;
use serde_json::{Value, json};

use crate::{
    clients::{Client, Clients},
    error::{Error, Result},
    panes::Panes,
    settings::Settings,
};
pub(crate) use pages::page;

/// Returns the entry for `qd ls`.
pub(crate) fn info(model: &Model, panes: &Panes, clients: &Clients, settings: &Settings) -> SessionInfo {
    let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
    SessionInfo {
        name: settings.name().to_owned(),
        pid: std::process::id(),
        created: settings.created().as_secs(),
        clients: count(clients.attached_count()),
        tabs: count(model.tabs().len()),
        panes: count(panes.count(model)),
        build: env!("CARGO_PKG_VERSION").to_owned(),
    }
}

pub(crate) fn list_panes(format: Format, model: &mut Model, panes: &Panes, clients: &Clients) -> String {
    let (mut rows, mut position) = (Vec::new(), 0);
    let (size, active) = (model.size(), model.active_tab().map(|tab| tab.id));
    clients.for_each_tab(model, |model, tab| {
        position += 1;
        // By ID: a zoomed pane keeps its place in the list.
        let mut placements = model.placements_of(tab);
        placements.sort_by_key(|p| p.pane);
        let Some(tab) = model.tab(tab) else { return };
        for p in placements {
            // Covered panes follow the pane that covers them.
            for pane in std::iter::successors(Some(p.pane), |pane| model.pane(*pane)?.covers) {
                let (Some(info), Some(slot)) = (model.pane(pane), panes.get(pane)) else {
                    continue;
                };
                let (waits, store) = (pane != p.pane, slot.pane().lifecycle().store_address());
                let mut row = json!({
                    "id": pane.0, "tab_id": tab.id.0, "tab_position": position, "tab_name": tab.name,
                    "kind": info.spec.kind, "title": info.label(),
                    "focused": p.focused && active == Some(tab.id) && !waits,
                    "pid": slot.pane().process().pid(), "exited": slot.pane().is_dead(), "crashed": slot.crash(),
                    "x": p.inner.x, "y": p.inner.y, "columns": p.inner.w, "rows": p.inner.h,
                    "floating": p.floating, "pinned": tab.is_pinned(p.pane), "folded": p.folded, "waiting": waits,
                    "lazy": slot.is_lazy(), "marked": model.group().contains(&pane),
                    "attached_to": panes.attached_to(pane),
                    "store_address": store.clone().and_then(Result::ok), "store_error": store.and_then(Result::err),
                    "command": info.spec.command, "cwd": panes.cwd(pane),
                });
                // A new column would shift those of the wide table.
                if format == Format::Json {
                    row["socket_name"] = json!(panes.kind(pane).and_then(|kind| (kind.socket_name)(slot.spec())));
                    row["sample"] = json!(qd_pane::option(slot.spec(), qd_pane::choice::SAMPLE) == Some("true"));
                    let mut attach_options = panes.kind(pane).into_iter().flat_map(|kind| kind.attach_options);
                    row["attach_option"] = json!(attach_options.find(|name| slot.spec().args.contains_key(**name)));
                }
                rows.push(row);
            }
        }
    });
    let _ = model.resize(size);
    format_list(&Action::ListPanes(format), &rows)
}

fn tab_rows(model: &Model) -> Vec<Value> {
    let active = model.active_tab().map(|t| t.id);
    let row = |(position, t): (usize, &qd_mux::Tab)| {
        json!({
            "id": t.id.0, "position": position, "name": t.name, "active": active == Some(t.id),
            "panes": t.panes().len(), "fullscreen": t.fullscreen, "floating_panes": t.floating(),
            "floating_panes_visible": t.shows_floating(), "synced": t.synced, "layout": t.arrangement(),
        })
    };
    (1..).zip(model.tabs()).map(row).collect()
}

pub(crate) fn list_tabs(format: Format, model: &Model) -> String {
    format_list(&Action::ListTabs(format), &tab_rows(model))
}

pub(crate) fn current_tab(format: Format, model: &Model) -> Result<String> {
    let row = tab_rows(model).swap_remove(model.active_index().ok_or(Error::NoTab)?);
    Ok(match format {
        Format::Json => format!("{row}\n"),
        Format::Text | Format::Wide => {
            let name = row["name"].as_str().unwrap_or_default();
            format!("{name}\nid: {}\nposition: {}\n", row["id"], row["position"])
        }
    })
}

pub(crate) fn list_clients(format: Format, model: &Model, clients: &Clients) -> String {
    let attached = clients.ids(Client::is_attached);
    let rows = attached.into_iter().map(|id| clients.describe(id, model));
    format_list(&Action::ListClients(format), &Vec::from_iter(rows))
}

pub(crate) fn list_commands(f: Format) -> String {
    let rows: Vec<_> = qd_mux::registry()
        .iter()
        .map(|c| json!({ "name": c.name, "category": c.category.title(), "usage": c.usage(), "doc": c.doc }))
        .collect();
    format_list(&Action::ListCommands(f), &rows)
}
