//! A view's links to the session. A method without a comment serves the one of the same name in [`crate::capability`]
//! or in [`Pane`](crate::Pane).

#![expect(
    unused_variables,
    missing_docs,
    reason = "the default methods name their parameters for implementors, and the pane's traits document them"
)]

use std::sync::Arc;

use qd_core::{Record, Timestamp};
use qd_kit::{
    Context, ResourcePane, View,
    capability::{Absent, Capability},
};
use qd_mux::Action;
use qd_tty::{Rect, Size};

use crate::{
    Export, Focus, LogExcerpts, Refused, Screen, capability::Lifecycle, companions::Companions, incident::Incident,
};

/// The trait that makes a [`ResourcePane`] of this view a [`Pane`](crate::Pane). An empty implementation is enough.
pub trait SessionHooks: View {
    /// The optional traits of this module that the view implements. One that is not listed here is never called.
    const LINKS: SessionLinks<Self> = SessionLinks::NONE;

    fn resize(&mut self, size: Size) {}

    /// Reacts to the pane gaining or losing the session's focus.
    fn focus_changed(&mut self, focus: Focus) {}

    /// Handles an action before the kit does, which only knows scrolling.
    fn act(&mut self, action: &Action, cx: &mut Context<Self>) -> Option<Result<(), Refused>> {
        None
    }

    /// Collects events that must reach the session even while the pane is hidden.
    fn poll_events(&mut self, cx: &mut Context<Self>) {}

    fn current_filter(pane: &ResourcePane<Self>) -> Option<String> {
        pane.filter()
    }

    fn apply_filter(pane: &mut ResourcePane<Self>, text: &str) -> Result<(), Refused> {
        pane.set_filter(text).map_err(|error| Refused(error.message))
    }

    fn reveal(&mut self, record: &Record, cx: &mut Context<Self>) -> Result<(), Refused> {
        Ok(())
    }

    fn copy_text(&self, cx: &Context<Self>) -> Option<String> {
        None
    }

    /// Returns text that replaces the drawn screen, with or without scrollback.
    fn text(&self, with_scrollback: bool, cx: &Context<Self>) -> Option<String> {
        None
    }
}

/// A view's side of [`Searchable`](crate::capability::Searchable).
pub trait SearchHooks<V: View = Self> {
    fn source(&mut self, id: qd_mux::PaneId, title: &str) -> Option<Arc<dyn qd_search_source::Source>> {
        None
    }

    fn go_to(&mut self, part: Option<u32>, line: u64, cx: &mut Context<V>) -> Result<(), Refused> {
        Err(Refused("this pane has no lines to go to".to_owned()))
    }
}

impl<V: View> SearchHooks<V> for Absent {}

/// A view's side of [`Recordable`](crate::capability::Recordable).
pub trait RecordingHooks<V: View = Self> {
    fn secret_texts(&self, cx: &Context<V>) -> Vec<String> {
        Vec::new()
    }

    fn unrecorded_areas(&self, pane: &ResourcePane<V>) -> Vec<Rect> {
        Vec::new()
    }

    fn har(&self, from: Timestamp, to: Timestamp) -> Option<Export> {
        None
    }

    fn log_excerpts(&self, from: Option<Timestamp>, to: Timestamp) -> LogExcerpts {
        LogExcerpts::new()
    }

    fn is_replayed(&self) -> bool {
        false
    }
}

impl<V: View> RecordingHooks<V> for Absent {}

/// A view's side of [`Monitor`](crate::capability::Monitor).
pub trait MonitorHooks<V: View = Self> {
    fn problem_count(&self) -> usize {
        0
    }

    fn hidden_row_count(&self, cx: &Context<V>) -> usize {
        0
    }

    fn incidents(&self) -> Option<Arc<[Incident]>> {
        None
    }

    fn companions(&self) -> Option<Arc<Companions>> {
        None
    }
}

impl<V: View> MonitorHooks<V> for Absent {}

/// A view's side of [`RootViewAware`](crate::capability::RootViewAware).
pub trait RootViewHooks<V: View = Self> {
    fn is_restricted(&self) -> bool {
        false
    }

    fn root_view_changed(&mut self, cx: &mut Context<V>) -> Result<(), Refused> {
        Ok(())
    }
}

impl<V: View> RootViewHooks<V> for Absent {}

/// A view's side of [`Pane::screen`](crate::Pane::screen) and [`Scrollback`](crate::capability::Scrollback).
pub trait ScreenHooks<V: View = Self> {
    fn screen(&mut self, cx: &mut Context<V>) -> Option<&mut dyn Screen> {
        None
    }

    fn has_selection(&self) -> bool {
        false
    }

    fn is_scrolled(&self) -> bool {
        false
    }

    fn scroll(&self, cx: &Context<V>) -> Option<qd_ui::pane_frame::Scroll> {
        None
    }
}

impl<V: View> ScreenHooks<V> for Absent {}

/// The list of a view's optional links to the session, such as `SessionLinks::NONE.search().root_view()`.
pub struct SessionLinks<V: View> {
    pub(crate) search: Capability<V, dyn SearchHooks<V>>,
    pub(crate) recording: Capability<V, dyn RecordingHooks<V>>,
    pub(crate) monitor: Capability<V, dyn MonitorHooks<V>>,
    pub(crate) root_view: Capability<V, dyn RootViewHooks<V>>,
    pub(crate) screen: Capability<V, dyn ScreenHooks<V>>,
    pub(crate) lifecycle: Capability<V, dyn Lifecycle>,
}

impl<V: View> SessionLinks<V> {
    /// The list of a view that implements none of the traits.
    pub const NONE: Self = Self {
        search: Capability::new(|_| &Absent, |_| Absent::exclusive()),
        recording: Capability::new(|_| &Absent, |_| Absent::exclusive()),
        monitor: Capability::new(|_| &Absent, |_| Absent::exclusive()),
        root_view: Capability::new(|_| &Absent, |_| Absent::exclusive()),
        screen: Capability::new(|_| &Absent, |_| Absent::exclusive()),
        lifecycle: Capability::new(|_| &Absent, |_| Absent::exclusive()),
    };

    /// Adds the view's [`SearchHooks`].
    #[must_use]
    pub const fn search(mut self) -> Self
    where
        V: SearchHooks<V>,
    {
        self.search = Capability::new(|view| view, |view| view);
        self
    }

    /// Adds the view's [`RecordingHooks`].
    #[must_use]
    pub const fn recording(mut self) -> Self
    where
        V: RecordingHooks<V>,
    {
        self.recording = Capability::new(|view| view, |view| view);
        self
    }

    /// Adds the view's [`MonitorHooks`].
    #[must_use]
    pub const fn monitor(mut self) -> Self
    where
        V: MonitorHooks<V>,
    {
        self.monitor = Capability::new(|view| view, |view| view);
        self
    }

    /// Adds the view's [`RootViewHooks`].
    #[must_use]
    pub const fn root_view(mut self) -> Self
    where
        V: RootViewHooks<V>,
    {
        self.root_view = Capability::new(|view| view, |view| view);
        self
    }

    /// Adds the view's [`ScreenHooks`].
    #[must_use]
    pub const fn screen(mut self) -> Self
    where
        V: ScreenHooks<V>,
    {
        self.screen = Capability::new(|view| view, |view| view);
        self
    }

    /// Adds the view's [`Lifecycle`].
    #[must_use]
    pub const fn lifecycle(mut self) -> Self
    where
        V: Lifecycle,
    {
        self.lifecycle = Capability::new(|view| view, |view| view);
        self
    }
}
