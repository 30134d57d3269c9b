//! The pane onto a replicated store: its nodes and regions, who leads and who lags, what happened, its leases and locks, and
//! its keys as a tree, with their values and history. It is the same for every backend: what it shows is the picture that the
//! engine publishes, what it does are the engine's commands, and what cannot be done is known from the picture.

mod acts;
mod browse;
mod cluster;
mod detail;
mod draw;
pub(crate) mod keys;
mod link;
mod menu;
mod origin;
mod prompt;
mod rows;
mod secrets;
mod tree;
mod value;

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_core::{
    EngineState, Filter, Timestamp, Wake, WakeGuard,
    supervise::{Handle, Pending, Supervisor},
};
use qd_frame::Frame;
use qd_kv_view::{Cluster, Keyspace, Picture, Reply};
use qd_mux::{Action, Mode, PaneSpec};
use qd_tty::{InputEvent, KeyKind, MouseButton, MouseKind, Rect, Size};
use qd_ui::Look;

use crate::{Cursor, Focus, Pane, PaneEvent, Refused, moment::now};

/// How long a stop of the engine may take.
const DEADLINE: Duration = Duration::from_secs(3);
/// The most characters of a filter that the frame shows.
const FILTER_SHOWN: usize = 40;

/// What the pane shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum View {
    Cluster,
    Keys,
    Regions,
    Holds,
    Events,
}

impl View {
    const ALL: [View; 5] = [View::Cluster, View::Keys, View::Regions, View::Holds, View::Events];

    fn word(self) -> &'static str {
        match self {
            View::Cluster => "Cluster",
            View::Keys => "Keys",
            View::Regions => "Regions",
            View::Holds => "Leases",
            View::Events => "Events",
        }
    }

    fn place(self) -> usize {
        View::ALL.iter().position(|v| *v == self).unwrap_or(0)
    }
}

/// The part that the keys move in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    List,
    Detail,
}

/// What stands instead of the rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Panel {
    /// What can be done, with the row under the cursor.
    Menu(usize),
    /// The keys, from a line on.
    Help(usize),
}

/// A question before something is done.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Confirm {
    words: String,
    todo: menu::Do,
}

/// Of what the rows were made, so that they are made again only when one of it changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Made {
    view: View,
    picture: u64,
    changes: u64,
    order: usize,
}

/// A pane onto a cluster.
pub(crate) struct KvPane {
    cluster: Arc<dyn Cluster>,
    is_embedded: bool,
    handover_scope: Option<String>,
    /// The keys that were searched last, in their order.
    searched: link::Searched,
    /// A key that is to be opened as soon as it is listed.
    sought: Option<Vec<u8>>,
    _guard: WakeGuard,
    wake: Wake,
    titled: String,
    /// The hints that the bar shows.
    hinted: Vec<(String, String)>,
    view: View,
    part: Part,
    panel: Option<Panel>,
    /// The row under the cursor of each view, by its key; and its place, for when it is gone.
    at: [(String, usize); 5],
    /// The first row that is shown, of each view.
    top: [usize; 5],
    /// By which column the rows of each view are sorted; 0 is as they come.
    order: [usize; 5],
    filters: [Option<(String, Filter)>; 5],
    rows: Vec<rows::Row>,
    /// How many rows there are without the filter.
    all: usize,
    made: Option<Made>,
    /// Grows with everything that is not in the picture and changes the rows.
    changes: u64,
    space: Keyspace,
    /// What folders end with; without one the keys are a plain list.
    delimiter: Option<u8>,
    usual: u8,
    tree: tree::Tree,
    looked: Option<Instant>,
    sift: Option<browse::Sift>,
    detail: Option<detail::Detail>,
    laid: Option<detail::Laid>,
    opened: detail::Opened,
    live: Option<detail::Live>,
    typing: Option<prompt::Typing>,
    confirm: Option<Confirm>,
    pending: Option<char>,
    editing: Option<acts::Editing>,
    undo: Option<acts::Undo>,
    calls: Vec<(Pending<Reply>, acts::Want)>,
    note: Option<(String, bool)>,
    events: Vec<PaneEvent>,
    moment: u64,
    page: usize,
    on_screen: Vec<(u16, usize)>,
    on_bar: Vec<(u16, u16, View)>,
    text: Vec<String>,
    due: Option<Instant>,
    origin: (u16, u16),
}

impl KvPane {
    /// Attaches to the cluster that a layout names.
    ///
    /// # Errors
    /// What is wrong with what the layout says.
    pub(crate) fn open(
        supervisor: &Supervisor,
        state: Option<&Path>,
        wake: Wake,
        spec: &PaneSpec,
    ) -> Result<KvPane, Refused> {
        let delimiter = match origin::word(spec, "delimiter").map(str::as_bytes) {
            None => b'/',
            Some([one]) => *one,
            Some(_) => {
                return Err(Refused(
                    "the `delimiter` of keys is one character, such as / or :".to_owned(),
                ));
            }
        };
        let view = match origin::word(spec, "view") {
            None => View::Cluster,
            Some(word) => {
                let known = View::ALL.into_iter().find(|v| v.word().eq_ignore_ascii_case(word));
                known.ok_or_else(|| {
                    Refused(format!(
                        "`{word}` is no view of a kv pane: cluster, keys, regions, leases or events"
                    ))
                })?
            }
        };
        let cluster = origin::open(supervisor, state, spec)?;
        let mut pane = KvPane {
            _guard: cluster.on_change(Arc::clone(&wake)),
            cluster: cluster.into(),
            is_embedded: origin::is_embedded(spec),
            handover_scope: qd_os::handover::scope(),
            searched: link::Searched::default(),
            sought: None,
            wake,
            titled: String::new(),
            hinted: Vec::new(),
            view,
            part: Part::List,
            panel: None,
            at: Default::default(),
            top: [0; 5],
            order: [0; 5],
            filters: Default::default(),
            rows: Vec::new(),
            all: 0,
            made: None,
            changes: 0,
            space: Keyspace::default(),
            delimiter: Some(delimiter),
            usual: delimiter,
            tree: tree::Tree::default(),
            looked: None,
            sift: None,
            detail: None,
            laid: None,
            opened: detail::Opened::default(),
            live: None,
            typing: None,
            confirm: None,
            pending: None,
            editing: None,
            undo: None,
            calls: Vec::new(),
            note: None,
            events: Vec::new(),
            moment: crate::moment::shared().0,
            page: 1,
            on_screen: Vec::new(),
            on_bar: Vec::new(),
            text: Vec::new(),
            due: None,
            origin: (0, 0),
        };
        if let Some(prefix) = origin::word(spec, "prefix") {
            pane.tree.go(value::key_typed(prefix));
        }
        if let Some(filter) = origin::word(spec, "filter") {
            pane.set_filter(filter).map_err(Refused)?;
        }
        Ok(pane)
    }

    /// The handle, for whoever publishes its records.
    pub(crate) fn handle(&self) -> &dyn Handle {
        &*self.cluster
    }

    fn picture(&self) -> Arc<Picture> {
        self.cluster.picture()
    }

    fn tell(&mut self, words: impl Into<String>, bad: bool) {
        self.note = Some((words.into(), bad));
    }

    /// Takes what has come: answers, what came out of the editor, and the time that other panes set.
    fn poll(&mut self) {
        self.take_answers();
        self.poll_editor();
        self.take_changes();
        self.follow_moment();
        self.look_again();
        self.fill();
        self.open_sought();
    }

    /// Sets the filter of this view; an empty text takes it away.
    fn set_filter(&mut self, text: &str) -> Result<(), String> {
        let text = text.trim();
        let new = match text.is_empty() {
            true => None,
            false => {
                let made = Filter::new(text, &rows::schema(self.view), &now());
                let filter = made.map_err(|all| all.first().map(ToString::to_string).unwrap_or_default())?;
                Some((text.to_owned(), filter))
            }
        };
        if let Some(slot) = self.filters.get_mut(self.view.place()) {
            *slot = new;
        }
        if self.view == View::Keys {
            self.begin_sift();
        }
        if let Some(at) = self.at.get_mut(self.view.place()) {
            // What is found is read from its beginning; what was under the cursor stays there, if it is among it.
            at.1 = 0;
        }
        self.changes += 1;
        self.fill();
        Ok(())
    }

    fn filter(&self) -> Option<&(String, Filter)> {
        self.filters.get(self.view.place())?.as_ref()
    }

    /// Goes where another pane set the time to: among the events.
    fn follow_moment(&mut self) {
        let (count, at) = crate::moment::shared();
        if count == self.moment {
            return;
        }
        self.moment = count;
        if let Some(at) = at {
            self.show(View::Events);
            self.fill();
            let place = self
                .rows
                .iter()
                .rposition(|r| r.at.is_some_and(|t| t <= at))
                .unwrap_or(0);
            self.go_to_row(place);
        }
    }
}

impl Pane for KvPane {
    fn kind(&self) -> &str {
        "kv"
    }

    fn draw(&mut self, frame: &mut Frame, area: Rect, look: &Look, focus: Focus) -> Cursor {
        self.poll();
        self.origin = (area.x, area.y);
        self.paint(frame, area, look, focus)
    }

    fn secret_texts(&self) -> Vec<String> {
        self.secret_values()
    }

    fn resize(&mut self, _size: Size) {}

    fn input(&mut self, event: &InputEvent) -> bool {
        let used = match event {
            InputEvent::Key(k) if k.kind != KeyKind::Release => self.key(k),
            InputEvent::Paste(bytes) => self.paste(&String::from_utf8_lossy(bytes)),
            InputEvent::Mouse(m) => match m.kind {
                MouseKind::WheelUp => {
                    self.step(-3);
                    true
                }
                MouseKind::WheelDown => {
                    self.step(3);
                    true
                }
                MouseKind::Press(MouseButton::Left) => {
                    self.click(m.col, m.row);
                    true
                }
                _ => false,
            },
            _ => false,
        };
        self.fill();
        // The hint bar says what the keys do now.
        self.retitle();
        used
    }

    fn act(&mut self, action: &Action) -> Result<(), Refused> {
        let page = i64::try_from(self.page.max(2)).unwrap_or(2) - 1;
        match action {
            Action::ScrollUp => self.step(-1),
            Action::ScrollDown => self.step(1),
            Action::PageScrollUp => self.step(-page),
            Action::PageScrollDown => self.step(page),
            Action::HalfPageScrollUp => self.step(-(page / 2).max(1)),
            Action::HalfPageScrollDown => self.step((page / 2).max(1)),
            Action::ScrollToTop => self.step(i64::MIN),
            Action::ScrollToBottom => self.step(i64::MAX),
            _ => return Err(Refused("a kv pane cannot do that".to_owned())),
        }
        Ok(())
    }

    fn reveal(&mut self, record: &qd_core::Record) -> Result<(), Refused> {
        self.open_record(record);
        Ok(())
    }

    fn selected_time(&self) -> Option<Timestamp> {
        self.current()?.at
    }

    #[cfg(feature = "search")]
    fn source(&mut self, id: qd_mux::PaneId, title: &str) -> Option<Arc<dyn qd_search_live::Source>> {
        Some(self.haystack(id, title))
    }

    fn go_to(&mut self, _part: Option<u32>, line: u64) -> Result<(), Refused> {
        self.open_searched(line)
    }

    fn current_filter(&self) -> Option<String> {
        Some(self.filter().map(|(text, _)| text.clone()).unwrap_or_default())
    }

    fn apply_filter(&mut self, text: &str) -> Result<(), Refused> {
        self.set_filter(text).map_err(Refused)
    }

    fn status(&self) -> String {
        match &*self.cluster.state() {
            EngineState::Running { .. } => {
                let p = self.picture();
                let up = p.nodes.iter().filter(|n| n.state.votes()).count();
                let nodes = format!("{up}/{} up", p.nodes.len());
                match self.filter() {
                    Some((text, _)) => {
                        let text: String = qd_proxy_content::escape(text).chars().take(FILTER_SHOWN).collect();
                        format!("[{text}] {}/{} \u{b7} {nodes}", self.rows.len(), self.seen())
                    }
                    None => nodes,
                }
            }
            other => other.word().to_owned(),
        }
    }

    fn events(&mut self) -> Vec<PaneEvent> {
        std::mem::take(&mut self.events)
    }

    fn restart(&mut self) -> Result<(), Refused> {
        self.cluster.restart();
        Ok(())
    }

    fn store_address(&self) -> Option<Result<String, String>> {
        let state = self.cluster.state();
        self.is_embedded
            .then(|| match (state.failure(), self.picture().nodes.first()) {
                (Some(failure), _) => Err(failure.message.clone()),
                (None, Some(node)) if state.is_running() => Ok(node.address.clone()),
                (None, _) => Err(format!("it is not serving ({})", state.word())),
            })
    }

    fn upgrade_blocker(&self) -> Option<String> {
        qd_os::handover::blocker(self.handover_scope.as_deref()?)
    }

    fn is_dead(&self) -> bool {
        false
    }

    fn home(&self) -> Mode {
        Mode::Nav
    }

    fn prompts(&self) -> bool {
        self.typing.is_some()
    }

    fn hints(&self) -> Vec<(String, String)> {
        keys::hints(self)
    }

    fn due(&self) -> Option<Instant> {
        self.due
    }

    fn screen_text(&self) -> String {
        let mut out = self.text.join("\n");
        out.push('\n');
        out
    }
}

impl Drop for KvPane {
    fn drop(&mut self) {
        // The future only waits; the request to end holds without it.
        drop(self.cluster.shutdown(DEADLINE));
    }
}
