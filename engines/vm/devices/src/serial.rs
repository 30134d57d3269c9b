//! A 16550A UART on COM1.
//!
//! Transmission is immediate, so the holding register is always empty and the guest never waits. Input moves from a
//! bounded host-side backlog into the 16-byte FIFO as the guest reads, so there are no overruns. Interrupts are
//! edge-triggered and raised whenever an enabled condition arises. As on real hardware, reading the IIR clears the
//! transmitter interrupt.
//!
//! The modem lines carry the terminal's size, so that nothing is typed. While the guest sets OUT1, which a PC leaves
//! unconnected, a low DSR means that RI holds a bit. Clearing OUT1 consumes it. A message is one bit of padding, 16 of
//! rows and 16 of columns, highest first. It may interrupt another, so the guest uses the last 32 bits.
//!
//! Reference: National Semiconductor's PC16550D data sheet.

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::Interrupt;

/// The first of its eight ports.
pub const PORT: u16 = 0x3f8;
/// The interrupt number.
pub const IRQ: u32 = 4;
/// Bytes the receiver holds while its FIFO is on.
pub const FIFO: usize = 16;
/// Capacity of the host-side input backlog in bytes.
pub const BACKLOG: usize = 64 << 10;
const MAX_POLLED_BYTES: usize = 64 << 10;
/// The length of a size message. The padding absorbs the acknowledgement of an interrupted message's bit.
const SIZE_BITS: u8 = 33;

const IER_RECEIVED: u8 = 0x01;
const IER_EMPTY: u8 = 0x02;
const IER_LINE: u8 = 0x04;
const IER_MODEM: u8 = 0x08;
const LSR_READY: u8 = 0x01;
const LSR_BREAK: u8 = 0x10;
const LSR_EMPTY: u8 = 0x60;
const LCR_LATCH: u8 = 0x80;
const MCR_OUT1: u8 = 0x04;
const MCR_LOOP: u8 = 0x10;
const MSR_DSR: u8 = 0x20;
const MSR_RI: u8 = 0x40;
const FCR_ON: u8 = 0x01;
const FCR_CLEAR_RECEIVER: u8 = 0x02;

/// A sink for transmitted bytes. It runs on the vCPU thread and must not block.
pub trait Output: Send {
    /// Receives one byte.
    fn put(&mut self, byte: u8);
}

impl<F: FnMut(u8) + Send> Output for F {
    fn put(&mut self, byte: u8) {
        self(byte);
    }
}

/// The UART's snapshot state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    ier: u8,
    lcr: u8,
    mcr: u8,
    scratch: u8,
    latch: u16,
    fifo_on: bool,
    trigger: u8,
    empty_pending: bool,
    line_break: bool,
    modem_delta: u8,
    received: Vec<u8>,
    backlog: Vec<u8>,
}

/// Output that was sent with the UART's interrupts disabled. Linux sends its own messages that way, but not the output
/// of programs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PolledOutput {
    /// The newest bytes, at most 64 KiB.
    pub bytes: VecDeque<u8>,
    /// The number of bytes that were sent with interrupts since the last polled one.
    pub later_bytes: u64,
}

/// The serial port.
pub struct Serial {
    state: State,
    received: VecDeque<u8>,
    backlog: VecDeque<u8>,
    irq: Arc<dyn Interrupt>,
    out: Box<dyn Output>,
    polled: PolledOutput,
    window_size: u64,
    /// The number of bits of `window_size` that the guest has yet to read.
    unread_bits: u8,
}

impl std::fmt::Debug for Serial {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Serial")
            .field("state", &self.state)
            .field("backlog", &self.backlog.len())
            .finish()
    }
}

impl Serial {
    /// Creates a UART in its reset state, at 9600 baud.
    pub fn new(irq: Arc<dyn Interrupt>, out: Box<dyn Output>) -> Serial {
        Serial {
            state: State {
                lcr: 3,
                mcr: 8,
                latch: 12,
                trigger: 1,
                ..State::default()
            },
            received: VecDeque::new(),
            backlog: VecDeque::new(),
            irq,
            out,
            polled: PolledOutput::default(),
            window_size: 0,
            unread_bits: 0,
        }
    }

    /// Offers the terminal's size on the modem lines. A guest that does not request it notices nothing.
    pub fn set_window_size(&mut self, rows: u16, columns: u16) {
        let size = u64::from(rows) << 16 | u64::from(columns);
        if size != self.window_size {
            (self.window_size, self.unread_bits) = (size, SIZE_BITS);
        }
    }

    /// Returns the polled output since the last call.
    pub fn take_polled_output(&mut self) -> PolledOutput {
        PolledOutput {
            bytes: std::mem::take(&mut self.polled.bytes),
            later_bytes: self.polled.later_bytes,
        }
    }

    /// Queues input for the guest and returns the number of bytes accepted. The caller retries the rest.
    pub fn input(&mut self, bytes: &[u8]) -> usize {
        let taken = bytes.len().min(self.room());
        self.backlog.extend(bytes.iter().take(taken));
        self.fill();
        taken
    }

    /// Returns how many bytes [`Serial::input`] can accept now.
    pub fn room(&self) -> usize {
        BACKLOG.saturating_sub(self.backlog.len())
    }

    /// Signals a break condition.
    pub fn line_break(&mut self) {
        self.state.line_break = true;
        if self.received.len() < self.capacity() {
            self.received.push_back(0);
        }
        if self.state.ier & (IER_LINE | IER_RECEIVED) != 0 {
            self.irq.raise();
        }
    }

    fn capacity(&self) -> usize {
        if self.state.fifo_on { FIFO } else { 1 }
    }

    fn fill(&mut self) {
        if self.state.mcr & MCR_LOOP != 0 {
            return;
        }
        let free = self.capacity().saturating_sub(self.received.len());
        let n = free.min(self.backlog.len());
        self.received.extend(self.backlog.drain(..n));
        // Below the trigger level a real UART waits for a timeout. This one interrupts at once.
        if n > 0 && self.state.ier & IER_RECEIVED != 0 {
            self.irq.raise();
        }
    }

    fn identify(&mut self) -> u8 {
        let s = &mut self.state;
        let fifos = if s.fifo_on { 0xc0 } else { 0 };
        let what = if s.ier & IER_LINE != 0 && s.line_break {
            0x06
        } else if s.ier & IER_RECEIVED != 0 && !self.received.is_empty() {
            if self.received.len() >= usize::from(s.trigger) || !s.fifo_on {
                0x04
            } else {
                0x0c
            }
        } else if s.ier & IER_EMPTY != 0 && s.empty_pending {
            s.empty_pending = false;
            0x02
        } else if s.ier & IER_MODEM != 0 && s.modem_delta != 0 {
            0x00
        } else {
            0x01
        };
        fifos | what
    }

    fn modem(&self) -> u8 {
        let mcr = self.state.mcr;
        if mcr & MCR_LOOP == 0 {
            // Carrier, ready, clear to send.
            return 0xb0;
        }
        // In loopback mode the four outputs drive the inputs.
        (mcr & 0x02) << 3 | (mcr & 0x01) << 5 | (mcr & 0x0c) << 4
    }

    /// Returns the modem lines that the current bit of the window size inverts.
    fn size_lines(&self) -> u8 {
        if self.unread_bits == 0 || self.state.mcr & (MCR_OUT1 | MCR_LOOP) != MCR_OUT1 {
            0
        } else if self.window_size >> (self.unread_bits - 1) & 1 == 0 {
            MSR_DSR
        } else {
            MSR_DSR | MSR_RI
        }
    }

    /// Handles a read of the port at `offset` from [`PORT`].
    pub fn read(&mut self, offset: u16) -> u8 {
        let latch = self.state.lcr & LCR_LATCH != 0;
        match offset {
            0 if latch => self.state.latch.to_le_bytes()[0],
            1 if latch => self.state.latch.to_le_bytes()[1],
            0 => {
                let byte = self.received.pop_front().unwrap_or(0);
                self.fill();
                byte
            }
            1 => self.state.ier,
            2 => self.identify(),
            3 => self.state.lcr,
            4 => self.state.mcr,
            5 => {
                let ready = if self.received.is_empty() { 0 } else { LSR_READY };
                let broken = if self.state.line_break { LSR_BREAK } else { 0 };
                self.state.line_break = false;
                LSR_EMPTY | ready | broken
            }
            6 => (self.modem() ^ self.size_lines()) | std::mem::take(&mut self.state.modem_delta),
            7 => self.state.scratch,
            _ => 0xff,
        }
    }

    /// Handles a write to the port at `offset` from [`PORT`].
    pub fn write(&mut self, offset: u16, value: u8) {
        let latch = self.state.lcr & LCR_LATCH != 0;
        let [low, high] = self.state.latch.to_le_bytes();
        match offset {
            0 if latch => self.state.latch = u16::from_le_bytes([value, high]),
            1 if latch => self.state.latch = u16::from_le_bytes([low, value]),
            0 => self.transmit(value),
            1 => self.enable(value & 0x0f),
            2 => self.control_fifo(value),
            3 => self.state.lcr = value,
            4 => self.control_modem(value & 0x1f),
            7 => self.state.scratch = value,
            _ => {}
        }
    }

    fn track_output(&mut self, byte: u8) {
        if self.state.ier != 0 {
            self.polled.later_bytes += 1;
            return;
        }
        if self.polled.bytes.len() >= MAX_POLLED_BYTES {
            self.polled.bytes.pop_front();
        }
        self.polled.bytes.push_back(byte);
        self.polled.later_bytes = 0;
    }

    fn transmit(&mut self, byte: u8) {
        if self.state.mcr & MCR_LOOP == 0 {
            self.track_output(byte);
            self.out.put(byte);
        } else if self.received.len() < self.capacity() {
            self.received.push_back(byte);
            if self.state.ier & IER_RECEIVED != 0 {
                self.irq.raise();
            }
        }
        self.state.empty_pending = true;
        if self.state.ier & IER_EMPTY != 0 {
            self.irq.raise();
        }
    }

    fn enable(&mut self, ier: u8) {
        let more = ier & !self.state.ier;
        self.state.ier = ier;
        if more & IER_EMPTY != 0 {
            // The holding register is always empty, so enabling this interrupt triggers it.
            self.state.empty_pending = true;
        }
        let received = more & IER_RECEIVED != 0 && !self.received.is_empty();
        if received || more & IER_EMPTY != 0 || (more & IER_MODEM != 0 && self.state.modem_delta != 0) {
            self.irq.raise();
        }
    }

    fn control_fifo(&mut self, value: u8) {
        let on = value & FCR_ON != 0;
        // A real UART also empties it when it is turned on. That would lose the first byte typed while a guest boots.
        if on && value & FCR_CLEAR_RECEIVER != 0 || !on && self.state.fifo_on {
            self.received.clear();
        }
        self.state.fifo_on = on;
        self.state.trigger = match value >> 6 {
            0 => 1,
            1 => 4,
            2 => 8,
            _ => 14,
        };
        self.fill();
    }

    fn control_modem(&mut self, value: u8) {
        if value & MCR_OUT1 == 0 && self.size_lines() != 0 {
            self.unread_bits -= 1;
        }
        let before = self.modem();
        self.state.mcr = value;
        let changed = before ^ self.modem();
        self.state.modem_delta |= changed >> 4;
        if changed != 0 && self.state.ier & IER_MODEM != 0 {
            self.irq.raise();
        }
        self.fill();
    }

    /// Returns the snapshot state.
    pub fn save(&self) -> State {
        State {
            received: self.received.iter().copied().collect(),
            backlog: self.backlog.iter().copied().collect(),
            ..self.state.clone()
        }
    }

    /// Restores a snapshot state. Oversized buffers are truncated.
    pub fn restore(&mut self, state: &State) {
        self.received = state.received.iter().copied().take(FIFO).collect();
        self.backlog = state.backlog.iter().copied().take(BACKLOG).collect();
        self.state = State {
            received: Vec::new(),
            backlog: Vec::new(),
            ..state.clone()
        };
        if !self.received.is_empty() && self.state.ier & IER_RECEIVED != 0 {
            self.irq.raise();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    fn port() -> (Serial, Arc<AtomicU32>, Arc<Mutex<Vec<u8>>>) {
        let (n, out) = (Arc::new(AtomicU32::new(0)), Arc::new(Mutex::new(Vec::new())));
        let (m, sink) = (Arc::clone(&n), Arc::clone(&out));
        let irq = Arc::new(move || {
            m.fetch_add(1, Ordering::Relaxed);
        });
        let put = move |b| sink.lock().unwrap().push(b);
        (Serial::new(irq, Box::new(put)), n, out)
    }

    #[test]
    fn the_newest_size_arrives_wherever_it_interrupts_another() {
        for interrupted_at in 0..SIZE_BITS {
            let (mut s, interrupts, _) = port();
            s.set_window_size(24, 80);
            assert_eq!((s.read(6), s.read(5) & LSR_READY), (0xb0, 0), "not requested");
            let (mut size, mut count) = (0_u32, 0);
            s.write(4, MCR_OUT1);
            while s.read(6) & MSR_DSR == 0 {
                size = size << 1 | u32::from(s.read(6) & MSR_RI != 0);
                if count == interrupted_at {
                    s.set_window_size(0x8001, 0x1235);
                }
                count += 1;
                s.write(4, 0);
                s.write(4, MCR_OUT1);
            }
            assert_eq!((size, interrupts.load(Ordering::Relaxed)), (0x8001_1235, 0));
        }
    }

    #[test]
    fn output_raises_one_interrupt() {
        let (mut s, n, out) = port();
        s.write(0, b'a');
        assert_eq!(n.load(Ordering::Relaxed), 0);
        assert_eq!(s.read(5), 0x60);
        s.write(1, 0x02);
        assert_eq!(n.load(Ordering::Relaxed), 1, "asked while it is empty");
        assert_eq!(s.read(2), 0x02);
        assert_eq!(s.read(2), 0x01, "told once");
        s.write(0, b'b');
        assert_eq!(s.read(2), 0x02);
        assert_eq!(*out.lock().unwrap(), b"ab");
    }

    #[test]
    fn input_waits_for_room_and_nothing_is_lost() {
        let (mut s, n, _) = port();
        s.write(2, 0xc1);
        s.write(1, 1);
        let sent: Vec<u8> = (0..100).collect();
        assert_eq!(s.input(&sent), 100);
        assert!(n.load(Ordering::Relaxed) > 0);
        assert_eq!(s.read(2), 0xc4);
        let mut got = Vec::new();
        while s.read(5) & 1 != 0 {
            got.push(s.read(0));
        }
        assert_eq!(got, sent);
        assert_eq!(s.read(2), 0xc1);
        assert_eq!(
            s.input(&[0; BACKLOG + 100]),
            BACKLOG,
            "the FIFO takes of the backlog afterwards"
        );
        assert_eq!(s.room(), FIFO);
    }

    #[test]
    fn without_fifo_one_byte_at_a_time() {
        let (mut s, n, _) = port();
        s.write(1, 1);
        s.input(b"xyz");
        assert_eq!((s.read(2), s.read(0)), (0x04, b'x'));
        assert_eq!(n.load(Ordering::Relaxed), 2, "one for each that comes in");
        s.write(2, 1);
        assert_eq!(s.read(0), b'y', "turning the FIFO on keeps the waiting byte");
        s.write(2, 3);
        assert_eq!(s.read(5) & 1, 0, "the guest can clear it");
    }

    #[test]
    fn the_latch_hides_data_and_enable() {
        let (mut s, _, out) = port();
        s.write(3, 0x83);
        s.write(0, 0x34);
        s.write(1, 0x12);
        assert_eq!((s.read(0), s.read(1)), (0x34, 0x12));
        s.write(3, 3);
        assert_eq!((s.read(1), s.read(3)), (0, 3));
        s.write(7, 0x5a);
        assert_eq!(s.read(7), 0x5a);
        assert_eq!(s.read(9), 0xff);
        assert!(out.lock().unwrap().is_empty());
    }

    #[test]
    fn the_loop_as_drivers_probe_it() {
        let (mut s, _, out) = port();
        s.write(4, 0x1a);
        assert_eq!(s.read(6) & 0xf0, 0x90);
        s.write(0, b'q');
        assert_eq!(s.read(0), b'q');
        s.input(b"later");
        assert_eq!(s.read(5) & 1, 0);
        s.write(4, 0x08);
        assert_eq!(s.read(0), b'l');
        assert!(out.lock().unwrap().is_empty());
    }

    #[test]
    fn state_survives_a_restore() {
        let (mut s, _, _) = port();
        s.write(2, 1);
        s.write(1, 5);
        s.input(b"0123456789abcdefghij");
        s.read(0);
        let saved = s.save();
        let (mut t, n, _) = port();
        t.restore(&saved);
        assert_eq!(n.load(Ordering::Relaxed), 1);
        let mut got = Vec::new();
        while t.read(5) & 1 != 0 {
            got.push(t.read(0));
        }
        assert_eq!(got, b"123456789abcdefghij");
        t.line_break();
        assert_eq!(t.read(2) & 0x0f, 0x06);
        assert_eq!(t.read(5) & 0x11, 0x11);
        assert_eq!(t.read(5) & 0x10, 0);
    }
}
