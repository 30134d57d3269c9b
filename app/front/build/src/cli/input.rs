//! The standard input of a headless build, which goes to its interactive tasks.

use std::io::{self, BufRead, Read};
use std::sync::{Once, OnceLock};

use qd_build::Update;
use qd_build_graph::{InputMode, Operation, ProcessControl};

use super::POLL_INTERVAL;

/// The longest line that a terminal accepts.
const MAX_LINE_SIZE: u64 = 4095;
/// The character with which a terminal reports the end of input.
const END_OF_INPUT: u8 = 4;

/// The reader of standard input. It starts with the first interactive task, so other builds leave the input alone.
pub(super) struct Forwarder {
    control: OnceLock<ProcessControl>,
    start: Once,
}

impl Default for Forwarder {
    fn default() -> Self {
        Self {
            control: OnceLock::new(),
            start: Once::new(),
        }
    }
}

impl Forwarder {
    pub(super) fn connect(&self, control: ProcessControl) {
        self.control.get_or_init(|| control);
    }

    pub(super) fn observe(&self, update: Update<'_>) {
        if let (Update::Started(task), Some(control)) = (update, self.control.get())
            && matches!(&task.action.operation, Operation::Run(command) if command.input == InputMode::Terminal)
        {
            let control = control.clone();
            self.start
                .call_once(|| drop(std::thread::Builder::new().spawn(move || forward(&control))));
        }
    }
}

/// Sends each line to the interactive task that started first. At the end of input, each task gets that in turn.
fn forward(control: &ProcessControl) {
    loop {
        let mut line = Vec::new();
        let length = io::stdin().lock().take(MAX_LINE_SIZE).read_until(b'\n', &mut line);
        if length.unwrap_or(0) == 0 {
            line = vec![END_OF_INPUT];
            std::thread::sleep(POLL_INTERVAL);
        }
        let mut rest = &line[..];
        while !rest.is_empty() {
            match control.interactive_action().map(|id| control.write(&id, rest)) {
                Some(Ok(length @ 1..)) => rest = &rest[length..],
                _ => std::thread::sleep(POLL_INTERVAL),
            }
        }
    }
}
