//! Measures a log pane's draw and key times while a filter is evaluated.
//!
//! `log_draws FILE FILTER` opens FILE, waits for its index, types the filter and draws 60 times a second for six
//! seconds. It prints the median, 99th percentile and maximum in microseconds. On a busy machine, use the CPU time.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a measurement may fail loudly"
)]

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use qd_frame::Frame;
use qd_mux::PaneSpec;
use qd_pane::{Engine, Focus, Fronts, Pane, PaneContext, PaneRegistry, TestKinds};
use qd_tty::{InputEvent, Key, KeyEvent, Mods, Rect, Size};
use qd_ui::{Glyphs, ResolvedTheme, Theme};

const FRONTS: Fronts = Fronts::new(&[Engine::new("logs", &[], &[qd_front_logs::FRONT])]);

fn report(name: &str, mut all: Vec<u128>) {
    all.sort_unstable();
    if let (Some(last), Some(middle), Some(high)) = (all.last(), all.get(all.len() / 2), all.get(all.len() * 99 / 100))
    {
        println!(
            "{name}: {} samples, median {middle}, p99 {high}, max {last} \u{b5}s",
            all.len()
        );
    }
}

/// Returns this thread's CPU time in nanoseconds.
fn on_cpu() -> u128 {
    let t = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    t.tv_sec as u128 * 1_000_000_000 + t.tv_nsec as u128
}

fn main() {
    let mut args = std::env::args().skip(1);
    let (file, filter) = (args.next().expect("a file"), args.next().expect("a filter"));
    let size = Size::new(200, 60);
    let mut spec = PaneSpec {
        kind: "logs".to_owned(),
        ..PaneSpec::default()
    };
    spec.args.insert("path".to_owned(), file);
    let state = std::env::temp_dir().join(format!("log-draws-{}", std::process::id()));
    spec.args.insert("state".to_owned(), state.display().to_string());
    let factories = PaneRegistry::new(
        FRONTS,
        Arc::new(|| {}),
        TestKinds::Hidden,
        PaneContext::default(),
        qd_kit::TimeCursor::default(),
    );
    let mut pane = factories
        .make(&spec, size, &factories.bus().outlet("logs"))
        .expect("it opens");
    pane.resize(size);
    let theme = Theme::builtin("mono").expect("it ships");
    let resolved = ResolvedTheme::new(&theme, qd_frame::ColorDepth::Mono, Glyphs::Unicode);
    let mut frame = Frame::new(size);
    let area = Rect::new(0, 0, size.cols, size.rows);
    let mut busy = Vec::new();
    let mut draw = |pane: &mut Box<dyn Pane>| {
        let (started, before) = (Instant::now(), on_cpu());
        pane.draw(&mut frame, area, &resolved, Focus::Focused);
        busy.push((on_cpu() - before) / 1000);
        started.elapsed().as_micros()
    };
    while pane.status().contains("indexing") {
        draw(&mut pane);
        std::thread::sleep(Duration::from_millis(16));
    }
    let key = |pane: &mut Box<dyn Pane>, key: Key| {
        let started = Instant::now();
        pane.input(&InputEvent::Key(KeyEvent::new(key, Mods::empty())));
        started.elapsed().as_micros()
    };
    let (mut keys, mut draws) = (Vec::new(), Vec::new());
    for c in std::iter::once('/').chain(filter.chars()) {
        keys.push(key(&mut pane, Key::Char(c)));
        draws.push(draw(&mut pane));
        std::thread::sleep(Duration::from_millis(16));
    }
    keys.push(key(&mut pane, Key::Enter));
    let started = Instant::now();
    // Evaluation normally ends before the last second.
    while started.elapsed() < Duration::from_secs(6) {
        draws.push(draw(&mut pane));
        if draws.len() % 10 == 0 {
            keys.push(key(&mut pane, Key::Up));
        }
        std::thread::sleep(Duration::from_millis(16));
    }
    println!("{}", pane.status());
    report("keys", keys);
    report("draws", draws);
    report("draws, CPU time", busy);
    let _gone = std::fs::remove_dir_all(state);
}
