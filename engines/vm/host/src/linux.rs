//! A Linux shell from what a distribution installs: a kernel in `/boot` and a static busybox.

use std::io;
use std::path::{Path, PathBuf};

use crate::Instance;

/// The warning for a host on which [`qd_vm::Host::emulates_guest_kernel`] holds.
pub const EMULATED_KERNEL: &str = "this KVM emulates guest kernels, so stock Linux crashes while booting; `qd vm demo` works, as does `--engine qemu`";
/// Boot arguments that keep a kernel from using instructions which KVM's emulator lacks.
pub const EMULATED_BOOT_ARGS: &str = "mitigations=off nopti noxsave nokaslr \
    clearcpuid=popcnt,cx16,rdtscp,smap,invpcid,pcid,erms,fsrm,rdrand,rdseed";

const INIT: &str = "#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
[ -s /qd-resize ] && /qd-resize
echo \"Linux $(uname -r) with busybox. Type exit to stop the machine.\"
setsid cttyhack sh
reboot -f
";

/// An error preparing the Linux guest.
#[derive(Debug, thiserror::Error)]
pub enum LinuxError {
    /// `/boot` has no kernel.
    #[error("no kernel found in /boot; install one (Debian: apt install linux-image-cloud-amd64) or use --kernel")]
    NoKernel,
    /// No busybox was found that runs without shared libraries.
    #[error(
        "no statically linked busybox found; install one (Debian, Ubuntu: busybox-static; Fedora: busybox) or use --busybox"
    )]
    NoBusybox,
    /// A file is not readable.
    #[error("cannot read {}: {source}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

/// Returns `chosen`, or else the kernel in `/boot` that was installed last.
/// Fails if there is none, or it is not readable.
pub fn find_kernel(chosen: Option<&Path>) -> Result<PathBuf, LinuxError> {
    let newest = || {
        let entries = std::fs::read_dir("/boot").ok()?.flatten();
        let kernels = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("vmlinuz"));
        kernels
            .map(|entry| entry.path())
            .max_by_key(|path| path.metadata().and_then(|file| file.modified()).ok())
    };
    let path = chosen.map(Path::to_owned).or_else(newest).ok_or(LinuxError::NoKernel)?;
    match std::fs::File::open(&path) {
        Ok(_) => Ok(path),
        Err(source) => Err(LinuxError::Unreadable { path, source }),
    }
}

/// Returns the exit status that the init of an OCI image sent last, as `ESC ] 7770 ; x NNNN BEL`.
/// Meaningful only after the machine has stopped.
pub fn exit_status(instance: &Instance) -> Option<u8> {
    const PREFIX: &str = "\x1b]7770;x";
    // Leaves room for the kernel's last messages.
    const TAIL_BYTES: u16 = 256;
    let console = &instance.output()?.console;
    let tail = console.read(console.end().saturating_sub(TAIL_BYTES.into()), TAIL_BYTES.into());
    let tail = String::from_utf8_lossy(&tail.bytes);
    tail.rsplit_once(PREFIX)?.1.split_once('\x07')?.0.parse().ok()
}

/// Returns whether this is an x86-64 ELF file that names no dynamic loader.
fn is_static(elf: &[u8]) -> bool {
    const PT_INTERP: usize = 3;
    let number = |at: usize, len: usize| {
        Some(
            elf.get(at..at.checked_add(len)?)?
                .iter()
                .rev()
                .fold(0, |n, b| n << 8 | usize::from(*b)),
        )
    };
    let (Some(62), Some(table), Some(size), Some(count)) = (number(18, 2), number(32, 8), number(54, 2), number(56, 2))
    else {
        return false;
    };
    elf.starts_with(b"\x7fELF\x02")
        && (0..count).all(|n| number(table.saturating_add(n * size), 4).is_some_and(|kind| kind != PT_INTERP))
}

/// Appends an entry to a cpio archive in the `newc` format.
fn add_entry(archive: &mut Vec<u8>, name: &str, mode: usize, device: (usize, usize), data: &[u8]) {
    let inode = archive.len() + 1;
    let fields = [
        inode,
        mode,
        0,
        0,
        1,
        0,
        data.len(),
        0,
        0,
        device.0,
        device.1,
        name.len() + 1,
        0,
    ];
    let header = format!("070701{}{name}\0", fields.map(|field| format!("{field:08x}")).concat());
    for part in [header.as_bytes(), data] {
        archive.extend_from_slice(part);
        archive.resize(archive.len().next_multiple_of(4), 0);
    }
}

/// Returns an initrd that starts a shell of `busybox`, or else of the first static one on `PATH`.
/// Fails if the file is not readable or not statically linked.
pub fn busybox_initrd(busybox: Option<&Path>) -> Result<Vec<u8>, LinuxError> {
    let program = match busybox {
        Some(path) => Some(std::fs::read(path).map_err(|source| LinuxError::Unreadable {
            path: path.to_owned(),
            source,
        })?),
        None => {
            let mut search = std::env::var_os("PATH").unwrap_or_default();
            search.push(":/usr/sbin:/sbin");
            let paths =
                std::env::split_paths(&search).flat_map(|dir| [dir.join("busybox"), dir.join("busybox.static")]);
            paths
                .filter_map(|path| std::fs::read(path).ok())
                .find(|program| is_static(program))
        }
    };
    let program = program
        .filter(|program| is_static(program))
        .ok_or(LinuxError::NoBusybox)?;
    let mut archive = Vec::new();
    for directory in ["bin", "dev", "mnt", "proc", "sys", "tmp"] {
        add_entry(&mut archive, directory, 0o40_755, (0, 0), b"");
    }
    add_entry(&mut archive, "dev/console", 0o20_600, (5, 1), b"");
    add_entry(&mut archive, "bin/busybox", 0o100_755, (0, 0), &program);
    add_entry(&mut archive, "init", 0o100_755, (0, 0), INIT.as_bytes());
    add_entry(&mut archive, "TRAILER!!!", 0, (0, 0), b"");
    Ok(archive)
}
