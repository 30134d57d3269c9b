//! The optional traits of a [`Pane`](crate::Pane). Their default methods also describe a pane that lacks the trait.

use std::{os::fd::BorrowedFd, sync::Arc};

use qd_core::{Record, Timestamp};
use qd_kit::capability::Absent;
use qd_mux::PaneId;
use qd_search_source::Source;
use qd_tty::Rect;

use crate::{LogExcerpts, Refused, companions::Companions, incident::Incident};

/// Produces the bytes of a file, on any thread.
pub type Export = Box<dyn FnOnce() -> Result<Vec<u8>, String> + Send>;

/// The actions, key hints and prompts of a pane.
pub trait Controls {
    /// Returns the pane's own actions, for the palette.
    fn actions(&self) -> Vec<qd_kit::ActionSpec<()>> {
        Vec::new()
    }

    /// Returns the labels of the actions that are not classified for `qd --read-only`. A test requires that there are none.
    fn unclassified_actions(&self) -> Vec<String> {
        self.actions().into_iter().map(|spec| spec.label.into_owned()).collect()
    }

    /// Runs the one of [`Controls::actions`] with this label. Returns false if there is none.
    fn run_action(&mut self, _label: &str) -> bool {
        false
    }

    /// Returns the keys for the hint bar with their labels, the most useful first.
    fn hints(&self) -> Vec<(String, String)> {
        Vec::new()
    }

    /// Returns whether one of the pane's prompts is taking text.
    fn prompts(&self) -> bool {
        false
    }

    /// Returns whether closing it would lose what the user has begun to enter, here or in an editor.
    fn has_unfinished_input(&self) -> bool {
        self.prompts()
    }

    /// Returns whether the user has finished with a pane that an overlay shows.
    fn wants_to_close(&self) -> bool {
        false
    }
}

impl Controls for Absent {}

/// The selection and the filter of a pane with rows.
pub trait RowList {
    /// Returns the timestamp of the selection.
    fn selected_time(&self) -> Option<Timestamp> {
        None
    }

    /// Returns the ID of the process that the selected row names.
    fn selected_pid(&self) -> Option<u32> {
        None
    }

    /// Returns the filter in the shared language, which may be empty, or `None` if the pane has no rows to filter.
    fn current_filter(&self) -> Option<String> {
        None
    }

    /// Replaces [`RowList::current_filter`]. Fails when the filter is invalid or the pane has no rows.
    fn apply_filter(&mut self, _text: &str) -> Result<(), Refused> {
        Err(Refused("this pane has no rows to filter".to_owned()))
    }

    /// Selects and opens the request, line or key of one of its records. The time cursor has already been moved. Fails
    /// when the pane no longer has it.
    fn reveal(&mut self, _record: &Record) -> Result<(), Refused> {
        Ok(())
    }
}

impl RowList for Absent {}

/// The contents that the session's search can find and go to.
pub trait Searchable {
    /// Returns the current contents for search. Each haystack ID starts with the pane ID and the part, four bytes each.
    fn source(&mut self, _id: PaneId, _title: &str) -> Option<Arc<dyn Source>> {
        None
    }

    /// Moves the cursor to a line. `part` is numbered as in [`Searchable::source`] (default: the selected part). Fails when
    /// there is no such line.
    fn go_to(&mut self, _part: Option<u32>, _line: u64) -> Result<(), Refused> {
        Err(Refused("this pane has no lines to go to".to_owned()))
    }
}

impl Searchable for Absent {}

/// The part of a pane in recordings, bundles and replays.
pub trait Recordable {
    /// Returns texts on its screen that the recorder must mask but could not recognise as secrets.
    fn secret_texts(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the areas of its last drawing that the recorder must leave out, such as the values of a store.
    fn unrecorded_areas(&self) -> Vec<Rect> {
        Vec::new()
    }

    /// Exports the flows in a time range as a HAR file, if the pane has flows.
    fn har(&self, _from: Timestamp, _to: Timestamp) -> Option<Export> {
        None
    }

    /// Returns the last lines of its logs in a time range, for a bundle. They are not redacted.
    fn log_excerpts(&self, _from: Option<Timestamp>, _to: Timestamp) -> LogExcerpts {
        LogExcerpts::new()
    }

    /// Returns whether it shows its records in a replay. See [`crate::PaneKind::replays_records`].
    fn is_replayed(&self) -> bool {
        false
    }
}

impl Recordable for Absent {}

/// The problems that a pane watches, and the space and the other panes that it wants for them.
pub trait Monitor {
    /// Returns the number of problems that it lists. A layout may give it more space for them.
    fn problem_count(&self) -> usize {
        0
    }

    /// Returns the number of rows that it left out at its last draw, and that no key scrolls to. A layout may give it
    /// the space of a blank shell for them.
    fn hidden_row_count(&self) -> usize {
        0
    }

    /// Returns the present incidents of the machine or cluster that it watches, also while it is hidden or shows the
    /// past. The session reads this after each wake-up, so it must be the same `Arc` until something changes.
    fn incidents(&self) -> Option<Arc<[Incident]>> {
        None
    }

    /// Returns the panes that it wants in its tab, or `None` if it leads none or does not know yet. With `None`, the
    /// tab stays as it is. This is read in every round of the session, so return the same `Arc` until it changes.
    fn companions(&self) -> Option<Arc<Companions>> {
        None
    }
}

impl Monitor for Absent {}

/// The reaction of a pane to the root view.
pub trait RootViewAware {
    /// Returns whether the root view would show more in this pane.
    fn is_restricted(&self) -> bool {
        false
    }

    /// Adapts to the start or the end of the root view. After a failure, the session opens the pane anew.
    fn root_view_changed(&mut self) -> Result<(), Refused> {
        Ok(())
    }
}

impl RootViewAware for Absent {}

/// The work that runs in a pane, and the state that outlasts its closing or an upgrade of the server.
pub trait Lifecycle {
    /// Names what runs in this pane, besides its process, and is killed when it closes. The user is asked first.
    fn running_work(&self) -> Option<String> {
        None
    }

    /// Returns the client address of the KV store that this pane runs, or why the store is not serving.
    fn store_address(&self) -> Option<Result<String, String>> {
        None
    }

    /// Returns the options that the user has changed in the pane. The session stores them after a
    /// [`PaneEvent::Title`](crate::PaneEvent::Title).
    fn changed_options(&self) -> Vec<(String, String)> {
        Vec::new()
    }

    /// Returns what an upgrade of the server would lose in this pane. The upgrade is then refused unless it is forced.
    fn upgrade_blocker(&self) -> Option<String> {
        None
    }

    /// Stores its state in a [`qd_os::handover`] scope for the next server, after draining. Returns what was lost.
    fn suspend(&mut self, _scope: &str) -> Vec<String> {
        Vec::new()
    }

    /// Returns what it could not take over from the previous server.
    fn upgrade_losses(&self) -> &[String] {
        &[]
    }
}

impl Lifecycle for Absent {}

/// The scroll position and the text selection of a screen.
pub trait Scrollback {
    /// Returns whether text is selected.
    fn has_selection(&self) -> bool {
        false
    }

    /// Returns whether it is scrolled away from its newest line.
    fn is_scrolled(&self) -> bool {
        false
    }

    /// Returns the scroll position.
    fn scroll(&self) -> Option<qd_ui::pane_frame::Scroll> {
        None
    }
}

impl Scrollback for Absent {}

/// The program of a pane that has a PTY.
pub trait Process {
    /// Returns the file descriptor to poll for output.
    fn fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    /// Returns the ID of the pane's process.
    fn pid(&self) -> Option<u32> {
        None
    }
}

impl Process for Absent {}
