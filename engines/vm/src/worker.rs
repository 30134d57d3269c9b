//! The thread on which a machine's devices work.
//!
//! It sleeps in epoll until a queue's event, something from outside (a frame, a connection), a deadline of a device, or a
//! word of the machine's owner. While the machine is paused it touches no guest memory.

use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use qd_vm_devices::Memory;
use vmm_sys_util::epoll::{ControlOperation, Epoll, EpollEvent, EventSet};
use vmm_sys_util::eventfd::EventFd;

use crate::VmError;
use crate::copy::Copy;
use crate::error::system;
use crate::vcpu::Wanted;
use crate::wiring::Bus;

/// Data of epoll's entries: the owner's word, the console's copy, and otherwise a queue: its device, its index, and whether
/// it is woken from outside.
const WORD: u64 = u64::MAX;
const COPY: u64 = u64::MAX - 1;
const OUTSIDE: u64 = 1 << 48;
/// Queues of one device that follow from each other, before others have their turn.
const ROUNDS: usize = 16;

/// How the worker is told.
pub(crate) struct Control {
    wanted: Mutex<(Wanted, bool)>,
    changed: Condvar,
    event: EventFd,
}

impl Control {
    pub(crate) fn new() -> Result<Control, VmError> {
        Ok(Control {
            wanted: Mutex::new((Wanted::Pause, false)),
            changed: Condvar::new(),
            event: crate::wiring::eventfd()?,
        })
    }

    /// Says what is wanted, and waits until a pause has begun.
    pub(crate) fn want(&self, what: Wanted) {
        let mut wanted = self.wanted.lock();
        if wanted.0 != Wanted::Stop {
            wanted.0 = what;
        }
        self.changed.notify_all();
        let _ = self.event.write(1);
        while what == Wanted::Pause && wanted.0 == Wanted::Pause && !wanted.1 {
            self.changed.wait(&mut wanted);
        }
    }

    /// Stays while a pause is wanted: whether to go on.
    fn pass(&self) -> bool {
        let mut wanted = self.wanted.lock();
        while wanted.0 == Wanted::Pause {
            wanted.1 = true;
            self.changed.notify_all();
            self.changed.wait(&mut wanted);
        }
        wanted.1 = false;
        wanted.0 == Wanted::Run
    }
}

/// A queue that has work later.
struct Later {
    at: Instant,
    slot: usize,
    queue: usize,
}

/// What the thread works with.
pub(crate) struct Worker {
    epoll: Epoll,
    bus: Arc<Bus>,
    memory: Memory,
    control: Arc<Control>,
    start: Instant,
    copy: Option<Copy>,
    later: Vec<Later>,
}

impl Worker {
    /// One that sleeps on all that can happen. `start` is when the devices' clock was 0.
    pub(crate) fn new(
        bus: Arc<Bus>,
        memory: Memory,
        control: Arc<Control>,
        copy: Option<Copy>,
        start: Instant,
    ) -> Result<Worker, VmError> {
        let epoll = Epoll::new().map_err(system("an epoll"))?;
        let add = |fd: RawFd, how: EventSet, data| {
            epoll
                .ctl(ControlOperation::Add, fd, EpollEvent::new(how, data))
                .map_err(system("an epoll's entry"))
        };
        add(control.event.as_raw_fd(), EventSet::IN, WORD)?;
        if let Some(copy) = &copy {
            add(copy.bell.as_raw_fd(), EventSet::IN, COPY)?;
        }
        let mut later = Vec::new();
        for (slot, s) in bus.slots.iter().enumerate() {
            let data = |queue: usize| u64::try_from(slot << 16 | queue).unwrap_or(WORD);
            for (queue, event) in s.events.iter().enumerate() {
                add(event.as_raw_fd(), EventSet::IN, data(queue))?;
                // A machine that was restored may have work in its queues of which nobody tells.
                later.push(Later { at: start, slot, queue });
            }
            if let Some((fd, queue)) = s.mmio.device(|d| d.source()) {
                add(fd, EventSet::IN | EventSet::EDGE_TRIGGERED, OUTSIDE | data(queue))?;
            }
        }
        Ok(Worker {
            epoll,
            bus,
            memory,
            control,
            start,
            copy,
            later,
        })
    }

    fn now(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    fn after(&mut self, ns: u64, slot: usize, queue: usize) {
        // A year is never.
        let wait = Duration::from_nanos(ns).min(Duration::from_secs(365 * 86400));
        let at = Instant::now() + wait;
        self.later.push(Later { at, slot, queue });
    }

    fn work(&mut self, slot: usize, mut queue: usize) {
        let bus = Arc::clone(&self.bus);
        let Some(s) = bus.slots.get(slot) else { return };
        for _ in 0..ROUNDS {
            self.later.retain(|l| (l.slot, l.queue) != (slot, queue));
            let next = s.mmio.work(queue, &self.memory, self.now());
            if let Some(ns) = next.again {
                self.after(ns, slot, queue);
            }
            match next.then {
                Some(then) => queue = then,
                None => return,
            }
        }
        self.after(0, slot, queue);
    }

    fn event(&mut self, data: u64) {
        match data {
            WORD => {
                let _ = self.control.event.read();
            }
            COPY => {
                if let Some(copy) = &self.copy {
                    let _ = copy.bell.read();
                }
                self.copy();
            }
            _ => {
                let (slot, queue) = ((data & !OUTSIDE) >> 16, data & 0xffff);
                let (Ok(slot), Ok(queue)) = (usize::try_from(slot), usize::try_from(queue)) else {
                    return;
                };
                let event = self.bus.slots.get(slot).and_then(|s| s.events.get(queue));
                if data & OUTSIDE != 0 || event.is_some_and(|e| e.read().is_ok()) {
                    self.work(slot, queue);
                }
            }
        }
    }

    fn copy(&mut self) {
        // Its place in the list is one that no device has.
        self.later.retain(|l| l.slot != usize::MAX);
        if let Some(wait) = self.copy.as_mut().and_then(Copy::work) {
            self.after(wait, usize::MAX, 0);
        }
    }

    /// The thread.
    pub(crate) fn run(mut self) {
        let mut events = [EpollEvent::default(); 32];
        while self.control.pass() {
            let next = self.later.iter().map(|l| l.at).min();
            let timeout = next.map_or(-1, |at| {
                // Rounded up: a deadline that is not quite there would spin.
                let ms = at.saturating_duration_since(Instant::now()).as_micros().div_ceil(1000);
                i32::try_from(ms).unwrap_or(i32::MAX)
            });
            let n = self.epoll.wait(timeout, &mut events).unwrap_or(0);
            if !self.control.pass() {
                break;
            }
            for event in events.iter().take(n) {
                self.event(event.data());
            }
            let now = Instant::now();
            let due: Vec<Later> = self.later.extract_if(.., |l| l.at <= now).collect();
            for l in due {
                if l.slot == usize::MAX {
                    self.copy();
                } else {
                    self.work(l.slot, l.queue);
                }
            }
        }
        if let Some(copy) = &mut self.copy {
            copy.work();
        }
    }
}
