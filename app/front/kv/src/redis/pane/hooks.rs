//! The pane's links to the session: the recording and the root view.

use qd_kit::{Context, ResourcePane, indent};
use qd_kv_external::redis::{Content, Error, Report};
use qd_pane::{RecordingHooks, Refused, RootViewHooks, SessionHooks, SessionLinks, view::refused};
use qd_tty::Rect;
use qd_ui::Role;

use super::{KEYS, LARGEST, RedisView, report_of};
use crate::secrets::is_secret;
use crate::{
    recording::{near_selection, session_ids},
    redis::tables,
};

impl RedisView {
    /// Returns the drawn parts of a value whose key, or any of whose fields, is named like a secret.
    fn secret_value_parts(&self, cx: &Context<Self>) -> Vec<String> {
        let Some(Ok(Some(entry))) = self.selected_value(cx) else {
            return Vec::new();
        };
        let has_secret_field = |words: &Vec<Vec<u8>>| words.iter().rev().skip(1).step_by(2).any(|name| is_secret(name));
        if !is_secret(&entry.info.key)
            && !matches!(&entry.content, Content::Items(items) if items.iter().any(has_secret_field))
        {
            return Vec::new();
        }
        let spans = cx
            .detail
            .rows()
            .iter()
            .flatten()
            .filter(|(_, role)| matches!(role, Role::Text | Role::TextInfo));
        spans.map(|(text, _)| text.trim().to_owned()).collect()
    }
}

/// Returns where the slow log shows the arguments of its commands.
fn argument_areas(pane: &ResourcePane<RedisView>) -> Vec<Rect> {
    let cells = pane.cell_areas(pane.view.command_column).into_iter();
    let arguments = cells.filter_map(|(row, area)| {
        let (name, _) = row.item["command"].as_str()?.split_once(' ')?;
        Some(indent(area, u16::try_from(name.len() + 1).ok()?))
    });
    arguments.collect()
}

impl SessionHooks for RedisView {
    const LINKS: SessionLinks<Self> = SessionLinks::NONE.recording().root_view();

    /// Keeps the summary of a folded pane current.
    fn poll_events(&mut self, cx: &mut Context<Self>) {
        if cx.is_compact() {
            self.receive_status();
        }
    }
}

impl RecordingHooks for RedisView {
    fn secret_texts(&self, cx: &Context<Self>) -> Vec<String> {
        let rows = near_selection(cx.rows(), cx.selected_index()).iter();
        let keys = rows.flat_map(|row| ["key", "prefix", "object"].map(|field| tables::get_bytes(&row.item, field)));
        let sample = self.loaded.sample.iter().flatten();
        let prefixes = sample.flat_map(|sample| sample.usage.prefixes.keys().cloned());
        let ids = keys.flatten().chain(prefixes).flat_map(|key| session_ids(&key));
        ids.chain(self.secret_value_parts(cx)).collect()
    }

    fn unrecorded_areas(&self, pane: &ResourcePane<Self>) -> Vec<Rect> {
        if pane.view.records_values {
            return Vec::new();
        }
        let is_slow_log = |tab| report_of(tab) == Some(Report::SlowLog);
        // The table stays visible beside a panel.
        let mut areas = if is_slow_log(pane.cx.main_tab()) {
            argument_areas(pane)
        } else {
            Vec::new()
        };
        if matches!(pane.cx.tab(), KEYS | LARGEST) || is_slow_log(pane.cx.tab()) {
            areas.extend(pane.detail_area().into_iter().chain(pane.prompt_area()));
        }
        areas
    }
}

impl RootViewHooks for RedisView {
    fn is_restricted(&self) -> bool {
        self.status.seed_error() == Some(&Error::SocketDenied)
    }

    fn root_view_changed(&mut self, _: &mut Context<Self>) -> Result<(), Refused> {
        let client = &self.attachment.client;
        if self.is_restricted() || client.has_used_root() {
            self.reconnect(client.config().clone()).map_err(refused)?;
        }
        Ok(())
    }
}
