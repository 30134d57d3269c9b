//! QEMU's process, and the thread that starts it, reads its output and reaps it.

use std::fs::File;
use std::io::{self, PipeWriter, Read};
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, mpsc};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::{Errno, FdFlags, fcntl_setfd, ioctl_fionbio};
use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal};

use super::plan::{Plan, inherited_path};
use super::status::Shared;
use crate::boot::layout;
use crate::output_file::OutputFile;
use crate::wiring::POWER_OFF;
use crate::{Console, Seccomp, StopReason};

/// The options of every guest. It starts paused, and a reset ends QEMU.
const FIXED_ARGUMENTS: &str = "-nodefaults -no-user-config -display none -S -no-reboot \
    -machine microvm,acpi=off,pic=on,pit=on,rtc=on,memory-backend=ram -accel tcg -cpu max,la57=off \
    -global virtio-mmio.force-legacy=false -device i8042 -chardev stdio,id=console,signal=off -serial chardev:console";
const SANDBOX: &str = "on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny";
const CHUNK_SIZE: usize = 16 << 10;
/// Enough for an error message, or for the dump of registers that follows the report of a triple fault.
const TAIL_BYTES: usize = 8 << 10;

#[derive(Clone, Copy)]
enum Channel {
    Console,
    Monitor,
    /// The guest's writes to ACPI's sleep port.
    Power,
    Errors,
    /// QEMU's log of resets. Nothing else distinguishes a triple fault from a reboot.
    Resets,
}

/// A QEMU that has not been started yet.
pub(super) struct Launch {
    command: Command,
    channels: Vec<(Channel, File)>,
    /// QEMU's ends of the channels.
    inherited: [OwnedFd; 3],
}

/// The descriptors through which a machine writes to QEMU. Neither blocks.
pub(super) struct Inputs {
    pub(super) console: PipeWriter,
    pub(super) monitor: UnixStream,
}

/// Makes the child inherit `descriptors`, and die with the thread that starts it.
fn bind_to_thread(command: &mut Command, descriptors: Vec<i32>) {
    let owner = getpid();
    let prepare = move || -> io::Result<()> {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        if getppid() != Some(owner) {
            return Err(Errno::SRCH.into());
        }
        for &descriptor in &descriptors {
            #[allow(unsafe_code)]
            // SAFETY: the plan and the launch keep these descriptors open until the child has been started.
            let descriptor = unsafe { BorrowedFd::borrow_raw(descriptor) };
            fcntl_setfd(descriptor, FdFlags::empty())?;
        }
        Ok(())
    };
    #[allow(unsafe_code)]
    // SAFETY: the closure only makes system calls, and neither allocates nor takes a lock.
    unsafe {
        command.pre_exec(prepare);
    }
}

impl Launch {
    pub(super) fn new(program: &Path, name: &str, plan: &Plan, seccomp: Seccomp) -> io::Result<(Self, Inputs)> {
        let (guest_input, console) = io::pipe()?;
        let (output, guest_output) = io::pipe()?;
        let (errors, qemu_errors) = io::pipe()?;
        let (resets, qemu_resets) = io::pipe()?;
        let (monitor, qemu_monitor) = UnixStream::pair()?;
        let (power, qemu_power) = UnixStream::pair()?;
        ioctl_fionbio(&console, true)?;
        monitor.set_nonblocking(true)?;
        let mut command = Command::new(program);
        command.args(FIXED_ARGUMENTS.split(' ')).args(["-name", name]);
        let socket = |id: &str, end: &UnixStream| format!("socket,id={id},fd={}", end.as_raw_fd());
        let sleep_port = format!("isa-debugcon,chardev=power,iobase={},readback=0", layout::SLEEP_PORT);
        let channel_options = [
            ("-chardev", socket("monitor", &qemu_monitor)),
            ("-mon", "chardev=monitor,mode=control".to_owned()),
            ("-chardev", socket("power", &qemu_power)),
            ("-device", sleep_port),
            ("-d", "cpu_reset".to_owned()),
            ("-D", inherited_path(&qemu_resets)),
        ];
        for (option, value) in channel_options.iter().chain(&plan.options) {
            command.arg(option).arg(value);
        }
        if seccomp == Seccomp::Enabled {
            command.args(["-sandbox", SANDBOX]);
        }
        // In its own group, it does not get the terminal's signals.
        command.process_group(0).current_dir("/").env("LC_ALL", "C");
        command
            .stdin(Stdio::from(guest_input))
            .stdout(guest_output)
            .stderr(qemu_errors);
        let inherited: [OwnedFd; 3] = [qemu_monitor.into(), qemu_power.into(), qemu_resets.into()];
        let descriptors = inherited.iter().map(AsRawFd::as_raw_fd).chain(plan.descriptors());
        bind_to_thread(&mut command, descriptors.collect());
        let channels: [(Channel, OwnedFd); 5] = [
            (Channel::Console, output.into()),
            (Channel::Monitor, monitor.try_clone()?.into()),
            (Channel::Power, power.into()),
            (Channel::Errors, errors.into()),
            (Channel::Resets, resets.into()),
        ];
        let launch = Self {
            command,
            channels: Vec::from(channels.map(|(channel, end)| (channel, File::from(end)))),
            inherited,
        };
        Ok((launch, Inputs { console, monitor }))
    }

    /// Starts QEMU and returns its process ID. The kernel kills it when the thread that started it exits, so that
    /// thread lives exactly as long as QEMU.
    pub(super) fn start(self, mut reader: Reader) -> io::Result<u32> {
        let (sender, started) = mpsc::channel();
        let supervise = move || {
            let Self {
                mut command,
                channels,
                inherited,
            } = self;
            let child = command.spawn();
            // The channels end only when QEMU has the last copies of its ends.
            drop((command, inherited));
            let pid = child.map(|child| reader.shared.adopt(child));
            let is_running = pid.is_ok();
            let _ = sender.send(pid);
            if is_running {
                reader.read_to_end(channels);
                reader.finish();
            }
        };
        std::thread::Builder::new()
            .name("qd-vm-qemu".to_owned())
            .spawn(supervise)?;
        started.recv().map_err(io::Error::other)?
    }
}

/// The consumer of QEMU's output.
pub(super) struct Reader {
    shared: Arc<Shared>,
    console: Arc<Console>,
    copy: Option<OutputFile>,
    /// The start of an incomplete message of the monitor.
    message: Vec<u8>,
    errors: Vec<u8>,
    resets: Vec<u8>,
}

fn append_to_tail(tail: &mut Vec<u8>, bytes: &[u8]) {
    tail.extend_from_slice(bytes);
    tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
}

impl Reader {
    pub(super) fn new(shared: &Arc<Shared>, console: &Arc<Console>, copy: Option<OutputFile>) -> Self {
        Self {
            shared: Arc::clone(shared),
            console: Arc::clone(console),
            copy,
            message: Vec::new(),
            errors: Vec::new(),
            resets: Vec::new(),
        }
    }

    fn read_to_end(&mut self, mut channels: Vec<(Channel, File)>) {
        let mut buffer = vec![0; CHUNK_SIZE];
        while !channels.is_empty() {
            let retry = self.copy.as_mut().and_then(OutputFile::work);
            let timeout = retry.and_then(|nanos| std::time::Duration::from_nanos(nanos).try_into().ok());
            let mut polled = Vec::from_iter(channels.iter().map(|(_, file)| PollFd::new(file, PollFlags::IN)));
            if poll(&mut polled, timeout.as_ref()).is_err_and(|error| error != Errno::INTR) {
                return;
            }
            let ready = Vec::from_iter(polled.iter().map(|channel| !channel.revents().is_empty()));
            let mut ready = ready.into_iter();
            channels.retain_mut(|(channel, file)| {
                if ready.next() != Some(true) {
                    return true;
                }
                match file.read(&mut buffer) {
                    Ok(count) => {
                        self.receive(*channel, &buffer[..count]);
                        count > 0
                    }
                    Err(error) => matches!(error.kind(), io::ErrorKind::Interrupted | io::ErrorKind::WouldBlock),
                }
            });
        }
    }

    fn receive(&mut self, channel: Channel, bytes: &[u8]) {
        match channel {
            Channel::Console => bytes.iter().for_each(|byte| self.console.put(*byte)),
            Channel::Monitor => {
                for part in bytes.split_inclusive(|byte| *byte == b'\n') {
                    self.message.extend_from_slice(part);
                    if part.ends_with(b"\n") {
                        let message = serde_json::from_slice(&std::mem::take(&mut self.message));
                        self.shared.receive(message.unwrap_or_default());
                    }
                }
            }
            Channel::Power if bytes.contains(&POWER_OFF) => self.shared.kill(StopReason::PowerOff),
            Channel::Power => {}
            Channel::Errors => append_to_tail(&mut self.errors, bytes),
            Channel::Resets => append_to_tail(&mut self.resets, bytes),
        }
    }

    fn finish(&mut self) {
        let _is_pipe_full = self.copy.as_mut().map(OutputFile::work);
        let has_faulted = String::from_utf8_lossy(&self.resets).contains("Triple fault");
        self.shared.reap(has_faulted, &String::from_utf8_lossy(&self.errors));
    }
}
