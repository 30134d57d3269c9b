//! Shows what the session cannot store, for as long as that lasts.

use std::time::{Duration, Instant};

use qd_ui::{Role, bars::StatusItem};

use crate::{log::SessionLog, messages::Level, session::Session};

const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// On a narrower screen the status line would drop the item with its list.
const MIN_COLUMNS_FOR_LIST: u16 = 120;

#[derive(Default)]
pub(crate) struct StorageStatus {
    failing: Vec<&'static str>,
    retry_at: Option<Instant>,
}

impl StorageStatus {
    /// Returns the status line's item while something cannot be stored.
    pub(crate) fn item(&self, columns: u16) -> Option<StatusItem> {
        (!self.failing.is_empty()).then(|| StatusItem {
            text: if columns < MIN_COLUMNS_FOR_LIST {
                "not saving".to_owned()
            } else {
                format!("not saving {}", self.failing.join(", "))
            },
            role: Role::TabBell,
        })
    }
}

impl Session {
    /// Reports failures and recoveries once each, and retries. Returns the time until the next attempt.
    pub(crate) fn storage_due(&mut self) -> Option<Duration> {
        let now = Instant::now();
        if self.storage.retry_at.take_if(|at| *at <= now).is_some() {
            SessionLog::retry();
            if self.archiving.problem().is_some() {
                self.archive_soon();
            }
        }
        self.report_storage("recording", self.recorder_problem());
        self.report_storage(
            "layout",
            self.archiving.problem().filter(|_| self.config.serialize.is_on()),
        );
        self.report_storage("log", SessionLog::problem());
        if self.storage.failing.is_empty() {
            return None;
        }
        Some(*self.storage.retry_at.get_or_insert(now + RETRY_INTERVAL) - now)
    }

    fn report_storage(&mut self, item: &'static str, problem: Option<String>) {
        match (problem, self.storage.failing.contains(&item)) {
            (Some(cause), false) => {
                let text = format!("cannot save the {item}, will retry: {cause}");
                // One disk usually fails all three; one toast is enough.
                if self.storage.failing.is_empty() {
                    self.broadcast(Level::Warn, &text);
                } else {
                    self.messages.push(Level::Warn, &text);
                }
                self.storage.failing.push(item);
            }
            (None, true) => {
                self.storage.failing.retain(|other| *other != item);
                self.messages.push(Level::Info, &format!("saving the {item} again"));
            }
            _ => return,
        }
        self.touch_chrome();
    }
}
