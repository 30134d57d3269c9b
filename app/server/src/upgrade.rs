//! Another build takes over: the terminals are left in a form that it reads, the holder is told which program to start next,
//! and this server goes without a good-bye. A build that does not get so far as to serve is given up by the holder, and this
//! one comes back.

use std::{os::unix::fs::PermissionsExt, path::Path, path::PathBuf};

use qd_proto::{Control, ServerMsg};
use tracing::info;

use crate::session::{Fate, SHUTDOWN, Session};

impl Session {
    /// A question in the form that every build speaks.
    pub(crate) fn on_control(&mut self, id: u32, asked: Control) {
        let answer = match asked {
            Control::Who => {
                let build = env!("CARGO_PKG_VERSION");
                let refused = if self.refused { " refused" } else { "" };
                format!("ok {} {} {build}{refused}\n", std::process::id(), qd_proto::protocol())
            }
            Control::Upgrade { form, exe } => match self.may_go_to(Path::new(&exe)) {
                Ok(()) => {
                    self.fate = Fate::Upgrading { exe: exe.into(), form };
                    "ok\n".to_owned()
                }
                Err(why) => format!("no {}\n", why.replace('\n', " ")),
            },
            Control::Unknown(line) => {
                let line: String = line.chars().filter(|c| !c.is_control()).take(60).collect();
                format!("no this build does not know \u{201c}{line}\u{201d}\n")
            }
        };
        if let Some(c) = self.clients.get_mut(&id) {
            c.stage = crate::client::Stage::Closing;
            c.send_raw(answer.as_bytes());
        }
    }

    fn may_go_to(&self, exe: &Path) -> Result<(), String> {
        if !self.keeping.as_ref().is_some_and(|k| k.link.hear()) {
            return Err(
                "the process that keeps the session's terminals is gone: another server would have none".to_owned(),
            );
        }
        let meta = std::fs::metadata(exe).map_err(|e| format!("{}: {e}", exe.display()))?;
        let runs = exe.is_absolute() && meta.is_file() && meta.permissions().mode() & 0o111 != 0;
        if runs {
            Ok(())
        } else {
            Err(format!("{} is no program", exe.display()))
        }
    }

    /// Leaves everything to the next server. Nothing of the session may be dropped after this: that would end its programs.
    pub(crate) fn hand_over(&mut self, exe: PathBuf, form: Option<u8>) {
        info!(session = %self.name, exe = %exe.display(), "another build takes over");
        self.factories.shut_down(SHUTDOWN);
        self.close_recorder();
        for s in self.slots.values_mut() {
            if let Some(t) = s.pane.terminal() {
                t.hand_over(form);
            }
        }
        self.touch_chrome();
        self.write_down();
        if let Some(k) = &self.keeping {
            k.link.upgrade(&exe);
        }
        let exe = exe.to_string_lossy().into_owned();
        for c in self.clients.values_mut() {
            let _ = c.stream.set_nonblocking(false);
            let _ = c.stream.set_write_timeout(Some(SHUTDOWN));
            if c.is_attached() {
                c.farewell(&ServerMsg::Upgraded { exe: exe.clone() });
            } else {
                c.flush();
            }
        }
    }
}
