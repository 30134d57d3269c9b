//! A minimal i8042 keyboard controller, for reset and Ctrl-Alt-Del.
//!
//! Writing 0xfe to the command port pulses the CPU reset line, which is how a Linux guest with `reboot=k` shuts down.
//! Scan codes wait in a small queue and raise an interrupt if the guest has enabled it.

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::Interrupt;

/// The data port. The command port is at offset 4.
pub const PORT: u16 = 0x60;
/// The interrupt number.
pub const IRQ: u32 = 1;
const QUEUE_CAPACITY: usize = 16;

const STATUS_OUT_FULL: u8 = 0x01;
const STATUS_SYSTEM: u8 = 0x04;
const STATUS_COMMAND: u8 = 0x08;
const STATUS_KEYBOARD_ON: u8 = 0x10;
const CONTROL_IRQ1: u8 = 0x01;
const CONTROL_SYSTEM: u8 = 0x04;

/// The effect of a port write on the machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortEffect {
    /// Nothing.
    Nothing,
    /// A reset, which stops the machine.
    Reset,
}

/// The controller's snapshot state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    control: u8,
    outport: u8,
    command: u8,
    queue: Vec<u8>,
}

/// The keyboard controller.
pub struct I8042 {
    control: u8,
    outport: u8,
    // The command whose argument is written next to the data port; 0 for none.
    command: u8,
    queue: VecDeque<u8>,
    irq: Arc<dyn Interrupt>,
}

impl std::fmt::Debug for I8042 {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("I8042")
            .field("control", &self.control)
            .field("waiting", &self.queue.len())
            .finish()
    }
}

impl I8042 {
    /// Creates a controller in its reset state.
    pub fn new(irq: Arc<dyn Interrupt>) -> I8042 {
        I8042 {
            control: CONTROL_SYSTEM | CONTROL_IRQ1,
            outport: 0,
            command: 0,
            queue: VecDeque::new(),
            irq,
        }
    }

    /// Handles a read of the port at `offset` from [`PORT`].
    pub fn read(&mut self, offset: u16) -> u8 {
        match offset {
            0 => {
                let byte = self.queue.pop_front().unwrap_or(0);
                if !self.queue.is_empty() {
                    self.interrupt();
                }
                byte
            }
            4 => {
                let full = if self.queue.is_empty() { 0 } else { STATUS_OUT_FULL };
                STATUS_SYSTEM | STATUS_COMMAND | STATUS_KEYBOARD_ON | full
            }
            1 => 0x20,
            _ => 0xff,
        }
    }

    /// Handles a write to the port at `offset` from [`PORT`].
    pub fn write(&mut self, offset: u16, value: u8) -> PortEffect {
        match (offset, self.command) {
            (4, _) => {
                self.command = 0;
                match value {
                    0xfe => return PortEffect::Reset,
                    0x20 => self.push_output(self.control),
                    0xd0 => self.push_output(self.outport),
                    // Self tests of controller and keyboard line.
                    0xaa => self.push_output(0x55),
                    0xab => self.push_output(0),
                    0x60 | 0xd1..=0xd4 => self.command = value,
                    _ => {}
                }
            }
            (0, 0x60) => (self.control, self.command) = (value, 0),
            (0, 0xd1) => (self.outport, self.command) = (value, 0),
            (0, 0xd2) => {
                self.command = 0;
                self.push_output(value);
            }
            (0, 0) => {
                // The keyboard acknowledges every command, and reports a passed self-test after a reset.
                self.push_output(0xfa);
                if value == 0xff {
                    self.push_output(0xaa);
                }
            }
            (0, _) => self.command = 0,
            _ => {}
        }
        PortEffect::Nothing
    }

    /// Queues Ctrl-Alt-Del. Returns false if the queue is full.
    pub fn ctrl_alt_del(&mut self) -> bool {
        const KEYS: [u8; 3] = [0x14, 0x11, 0x71];
        if self.queue.len() + KEYS.len() > QUEUE_CAPACITY {
            return false;
        }
        self.queue.extend(KEYS);
        self.interrupt();
        true
    }

    fn push_output(&mut self, byte: u8) {
        if self.queue.len() < QUEUE_CAPACITY {
            self.queue.push_back(byte);
            self.interrupt();
        }
    }

    fn interrupt(&self) {
        if self.control & CONTROL_IRQ1 != 0 {
            self.irq.raise();
        }
    }

    /// Returns the snapshot state.
    pub fn save(&self) -> State {
        State {
            control: self.control,
            outport: self.outport,
            command: self.command,
            queue: self.queue.iter().copied().collect(),
        }
    }

    /// Restores a snapshot state. An oversized queue is truncated.
    pub fn restore(&mut self, state: &State) {
        (self.control, self.outport, self.command) = (state.control, state.outport, state.command);
        self.queue = state.queue.iter().copied().take(QUEUE_CAPACITY).collect();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[test]
    fn reset_and_keys() {
        let n = Arc::new(AtomicU32::new(0));
        let m = Arc::clone(&n);
        let mut k = I8042::new(Arc::new(move || {
            m.fetch_add(1, Ordering::Relaxed);
        }));
        assert_eq!(k.read(4) & 1, 0);
        assert_eq!(k.write(4, 0xfe), PortEffect::Reset);
        assert!(k.ctrl_alt_del());
        assert_eq!(n.load(Ordering::Relaxed), 1);
        let saved = k.save();
        assert_eq!([k.read(0), k.read(0), k.read(0), k.read(0)], [0x14, 0x11, 0x71, 0]);
        k.restore(&saved);
        assert_eq!(k.read(4) & 1, 1);
        (0..3).for_each(|_| {
            k.read(0);
        });
        // The guest turns the interrupt off and reads the control byte.
        k.write(4, 0x60);
        k.write(0, 0);
        k.write(4, 0x20);
        let before = n.load(Ordering::Relaxed);
        assert_eq!(k.read(0), 0);
        (0..9).for_each(|_| {
            k.ctrl_alt_del();
        });
        assert_eq!(n.load(Ordering::Relaxed), before);
        assert!(k.queue.len() <= QUEUE_CAPACITY);
    }
}
