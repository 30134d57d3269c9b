//! Everything on the screen that is not a pane's content: overlays, messages, toasts and the tour.
//!
//! Each client has its own overlays and toasts. Methods apply to those of the current client, unless they state otherwise.

mod buffers;
mod labels;
mod messages;
mod mouse;
mod overlay;
mod tour;

use std::{
    any::Any,
    collections::{BTreeMap, HashMap},
    fmt::Display,
    time::{Duration, Instant},
};

use qd_mux::Action;
use qd_ui::Toasts;

use crate::error::Result;
use buffers::PasteBuffers;
pub(crate) use labels::{action_keys, keys_or_command, keys_text, tab_label};
pub(crate) use messages::{Level, Messages};
pub(crate) use mouse::{MouseCommand, MouseState, relative_to};
pub(crate) use overlay::{OpenOverlay, Purpose, centered, draw_box, hints, run_command};

/// The part of the chrome that belongs to one client.
#[derive(Default)]
struct ClientChrome {
    overlays: Vec<OpenOverlay>,
    toasts: Toasts,
    mouse: MouseState,
    last_picker: Option<Action>,
}

pub(crate) struct Chrome {
    /// Grows with every change to the screen outside the panes' content.
    generation: u64,
    current: ClientChrome,
    /// The chrome of the other clients.
    parked: BTreeMap<u32, ClientChrome>,
    messages: Messages,
    tour: Option<tour::Tour>,
    /// The text of the last [`qd_proto::Purpose::Guide`].
    guide: String,
    /// The status line's text about the last recovery, and when that was reported.
    recovery_notice: Option<(String, Instant)>,
    buffers: PasteBuffers,
    palette_scores: HashMap<String, u32>,
    command_history: Vec<String>,
    /// The origin of the toasts' times.
    started: Instant,
}

fn is_password_prompt(open: &OpenOverlay) -> bool {
    matches!(open.purpose, Purpose::Password)
}

impl Chrome {
    pub(crate) fn new() -> Self {
        Self {
            generation: 1,
            current: ClientChrome::default(),
            parked: BTreeMap::new(),
            messages: Messages::default(),
            tour: None,
            guide: String::new(),
            recovery_notice: None,
            buffers: PasteBuffers::default(),
            palette_scores: HashMap::new(),
            command_history: Vec::new(),
            started: Instant::now(),
        }
    }

    /// Sets or removes the status line's text about a recovery. A toast is gone before the map turns green.
    pub(crate) fn set_recovery_notice(&mut self, text: Option<String>) {
        self.recovery_notice = text.map(|text| (text, Instant::now()));
        self.touch();
    }

    pub(crate) fn recovery_notice(&self) -> Option<&str> {
        const LIFETIME: std::time::Duration = std::time::Duration::from_secs(180);
        let (text, since) = self.recovery_notice.as_ref()?;
        (since.elapsed() < LIFETIME).then_some(text)
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    /// Marks everything outside the panes' content as changed.
    pub(crate) fn touch(&mut self) {
        self.generation += 1;
    }

    pub(crate) fn guide(&self) -> &str {
        &self.guide
    }

    pub(crate) fn set_guide(&mut self, text: &str) {
        self.guide = qd_os::text::escape_line(text);
        self.touch();
    }

    /// Adds the chrome of a client that is not the current one.
    pub(crate) fn add_client(&mut self, id: u32) {
        self.parked.insert(id, ClientChrome::default());
    }

    pub(crate) fn remove_client(&mut self, id: u32) {
        self.parked.remove(&id);
    }

    /// Makes a client's chrome the current one, and parks the previous one under `from`.
    pub(crate) fn switch_client(&mut self, from: Option<u32>, to: u32) {
        let previous = std::mem::replace(&mut self.current, self.parked.remove(&to).unwrap_or_default());
        self.parked.extend(from.map(|id| (id, previous)));
    }

    /// Logs a message and shows it.
    pub(crate) fn report(&mut self, level: Level, text: impl Display) {
        let text = text.to_string();
        self.messages.push(level, &text);
        self.show(level, &text);
    }

    /// Logs a message and shows it to every client.
    pub(crate) fn broadcast(&mut self, level: Level, text: &str) {
        self.log(level, text);
        self.show_to_all(level, text);
    }

    /// Only shows a message, to every client.
    pub(crate) fn show_to_all(&mut self, level: Level, text: &str) {
        self.show(level, text);
        for client in self.parked.values_mut() {
            client.toasts.push(level.into(), summary(text));
        }
    }

    /// Shows a message without logging it. `:messages` still lists it, since the toast may be cut.
    pub(crate) fn toast(&mut self, level: Level, text: impl Display) {
        let text = text.to_string();
        self.list(level, &text);
        self.show(level, &text);
    }

    /// Shows a failure as a toast, and returns the value of a success.
    pub(crate) fn check<T>(&mut self, result: Result<T>) -> Option<T> {
        result.map_err(|error| self.toast(Level::Warn, error)).ok()
    }

    /// Like [`Chrome::check`], but also logs the failure.
    pub(crate) fn log_failure<T>(&mut self, result: Result<T>) -> Option<T> {
        result.map_err(|error| self.report(Level::Warn, error)).ok()
    }

    /// Logs a message without showing it.
    pub(crate) fn log(&mut self, level: Level, text: &str) {
        self.messages.push(level, text);
    }

    /// Only adds a message to `:messages`.
    pub(crate) fn list(&mut self, level: Level, text: &str) {
        self.messages.push_unlogged(level, text);
    }

    fn show(&mut self, level: Level, text: &str) {
        self.current.toasts.push(level.into(), summary(text));
        self.touch();
    }

    /// Shows a single warning in full. Several are kept in the message list and shown as their count.
    pub(crate) fn report_warnings(&mut self, source: &str, warnings: Vec<String>) {
        if let [only] = &warnings[..] {
            self.report(Level::Warn, only.trim_end());
        } else if !warnings.is_empty() {
            warnings.iter().for_each(|text| self.log(Level::Warn, text.trim_end()));
            let count = warnings.len();
            self.toast(Level::Warn, format!("{source} has {count} warnings; see :messages"));
        }
    }

    pub(crate) fn messages(&self) -> &Messages {
        &self.messages
    }

    pub(crate) fn mark_messages_seen(&mut self) {
        self.messages.mark_seen();
        self.clear_toasts();
    }

    pub(crate) fn has_toasts(&self) -> bool {
        !self.current.toasts.is_empty()
    }

    pub(crate) fn clear_toasts(&mut self) {
        self.current.toasts.clear();
    }

    pub(crate) fn visible_toasts(&self) -> &Toasts {
        &self.current.toasts
    }

    /// Removes expired toasts. Returns the time until the next one expires.
    pub(crate) fn expire_toasts(&mut self, now: Instant) -> Option<Duration> {
        let millis = u64::try_from(now.duration_since(self.started).as_millis()).unwrap_or(u64::MAX);
        if self.current.toasts.expire(millis) == qd_ui::Turnover::Gone {
            self.touch();
        }
        let left = self.current.toasts.next_expiry()?.saturating_sub(millis);
        Some(Duration::from_millis(left.max(1)))
    }

    pub(crate) fn open(&mut self, overlay: OpenOverlay) {
        // A script or plugin must not put an overlay over the password prompt, where it would receive the password.
        let overlays = &mut self.current.overlays;
        let position = overlays.iter().position(is_password_prompt).unwrap_or(overlays.len());
        overlays.insert(position, overlay);
        self.touch();
    }

    /// Returns the open overlays, the top one last.
    pub(crate) fn overlays(&self) -> &[OpenOverlay] {
        &self.current.overlays
    }

    pub(crate) fn has_overlay(&self) -> bool {
        !self.current.overlays.is_empty()
    }

    pub(crate) fn top(&mut self) -> Option<&mut dyn qd_ui::Overlay> {
        Some(&mut *self.current.overlays.last_mut()?.overlay)
    }

    /// Returns the top overlay if it has this type.
    pub(crate) fn top_as<T: Any>(&mut self) -> Option<&mut T> {
        let any: &mut dyn Any = self.top()?;
        any.downcast_mut()
    }

    pub(crate) fn pop(&mut self) -> Option<OpenOverlay> {
        self.current.overlays.pop()
    }

    /// Closes the overlays of all clients for which `keep` returns false.
    pub(crate) fn retain_overlays(&mut self, mut keep: impl FnMut(&OpenOverlay) -> bool) {
        for client in self.parked.values_mut().chain([&mut self.current]) {
            client.overlays.retain(&mut keep);
        }
    }

    pub(crate) fn has_password_prompt(&self) -> bool {
        self.overlays().iter().any(is_password_prompt)
    }

    /// Closes every client's prompt, which cancels a launch that still waits.
    pub(crate) fn close_password_prompts(&mut self) {
        self.retain_overlays(|open| !is_password_prompt(open));
    }

    /// Remembers an action that opens a picker, or returns the one that `last-picker` stands for.
    pub(crate) fn resolve_picker(&mut self, action: &Action) -> Result<Action> {
        let last = &mut self.current.last_picker;
        Ok(match action {
            Action::LastPicker => last.clone().ok_or("no picker has been opened yet")?,
            Action::RenamePanePrompt | Action::RenameTabPrompt => action.clone(),
            _ => last.insert(action.clone()).clone(),
        })
    }

    pub(crate) fn mouse(&mut self) -> &mut MouseState {
        &mut self.current.mouse
    }

    pub(crate) fn buffers(&mut self) -> &mut PasteBuffers {
        &mut self.buffers
    }

    pub(crate) fn palette_score(&self, entry: &str) -> u32 {
        self.palette_scores.get(entry).copied().unwrap_or(0)
    }

    pub(crate) fn count_palette_use(&mut self, entry: &str) {
        *self.palette_scores.entry(entry.to_owned()).or_default() += 1;
    }

    /// Returns the lines that were run at `:`, oldest first.
    pub(crate) fn command_history(&self) -> &[String] {
        &self.command_history
    }

    pub(crate) fn remember_command(&mut self, line: &str) {
        self.command_history.retain(|old| old != line);
        self.command_history.push(line.to_owned());
    }
}

/// Returns the first line of a message. A diagnostic's location, which is on its second line, is appended.
fn summary(text: &str) -> String {
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let first = lines.next().unwrap_or_default();
    match lines.next() {
        Some(second) => {
            // Without its directory, the location leaves space for the line number.
            let file = second.strip_prefix("--> ").and_then(|path| path.rsplit('/').next());
            format!("{first} ({}; :messages)", file.unwrap_or(second))
        }
        None => first.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use qd_ui::Prompt;

    use super::*;

    #[test]
    fn only_a_broadcast_reaches_other_clients() {
        let mut chrome = Chrome::new();
        chrome.add_client(2);
        chrome.report(Level::Error, "first");
        chrome.open(Purpose::RenameTab.with(Prompt::new("", "")));
        chrome.switch_client(Some(1), 2);
        assert!(!chrome.has_toasts() && !chrome.has_overlay());
        chrome.switch_client(Some(2), 1);
        assert!(chrome.has_toasts() && chrome.has_overlay());
        chrome.broadcast(Level::Error, "second");
        chrome.switch_client(Some(1), 2);
        assert!(chrome.has_toasts());
        assert_eq!(chrome.messages().unseen_errors(), 2);
    }

    #[test]
    fn the_password_prompt_stays_on_top() {
        let mut chrome = Chrome::new();
        chrome.open(Purpose::Password.with(Prompt::new("", "")));
        chrome.open(Purpose::CommandLine.with(Prompt::new(":", "")));
        assert!(chrome.overlays().last().is_some_and(is_password_prompt));
        chrome.close_password_prompts();
        assert!(matches!(chrome.overlays(), [only] if matches!(only.purpose, Purpose::CommandLine)));
    }

    #[test]
    fn last_picker_skips_rename_prompts() {
        let mut chrome = Chrome::new();
        assert!(chrome.resolve_picker(&Action::LastPicker).is_err());
        chrome.resolve_picker(&Action::TabPicker).unwrap();
        chrome.resolve_picker(&Action::RenameTabPrompt).unwrap();
        assert_eq!(chrome.resolve_picker(&Action::LastPicker).unwrap(), Action::TabPicker);
    }
}
