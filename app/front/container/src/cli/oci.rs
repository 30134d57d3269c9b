//! `qd oci`: replaces this process with the runtime `qd-oci`.

use std::{ffi::OsString, os::unix::process::CommandExt, process::Command};

use qd_command::Failure;

#[derive(Debug, Clone, clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct OciArgs {
    /// Arguments for qd-oci; `qd oci --help` lists them
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGUMENT")]
    arguments: Vec<OsString>,
}

pub(crate) fn run(args: &OciArgs) -> Result<(), Failure> {
    let runtime = qd_container::daemonless::find_runtime().map_err(Failure::failed)?;
    // Parsing drops a leading `--` and qd's own flags, so the original words are used where their start is certain.
    let mut original = std::env::args_os().skip(1);
    let arguments = if original.next().is_some_and(|word| word == "oci") {
        original.collect()
    } else {
        args.arguments.clone()
    };
    let error = Command::new(&runtime).args(arguments).exec();
    Err(Failure::failed(format!("cannot run {}: {error}", runtime.display())))
}
