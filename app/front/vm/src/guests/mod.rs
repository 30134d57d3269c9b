//! The pane that lists the machine's guests beside our own VMs.

mod actions;
pub(crate) mod describe;
mod feed;
mod forms;
mod output;
pub(crate) mod own;
mod view;
pub(crate) mod worker;

use std::{
    sync::{Arc, mpsc},
    time::{Duration, Instant},
};

use qd_core::Wake;
use qd_mux::PaneSpec;
use qd_os::blocking::BlockingCall;
use qd_pane::{
    Fronts, OpenContext, Pane, PaneKind, PaneTemplate, Refused, RootViewHooks, SessionHooks, SessionLinks, TimeMode,
    change::ChangeLog,
    choice::{Chooser, Target, TargetFinder, test_root},
    view::refused,
};
use qd_vm_external::Guest;
use qd_vm_host::vm::EngineChoice;

use feed::{Feed, Sources};
pub(crate) use view::guest_service;

pub(crate) const KIND: PaneKind = {
    let mut kind = PaneKind::threaded("guests", "this machine's QEMU, libvirt and Firecracker guests", open);
    kind.options = Some(&["below", "console"]);
    kind.templates = &[PaneTemplate {
        name: "guests",
        description: "List this machine's QEMU, libvirt and Firecracker guests",
        fields: &[],
    }];
    kind.time_mode = TimeMode::Recorded;
    kind.uses_root_view = true;
    kind
};

/// The longest time for which the first scan keeps the rows back, so that none slips under the selection.
const FIRST_SCAN_WAIT: Duration = Duration::from_secs(3);

type Context = qd_kit::Context<GuestsView>;

/// The reason why new guests are emulated, if they are, or why none can start.
type EngineNotice = Result<Option<String>, String>;

#[derive(Clone)]
enum Item {
    Guest(Arc<Guest>),
    /// An image, a form or the sample.
    Target(Target),
}

impl Item {
    /// Returns the key that the selection follows.
    fn key(&self) -> String {
        match self {
            Self::Guest(guest) => guest.id.clone(),
            Self::Target(target) => format!("{} {}", target.name, target.location),
        }
    }
}

struct GuestsView {
    sources: Sources,
    feed: Feed,
    guests: Vec<Arc<Guest>>,
    warnings: Vec<String>,
    is_restricted: bool,
    scanned_at: Option<Instant>,
    hidden_until: Option<Instant>,
    chooser: Option<Chooser>,
    fronts: Fronts,
    images: Vec<Target>,
    engine: EngineNotice,
    image_search: Option<BlockingCall<(Vec<Target>, EngineNotice)>>,
    /// The messages of operations that have not ended.
    pending: Vec<mpsc::Receiver<Result<String, String>>>,
    relay: Option<worker::ConsoleRelay>,
    /// The output of the one guest that the pane shows, if its options name one.
    tail: Option<output::ConsoleTail>,
    changes: ChangeLog,
    wake: Wake,
}

fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    let below = qd_pane::option(spec, "below").map(|dir| qd_pane::base_dir(spec).join(dir));
    let sources = Sources {
        root: below.or_else(test_root),
        sockets: context.session.sockets.clone(),
    };
    let mut view = GuestsView {
        feed: Feed::start(sources.clone(), Arc::clone(&context.wake)).map_err(refused)?,
        sources,
        guests: Vec::new(),
        warnings: Vec::new(),
        is_restricted: false,
        scanned_at: None,
        hidden_until: Some(Instant::now() + FIRST_SCAN_WAIT),
        chooser: context.chooser.clone(),
        fronts: context.fronts,
        images: Vec::new(),
        engine: Ok(None),
        image_search: None,
        pending: Vec::new(),
        relay: None,
        tail: qd_pane::option(spec, "console").map(output::ConsoleTail::new),
        changes: ChangeLog::new(context),
        wake: Arc::clone(&context.wake),
    };
    view.find_images().map_err(Refused)?;
    let mut pane = context.pane(view, spec)?;
    pane.refresh();
    Ok(Box::new(pane))
}

fn engine_notice() -> EngineNotice {
    let emulator = EngineChoice::Auto.emulator().map_err(|error| error.to_string())?;
    Ok(emulator.map(|emulator| emulator.to_string()))
}

impl GuestsView {
    fn find_images(&mut self) -> Result<(), String> {
        if self.chooser.is_some() && self.image_search.is_none() {
            let finders = Vec::from_iter(self.fronts.extensions::<TargetFinder>().filter(|it| it.kind == "vm"));
            let (find, wake) = (
                move || (finders.iter().flat_map(|it| (it.find)(None)).collect(), engine_notice()),
                Arc::clone(&self.wake),
            );
            let search = BlockingCall::start(find, move |_| wake());
            self.image_search = Some(search.map_err(|error| format!("cannot list the images: {error}"))?);
        }
        Ok(())
    }

    fn found(&self) -> impl Iterator<Item = Item> {
        let guests = self.guests.iter().cloned().map(Item::Guest);
        guests.chain(self.images.iter().cloned().map(Item::Target))
    }

    /// Returns the guest whose output replaces the list. Several with the name are listed instead.
    fn followed_guest(&self) -> Option<&Arc<Guest>> {
        match &self.guests[..] {
            [only] if self.tail.is_some() => Some(only),
            _ => None,
        }
    }

    fn collect_results(&mut self, cx: &mut Context) {
        if let Some((at, inventory)) = self.feed.take() {
            self.guests = inventory.guests.into_iter().map(Arc::new).collect();
            (self.warnings, self.is_restricted, self.scanned_at) =
                (inventory.warnings, inventory.is_restricted, Some(at));
            if let Some(tail) = &mut self.tail {
                self.guests.retain(|guest| guest.is_named(&tail.name));
                if let [guest] = &self.guests[..] {
                    tail.refresh(Arc::clone(guest), self.sources.sockets.clone(), Arc::clone(&self.wake));
                }
            }
        }
        self.tail.iter_mut().for_each(output::ConsoleTail::poll);
        if let Some((images, engine)) = self.image_search.as_ref().and_then(BlockingCall::try_take) {
            (self.images, self.engine, self.image_search) = (images, engine, None);
        }
        self.pending.retain(|pending| {
            let Ok(result) = pending.try_recv() else { return true };
            cx.report(result);
            self.feed.refresh();
            false
        });
        let Some(rest) = self.hidden_until.map(|at| at.saturating_duration_since(Instant::now())) else {
            return;
        };
        if !rest.is_zero() && (self.scanned_at.is_none() || self.image_search.is_some()) {
            return cx.redraw_in(rest);
        }
        self.hidden_until = None;
        let configured = self.chooser.as_ref().map(|it| Item::Target(it.configured()));
        if let Some(first) = self.found().next().or(configured) {
            cx.select(first.key());
        }
    }
}

impl SessionHooks for GuestsView {
    const LINKS: SessionLinks<Self> = SessionLinks::NONE.root_view();

    /// Keeps the summary of a folded pane current.
    fn poll_events(&mut self, cx: &mut Context) {
        if self.tail.is_some() {
            self.collect_results(cx);
        }
    }
}

impl RootViewHooks for GuestsView {
    fn is_restricted(&self) -> bool {
        self.is_restricted
    }

    fn root_view_changed(&mut self, _: &mut Context) -> Result<(), Refused> {
        self.relay = None;
        self.feed.refresh();
        Ok(())
    }
}
