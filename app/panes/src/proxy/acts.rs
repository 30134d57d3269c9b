//! What the actions of a proxy pane do: marks and comments, faults, draining, closing, files, the shared time.

use std::{path::PathBuf, sync::Arc};

use qd_core::When;
use qd_proxy::{
    ConnView, Drain, EndpointView,
    engine::{Command, Reply},
    export::{decode_body, har_entry, har_file, redact_flow},
    telemetry::har::Har,
};

use super::{ProxyPane, Region, View, book::Seen, export, fault, now, reloaded};
use crate::PaneEvent;

/// Flows that can be marked at once.
const MARKS: usize = 200;
/// Bytes of a file that flows are loaded from.
const FILE: u64 = 256 << 20;

impl ProxyPane {
    /// The endpoint under the cursor.
    pub(super) fn endpoint(&self) -> Option<EndpointView> {
        let key = self.key_of(View::Endpoints);
        let s = self.snapshot();
        let found = s.endpoints.iter().find(|e| Some(e.id.to_string()) == key);
        found.or_else(|| s.endpoints.first()).cloned()
    }

    /// The connection under the cursor.
    pub(super) fn connection(&self) -> Option<ConnView> {
        let key = self.key_of(View::Connections);
        let s = self.snapshot();
        let found = s.connections.iter().find(|c| Some(c.id.to_string()) == key);
        found.or_else(|| s.connections.first()).cloned()
    }

    /// The route under the cursor, in the view of routes.
    pub(super) fn selected_route(&self) -> Option<String> {
        if self.view != View::Routes {
            return None;
        }
        let rows = self.rows();
        // A row of a route begins with its name.
        rows.get(self.place(&rows)).and_then(|r| r.cells.first().cloned())
    }

    pub(super) fn set_follow(&mut self, follow: bool) {
        self.follow = follow;
        if follow {
            self.view = View::Live;
            self.region = Region::List;
            self.at = self.last();
        }
    }

    /// Changes what is noted about a flow, here and in the rows; whether it is kept at all.
    fn note_on(&mut self, seen: &Seen, change: impl FnOnce(&mut qd_proxy::telemetry::Flow)) -> bool {
        let Some(new) = self.book.note(seen.seq, change) else {
            let words = match seen.on_its_way() {
                Some(_) => "it goes on still; when it has ended, it can be noted",
                None => "the flow is no longer kept",
            };
            self.tell(words, true);
            return false;
        };
        let same = |s: &&mut Arc<Seen>| s.seq == new.seq;
        for place in self.shown.iter_mut().filter(same) {
            *place = Arc::clone(&new);
        }
        for place in self.marks.iter_mut().filter(same) {
            *place = Arc::clone(&new);
        }
        self.laid = None;
        true
    }

    pub(super) fn toggle_mark(&mut self, seen: &Seen) {
        let on = !self.marks.iter().any(|m| m.seq == seen.seq);
        if on && self.marks.len() >= MARKS {
            self.tell(format!("{MARKS} flows are marked; no more can be"), true);
            return;
        }
        let noted = self.note_on(seen, |told| told.notes.marked = on);
        match (on, self.current()) {
            (true, Some(now)) if noted => self.marks.push(now),
            (true, _) => {}
            _ => self.marks.retain(|m| m.seq != seen.seq),
        }
    }

    pub(super) fn comment(&mut self, text: &str) {
        if let Some(seen) = self.current() {
            let text = text.trim().to_owned();
            self.note_on(&seen, |told| told.notes.comment = text);
        }
    }

    pub(super) fn call(&mut self, command: Command, words: String) {
        match self.handle.call(command) {
            Ok(pending) => self.calls.push((pending, words)),
            Err(e) => self.tell(e.to_string(), true),
        }
    }

    /// Takes answers of the engine that have come.
    pub(super) fn take_answers(&mut self) {
        let mut waiting = Vec::new();
        for (mut pending, words) in std::mem::take(&mut self.calls) {
            match pending.try_take() {
                None => waiting.push((pending, words)),
                Some(Ok(Reply::Done(true))) => self.tell(words, false),
                Some(Ok(Reply::Done(false))) => self.tell("it is gone already", true),
                Some(Ok(Reply::Injected(Ok(id)))) => self.tell(format!("fault {id} is injected: {words}"), false),
                Some(Ok(Reply::Injected(Err(e)))) => self.tell(e.to_string(), true),
                Some(Ok(Reply::Holding(Ok(_)))) => {
                    self.tell(format!("holding: {words}; H shows what is held"), false);
                }
                Some(Ok(Reply::Holding(Err(e)))) => self.tell(e.to_string(), true),
                Some(Ok(Reply::Held(Some(held)))) => self.know_held(*held),
                Some(Ok(Reply::Released(Ok(())))) => self.tell(words, false),
                Some(Ok(Reply::Released(Err(e)))) => self.tell(e.to_string(), true),
                Some(Ok(Reply::Replayed(Err(e)))) => self.tell(format!("it was not sent again: {e}"), true),
                Some(Ok(_)) => {}
                Some(Err(e)) => self.tell(e.to_string(), true),
            }
        }
        self.calls = waiting;
    }

    /// Injects what is typed.
    pub(super) fn inject(&mut self, text: &str) -> Result<(), String> {
        let fault = fault::parse(text)?;
        self.call(Command::Inject(Box::new(fault)), text.trim().to_owned());
        Ok(())
    }

    pub(super) fn end_faults(&mut self) {
        for f in &self.snapshot().faults {
            self.call(Command::EndFault(f.id), "the faults have ended".to_owned());
        }
    }

    pub(super) fn drain(&mut self) {
        let Some(e) = self.endpoint() else { return };
        let (drain, words) = match e.draining {
            true => (Drain::End, "gets requests again"),
            false => (Drain::Begin, "gets no more requests"),
        };
        self.call(Command::Drain(e.id, drain), format!("{} {words}", e.address));
    }

    pub(super) fn close(&mut self) {
        if let Some(c) = self.connection() {
            self.call(Command::Close(c.id), format!("connection {} is closed", c.id));
        }
    }

    /// Reads the configuration again.
    pub(super) fn reload(&mut self) {
        let (source, handle) = (self.source.clone(), self.handle.clone());
        let (say, wake) = (self.say.clone(), Arc::clone(&self.wake));
        self.tell("reading the configuration again", false);
        self.runtime.spawn(async move {
            if say.send(reloaded(source.reload(&handle).await)).is_ok() {
                wake();
            }
        });
    }

    /// Copies a flow.
    pub(super) fn copy(&mut self, seen: &Seen, what: char) {
        // Parts that are not copied must not count as redacted.
        let mut flow = seen.told().clone();
        if matches!(what, 'c' | 'u') {
            flow.response = Default::default();
        }
        if matches!(what, 'b' | 'u') {
            flow.request = Default::default();
        }
        let mut warning = None;
        if what == 'b' {
            warning = decode_body(&mut flow.response).map(|problem| format!("the body is {problem}"));
        } else if what == 'r'
            && [&flow.request, &flow.response]
                .iter()
                .any(|m| m.size > m.body.len() as u64)
        {
            warning = Some("a body is truncated to the part that was captured".to_owned());
        } else if what == 'c'
            && let Err(why) = export::check_reproducible(&mut flow, seen.on_its_way().is_some())
        {
            return self.tell(format!("cannot copy as curl: {why}"), true);
        }
        let redacted = redact_flow(&flow);
        let (flow, mut count) = (&redacted.value, redacted.count);
        let text = match what {
            'c' => export::curl(flow, seen.more().version, self.listener_address(seen).as_deref()).into_bytes(),
            'h' => har_file([har_entry(seen.told())])
                .map(|file| file.value.into_bytes())
                .unwrap_or_default(),
            'r' => export::raw(flow, seen.more().version),
            'b' => {
                count = qd_redact::count_markers(&flow.response.body);
                flow.response.body.clone()
            }
            'u' => flow.url().as_bytes().to_vec(),
            _ => return self.tell("c curl, h HAR, r raw, b body, u URL", true),
        };
        if let Some(warning) = warning {
            self.tell(warning, true);
        } else if count > 0 {
            self.tell(qd_redact::summary(count), false);
        }
        self.events.push(PaneEvent::Copied(export::clipboard_text(&text)));
    }

    fn listener_address(&self, seen: &Seen) -> Option<String> {
        let snapshot = self.snapshot();
        let listener = snapshot.listeners.iter().find(|l| *l.name == *seen.more().listener)?;
        Some(listener.address.clone())
    }

    fn file(text: &str) -> Result<PathBuf, String> {
        let text = text.trim();
        if text.is_empty() {
            return Err("a name is missing".to_owned());
        }
        Ok(qd_os::path::expand(text))
    }

    /// Writes what is shown to a file.
    pub(super) fn save(&mut self, text: &str) -> Result<(), String> {
        let path = Self::file(text)?;
        let path = std::path::absolute(&path).unwrap_or(path);
        if path.exists() {
            return Err(format!("{} is there already", path.display()));
        }
        let file = har_file(self.shown.iter().map(|s| har_entry(s.told()))).map_err(|e| e.to_string())?;
        qd_os::private::write(&path, file.value).map_err(|e| format!("{}: {e}", path.display()))?;
        let redacted = qd_redact::summary(file.count);
        self.tell(
            format!("{redacted}; {} flows are in {}", self.shown.len(), path.display()),
            false,
        );
        Ok(())
    }

    /// Takes flows from a file in.
    pub(super) fn load(&mut self, text: &str) -> Result<(), String> {
        let path = Self::file(text)?;
        let fail = |e: &dyn std::fmt::Display| format!("{}: {e}", path.display());
        let size = std::fs::metadata(&path).map_err(|e| fail(&e))?.len();
        if size > FILE {
            return Err(fail(&"it is larger than 256 MiB"));
        }
        let text = std::fs::read(&path).map_err(|e| fail(&e))?;
        let har: Har = serde_json::from_slice(&text).map_err(|e| fail(&e))?;
        let flows = har.flows();
        self.tell(format!("{} flows from {}", flows.len(), path.display()), false);
        self.book.load(flows);
        Ok(())
    }

    /// Sets the time of all panes to the selected flow's.
    pub(super) fn set_moment_here(&mut self) {
        match self.current() {
            Some(seen) => {
                let at = seen.told().started;
                self.follow = false;
                self.moment = crate::moment::set(Some(at));
                let words = format!(
                    "all panes stand at {}; t l goes back to live",
                    at.date_time(&now().zone)
                );
                self.tell(words, false);
                (self.wake)();
            }
            None => self.tell("no flow is selected", true),
        }
    }

    /// Sets it to a time that is typed.
    pub(super) fn set_moment_at(&mut self, text: &str) -> Result<(), String> {
        let now = now();
        let at = When::parse(text.trim(), &now).map_err(|e| e.to_string())?.start(now.at);
        // This pane goes there as the others do.
        crate::moment::set(Some(at));
        self.tell(
            format!("all panes stand at {}; t l goes back to live", at.date_time(&now.zone)),
            false,
        );
        (self.wake)();
        Ok(())
    }

    /// Lets all panes be live again.
    pub(super) fn go_live(&mut self) {
        self.set_follow(true);
        self.moment = crate::moment::set(None);
        (self.wake)();
    }
}
