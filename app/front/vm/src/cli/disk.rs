//! Prepares the cloud images of `qd vm run`, with progress on standard error.

use std::io::{IsTerminal, Write};

use qd_command::{Failure, output::print_stderr, session};
use qd_os::text::escape_line;
use qd_vm_host::{
    disk_image::{DiskError, DiskEvent, DiskPreparer, needs_preparation},
    linux,
};

use super::args::{DEFAULT_NAME, RunArgs};

/// Replaces the terminal's current line. Wrapping is off so that it stays one line.
fn show_progress(text: &str) {
    if std::io::stderr().is_terminal() {
        let _closed = write!(std::io::stderr(), "\r\x1b[K\x1b[?7l{}\x1b[?7h", escape_line(text));
    }
}

fn with_preparer(
    id: Option<&str>,
    work: impl FnOnce(&DiskPreparer<'_>) -> Result<(), DiskError>,
) -> Result<(), Failure> {
    let is_signalled = qd_command::stop_flag()?;
    let notify = |event| match event {
        DiskEvent::Progress(text) => show_progress(&text),
        DiskEvent::Note(text) => {
            show_progress("");
            print_stderr(&escape_line(&text));
        }
    };
    let dir = session::paths().state_dir.join("vm");
    let result = work(&DiskPreparer::new(
        &dir,
        id.unwrap_or(DEFAULT_NAME),
        &is_signalled,
        &notify,
    ));
    show_progress("");
    result.map_err(|error| Failure::failed(escape_line(&error.to_string())))?;
    if is_signalled.load(std::sync::atomic::Ordering::SeqCst) {
        return Err(Failure::failed("cancelled"));
    }
    Ok(())
}

/// Returns arguments that name a kernel and only raw drives.
pub(super) fn prepare(args: RunArgs) -> Result<RunArgs, Failure> {
    let Some(mut config) = args.quick_config().filter(needs_preparation) else {
        return Ok(args);
    };
    // These fail before a copy that may take minutes.
    config.check_sizes().map_err(Failure::usage)?;
    let has_limited_kvm = super::run::check_run_engine(&args)?;
    with_preparer(args.id.as_deref(), |preparer| preparer.prepare(&mut config))?;
    if args.kernel.is_none() && has_limited_kvm {
        print_stderr(&format!("warning: {}", linux::EMULATED_KERNEL));
        config.append = Some(format!(
            "{} {}",
            linux::EMULATED_BOOT_ARGS,
            config.append.unwrap_or_default()
        ));
    }
    Ok(RunArgs {
        kernel: Some(config.kernel.into()),
        initrd: config.initrd.map(Into::into),
        drive: config.drives,
        memory: config.memory,
        append: config.append,
        ..args
    })
}

/// Replaces the qcow2 drives of an OCI image's guest with their copies.
pub(super) fn prepare_data_drives(args: &mut RunArgs) -> Result<(), Failure> {
    if !args.quick_config().is_some_and(|config| needs_preparation(&config)) {
        return Ok(());
    }
    with_preparer(args.id.as_deref(), |preparer| {
        preparer.prepare_data_drives(&mut args.drive)
    })
}
