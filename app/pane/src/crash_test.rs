//! The `test` kind, which crashes on request so that crash handling can be tested on the real binary.

use std::time::Duration;

use qd_core::{
    Handle, Schema, SourceId, WakeGuard,
    supervise::{Context, Engine, EngineHandle, Policy, Restart},
};
use qd_kit::{ActionSpec, BodyHooks, Canvas, Tab, View, ViewHooks};
use qd_mux::PaneSpec;
use qd_tty::Rect;
use qd_ui::Role;

use crate::{Cursor, Focus, Pane, PaneKind, Refused, SessionHooks, kind::OpenContext};

pub(crate) const KIND: PaneKind = PaneKind::threaded("test", "counts, and crashes on p (engine) and d (drawing)", open);

fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    let source = SourceId::new(spec.name.as_deref().unwrap_or("test"));
    let policy = Policy {
        restart: Restart::Never,
        ..Policy::default()
    };
    let handle = context
        .supervisor
        .start::<TestEngine>(source, (), policy)
        .map_err(|e| Refused(e.to_string()))?;
    context.publish(&handle);
    let view = TestView {
        _guard: handle.on_change(context.wake.clone()),
        handle,
        panics_in_draw: false,
    };
    Ok(Box::new(context.pane(view, spec)?))
}

/// Counts, and panics on request.
struct TestEngine;

enum TestCommand {
    Panic,
}

/// Never returned, since the engine only panics.
#[derive(Debug, thiserror::Error)]
#[error("the test engine failed")]
struct TestError;

impl Engine for TestEngine {
    type Config = ();
    type Command = TestCommand;
    type Reply = ();
    type Snapshot = u64;
    type Error = TestError;
    const KIND: &'static str = "test";

    fn schema() -> Schema {
        Schema::default()
    }

    async fn run((): (), mut cx: Context<Self>) -> Result<(), TestError> {
        let mut ticks = tokio::time::interval(Duration::from_millis(100));
        let mut n = 0u64;
        cx.running();
        loop {
            tokio::select! {
                _ = ticks.tick() => {
                    n += 1;
                    cx.publish(n);
                }
                request = cx.next() => match request {
                    None => return Ok(()),
                    Some(r) => match r.command {
                        TestCommand::Panic => deliberate("requested panic in the test engine"),
                    },
                },
            }
        }
    }
}

#[expect(clippy::panic, reason = "the test kind exists to panic")]
fn deliberate(why: &str) -> ! {
    panic!("{why}")
}

struct TestView {
    handle: EngineHandle<TestEngine>,
    panics_in_draw: bool,
    _guard: WakeGuard,
}

#[derive(Clone)]
enum Crash {
    Engine,
    Drawing,
}

impl View for TestView {
    type Item = ();
    type Action = Crash;
    const KIND: &'static str = "test";
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.body();

    fn title(&self, _: &qd_kit::Context<Self>) -> String {
        "test".to_owned()
    }

    fn tabs(&self) -> &[Tab] {
        const TABS: &[Tab] = &[Tab::custom("count")];
        TABS
    }

    fn engine(&self) -> Option<&dyn Handle> {
        Some(&self.handle)
    }

    fn actions(&self, _: &qd_kit::Context<Self>) -> Vec<ActionSpec<Crash>> {
        vec![
            ActionSpec::new("p", "panic in the engine", Crash::Engine),
            ActionSpec::new("d", "panic while drawing", Crash::Drawing),
        ]
    }

    fn perform(&mut self, crash: Crash, _: &mut qd_kit::Context<Self>) -> Result<(), String> {
        match crash {
            Crash::Engine => drop(self.handle.call(TestCommand::Panic)),
            Crash::Drawing => self.panics_in_draw = true,
        }
        Ok(())
    }
}

impl BodyHooks for TestView {
    fn draw_body(&mut self, canvas: &mut Canvas<'_>, area: Rect, _: Focus, _: &mut qd_kit::Context<Self>) -> Cursor {
        if std::mem::take(&mut self.panics_in_draw) {
            deliberate("requested panic while drawing the test pane");
        }
        canvas.paragraph(area, &format!("count {}\nrunning", self.handle.snapshot()), Role::Text);
        None
    }
}

impl SessionHooks for TestView {}

impl Drop for TestView {
    fn drop(&mut self) {
        // Dropping the future does not cancel the shutdown.
        drop(self.handle.shutdown(Duration::from_secs(1)));
    }
}
