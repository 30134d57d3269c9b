//! Routes port and MMIO accesses to devices, and connects their irqfds and ioeventfds to KVM.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use kvm_ioctls::{IoEventAddress, VmFd};
use parking_lot::Mutex;
use qd_vm_devices::i8042::{self, I8042, PortEffect};
use qd_vm_devices::serial::{self, Serial};
use qd_vm_devices::virtio::mmio::{self, Mmio};
use qd_vm_devices::{Interrupt, Memory};
use vmm_sys_util::eventfd::{EFD_CLOEXEC, EFD_NONBLOCK, EventFd};

use crate::boot::{MmioDevice, layout};
use crate::error::{kvm, system};
use crate::{StopReason, VmError, Watch};

/// `SLP_EN` with the sleep type of S5.
pub(crate) const POWER_OFF: u8 = 1 << 5 | layout::SLEEP_TYPE_OFF << 2;

/// A non-blocking eventfd that child processes do not inherit.
pub(crate) fn eventfd() -> Result<EventFd, VmError> {
    EventFd::new(EFD_NONBLOCK | EFD_CLOEXEC).map_err(system("an eventfd"))
}

/// An edge-triggered guest interrupt, backed by an irqfd.
pub(crate) struct IrqLine {
    event: EventFd,
    /// Interrupts that could not be raised. A full eventfd does not count: one is already pending.
    lost: AtomicU64,
}

impl IrqLine {
    pub(crate) fn new(vm: &VmFd, line: u32) -> Result<Arc<IrqLine>, VmError> {
        let event = eventfd()?;
        vm.register_irqfd(&event, line).map_err(kvm("register an irqfd"))?;
        Ok(Arc::new(IrqLine {
            event,
            lost: AtomicU64::new(0),
        }))
    }
}

impl Interrupt for IrqLine {
    fn raise(&self) {
        if let Err(e) = self.event.write(1)
            && e.kind() != std::io::ErrorKind::WouldBlock
        {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// A virtio device with its MMIO address and one eventfd per queue.
pub(crate) struct Slot {
    pub(crate) mmio: Arc<Mmio>,
    pub(crate) place: MmioDevice,
    pub(crate) events: Vec<EventFd>,
}

impl Slot {
    /// Registers an ioeventfd for each queue, so that notifications go directly to the device thread.
    pub(crate) fn new(vm: &VmFd, mmio: Arc<Mmio>, place: MmioDevice) -> Result<Slot, VmError> {
        let mut events = Vec::new();
        for q in 0..mmio.queues() {
            let event = eventfd()?;
            let at = IoEventAddress::Mmio(place.at + mmio::NOTIFY);
            let index = u32::try_from(q).map_err(|e| VmError::Config(e.to_string()))?;
            vm.register_ioevent(&event, &at, index)
                .map_err(kvm("register an ioeventfd"))?;
            events.push(event);
        }
        Ok(Slot { mmio, place, events })
    }

    /// Schedules a queue for processing.
    pub(crate) fn notify(&self, queue: usize) {
        if let Some(event) = self.events.get(queue) {
            // This fails only if the eventfd is already signalled.
            let _ = event.write(1);
        }
    }
}

impl Slot {
    pub(crate) fn notify_all(&self) {
        (0..self.events.len()).for_each(|q| self.notify(q));
    }
}

/// All port and MMIO devices.
pub(crate) struct Bus {
    pub(crate) serial: Arc<Mutex<Serial>>,
    pub(crate) keyboard: Arc<Mutex<I8042>>,
    pub(crate) slots: Vec<Slot>,
    /// Each drive's ID, and whether it has run out of space. Reading this does not wait for the drive's I/O.
    pub(crate) no_space: Vec<(String, Arc<AtomicBool>)>,
    /// Bytes of serial output that the rate limiter dropped.
    pub(crate) serial_dropped: Arc<AtomicU64>,
    /// When the guest first wrote to the boot timer.
    pub(crate) boot_complete: OnceLock<Instant>,
    pub(crate) watch: Watch,
}

/// Ports of the keyboard controller.
const KEYBOARD_END: u16 = i8042::PORT + 5;

impl Bus {
    pub(crate) fn full_drives(&self) -> impl Iterator<Item = &String> {
        self.no_space
            .iter()
            .filter_map(|(id, flag)| flag.load(Ordering::Acquire).then_some(id))
    }

    pub(crate) fn port_write(&self, port: u16, data: &[u8]) -> Option<StopReason> {
        // Both devices have 8-bit ports. Multiple bytes are successive writes, as from `rep outs`.
        match port {
            serial::PORT..0x400 => {
                let mut serial = self.serial.lock();
                data.iter().for_each(|b| serial.write(port - serial::PORT, *b));
            }
            i8042::PORT..KEYBOARD_END => {
                let mut keyboard = self.keyboard.lock();
                for byte in data {
                    if keyboard.write(port - i8042::PORT, *byte) == PortEffect::Reset {
                        return Some(StopReason::Reset);
                    }
                }
            }
            layout::SLEEP_PORT if data == [POWER_OFF] => return Some(StopReason::PowerOff),
            _ => {}
        }
        None
    }

    pub(crate) fn port_read(&self, port: u16, data: &mut [u8]) {
        match port {
            serial::PORT..0x400 => {
                let mut serial = self.serial.lock();
                data.iter_mut().for_each(|b| *b = serial.read(port - serial::PORT));
            }
            i8042::PORT..KEYBOARD_END => {
                let mut keyboard = self.keyboard.lock();
                data.iter_mut().for_each(|b| *b = keyboard.read(port - i8042::PORT));
            }
            _ => data.fill(0xff),
        }
    }

    fn slot(&self, at: u64, len: usize) -> Option<(&Slot, u64)> {
        let slot = self
            .slots
            .iter()
            .find(|s| (s.place.at..s.place.at + s.place.len).contains(&at))?;
        let offset = at - slot.place.at;
        // An access that crosses the end of a device is treated as unmapped.
        (offset + u64::try_from(len).ok()? <= slot.place.len).then_some((slot, offset))
    }

    pub(crate) fn read(&self, at: u64, data: &mut [u8]) {
        match self.slot(at, data.len()) {
            Some((slot, offset)) => slot.mmio.read(offset, data),
            None => data.fill(0xff),
        }
    }

    pub(crate) fn write(&self, at: u64, data: &[u8], memory: &Memory) {
        if at == layout::BOOT_TIMER && data == [layout::BOOT_COMPLETE] && self.boot_complete.set(Instant::now()).is_ok()
        {
            (self.watch)();
        }
        if let Some((slot, offset)) = self.slot(at, data.len())
            && let Some(queue) = slot.mmio.write(offset, data, memory)
        {
            slot.notify(queue);
        }
    }
}
