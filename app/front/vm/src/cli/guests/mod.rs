//! The commands that also reach the guests of libvirt, QEMU and Firecracker.
//!
//! A script that was written for our own VMs never reaches one: that takes a name, and a terminal or `--yes`.

mod console;
mod show;

use std::io::{self, IsTerminal, Write};

use clap::{Args, Subcommand};
use qd_command::{
    Failure, ResultExt,
    output::{print_data, print_json},
};
use qd_os::text::escape_line;
use qd_vm_external::{Change, Guest, Manager, Operation, Resource, Scanner, Scope, State};
use qd_vm_host::names;
use serde_json::json;

use super::{args::TargetArgs, manage, sockets};
use crate::guests::{describe, own};
pub(super) use console::{ConsoleArgs, console};
pub(super) use show::{list, metrics};

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum GuestCommand {
    /// Start a guest that is shut off
    Start(NamedChangeArgs),
    /// Ask a libvirt guest to reboot
    Reboot(NamedChangeArgs),
    /// Reset a guest at once, like its reset button
    Reset(NamedChangeArgs),
    /// Make libvirt start a guest with the host
    Autostart {
        #[command(flatten)]
        target: NamedChangeArgs,
        /// Stop starting it with the host
        #[arg(long)]
        disable: bool,
    },
    /// Take a snapshot of a libvirt guest
    #[command(alias = "snapshot-create-as")]
    SnapshotCreate {
        #[command(flatten)]
        target: NamedChangeArgs,
        /// Name of the snapshot (default: the time)
        snapshot: Option<String>,
    },
    /// List a libvirt guest's snapshots
    SnapshotList(show::ShowArgs),
    /// Revert a libvirt guest to a snapshot, which loses its current state
    SnapshotRevert(SnapshotArgs),
    /// Delete a snapshot of a libvirt guest
    SnapshotDelete(SnapshotArgs),
    /// Set a libvirt guest's memory
    Setmem {
        #[command(flatten)]
        args: ResizeArgs,
        /// Size with a unit, such as 512M or 2G
        #[arg(value_parser = describe::parse_memory)]
        size: u32,
    },
    /// Set a libvirt guest's number of vCPUs
    Setvcpus {
        #[command(flatten)]
        args: ResizeArgs,
        /// Number of vCPUs
        count: u32,
    },
    /// Show a guest's state, CPU, memory, disks, addresses and snapshots
    #[command(visible_alias = "dominfo")]
    #[command(aliases = ["describe", "info", "domstate", "domstats", "domblklist", "domiflist", "domifaddr"])]
    Inspect(show::ShowArgs),
    /// Print a guest's libvirt XML, QEMU command line or Firecracker configuration, without secrets
    #[command(visible_alias = "dumpxml")]
    Definition(show::ShowArgs),
    /// Print the console log of a libvirt, QEMU or Firecracker guest
    Logs(show::LogsArgs),
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ChangeFlags {
    /// Change a libvirt, QEMU or Firecracker guest without asking
    #[arg(short, long)]
    yes: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ChangeArgs {
    /// Name, UUID or ID from `qd vm ls --all` (default: the only VM that qd runs)
    name: Option<String>,
    #[command(flatten)]
    flags: ChangeFlags,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct NamedChangeArgs {
    /// Name, UUID or ID from `qd vm ls --all`
    name: String,
    #[command(flatten)]
    flags: ChangeFlags,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct SnapshotArgs {
    #[command(flatten)]
    target: NamedChangeArgs,
    /// Name from `qd vm snapshot-list`
    snapshot: String,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ResizeArgs {
    #[command(flatten)]
    target: NamedChangeArgs,
    /// Change the running guest (default: if it runs and --next-boot is absent)
    #[arg(long)]
    live: bool,
    /// Change its definition, like virsh's --config (default: if it is shut off)
    #[arg(long, alias = "persistent")]
    next_boot: bool,
}

impl ResizeArgs {
    fn apply(&self, resource: Resource, amount: u32) -> Result<(), Failure> {
        let guest = find(&mut Scanner::default(), &self.target.name)?;
        let scope = match (self.live, self.next_boot) {
            (true, true) => Scope::Both,
            (false, _) if self.next_boot || guest.state == State::ShutOff => Scope::NextBoot,
            _ => Scope::Live,
        };
        confirm_and_perform(&guest, &Change::Resize(resource, amount, scope), &self.target.flags)
    }
}

impl NamedChangeArgs {
    fn apply(&self, change: &Change) -> Result<(), Failure> {
        confirm_and_perform(&find(&mut Scanner::default(), &self.name)?, change, &self.flags)
    }
}

impl GuestCommand {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (args, operation) = match self {
            Self::Inspect(args) => return show::inspect(&args),
            Self::Definition(args) => return show::definition(&args),
            Self::Logs(args) => return show::logs(&args),
            Self::Start(args) => (args, Operation::Start),
            Self::Reboot(args) => (args, Operation::Reboot),
            Self::Reset(args) => (args, Operation::Reset),
            Self::SnapshotCreate { target, snapshot } => match snapshot {
                Some(name) => return target.apply(&Change::CreateSnapshot(name)),
                None => (target, Operation::Snapshot),
            },
            Self::SnapshotList(args) => return show::snapshots(&args),
            Self::SnapshotRevert(args) => return args.target.apply(&Change::RevertSnapshot(args.snapshot)),
            Self::SnapshotDelete(args) => return args.target.apply(&Change::DeleteSnapshot(args.snapshot)),
            Self::Setmem { args, size } => return args.apply(Resource::Memory, size),
            Self::Setvcpus { args, count } => return args.apply(Resource::Vcpus, count),
            Self::Autostart { target, disable: false } => (target, Operation::EnableAutostart),
            Self::Autostart { target, disable: true } => (target, Operation::DisableAutostart),
        };
        args.apply(&Change::Operation(operation))
    }
}

fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stdout().is_terminal()
}

fn prompt(question: &str) -> Result<String, Failure> {
    print_data(&format!("{} ", escape_line(question)));
    let mut answer = String::new();
    io::stdout()
        .flush()
        .and_then(|()| io::stdin().read_line(&mut answer))
        .context("cannot read the answer")?;
    Ok(answer.trim().to_owned())
}

fn agrees(question: &str) -> Result<bool, Failure> {
    Ok(matches!(
        &*prompt(&format!("{question} [y/N]"))?.to_lowercase(),
        "y" | "yes"
    ))
}

/// Returns the name in the ID or run ID of one of our own VMs.
fn own_name(id: &str) -> Option<&str> {
    id.strip_prefix("qd:")?.split('@').next()
}

fn is_own(name: &str) -> Result<bool, Failure> {
    Ok(names::check(name).is_ok() && !names::clean(&names::socket(&sockets()?, name)))
}

/// Returns the only guest with this name, among those of others and our own.
fn only_match(name: &str, mut found: Vec<Guest>) -> Result<Option<Guest>, Failure> {
    let short = own_name(name).unwrap_or(name);
    if is_own(short)? {
        found.push(own::read(&sockets()?, short));
    }
    if found.len() > 1 {
        let ids = Vec::from_iter(found.iter().map(|it| &*it.id)).join(", ");
        return Err(Failure::usage(format!(
            "the name {name} is ambiguous; use one of: {ids}"
        )));
    }
    Ok(found.pop())
}

fn not_found(name: &str, warnings: &[String]) -> Failure {
    let hint = warnings
        .first()
        .map_or("qd vm ls --all lists the guests", String::as_str);
    Failure::failed(format!("VM {name} not found; {hint}"))
}

fn find(scanner: &mut Scanner, name: &str) -> Result<Guest, Failure> {
    let found = scanner.scan_named(name);
    only_match(name, found.guests)?.ok_or_else(|| not_found(name, &found.warnings))
}

enum Target {
    Own(TargetArgs),
    External(Box<Guest>),
}

/// Resolves the name in a command whose default is our own VM. For a script without `--yes`, our own VM of that name
/// wins, whatever else the machine runs.
fn resolve(name: Option<&str>, has_yes: bool) -> Result<Target, Failure> {
    let own = Target::Own(TargetArgs {
        name: name.map(|it| own_name(it).unwrap_or(it).to_owned()),
    });
    let Some(name) = name.filter(|it| own_name(it).is_none()) else {
        return Ok(own);
    };
    if !has_yes && !is_interactive() && manage::VMS.find(Some(name)).is_ok() && is_own(name)? {
        return Ok(own);
    }
    let found = Scanner::default().scan_named(name);
    if !found.guests.is_empty() {
        return Ok(only_match(name, found.guests)?.map_or(own, |it| Target::External(it.into())));
    }
    if name.contains(':') {
        return Err(not_found(name, &found.warnings));
    }
    // This starts a lazy pane of that name.
    manage::VMS.find(Some(name))?;
    if !is_own(name)? {
        return Err(not_found(name, &found.warnings));
    }
    Ok(own)
}

fn print_result(id: &str, name: &str, change: &Change) {
    let mut result = match change {
        Change::Operation(operation) => json!({"operation": operation}),
        Change::CreateSnapshot(it) => json!({"operation": "snapshot", "snapshot": it}),
        Change::RevertSnapshot(it) => json!({"operation": "revert_snapshot", "snapshot": it}),
        Change::DeleteSnapshot(it) => json!({"operation": "delete_snapshot", "snapshot": it}),
        Change::Resize(Resource::Memory, mib, scope) => {
            json!({"operation": "resize", "mem_size_mib": mib, "scope": scope})
        }
        Change::Resize(Resource::Vcpus, count, scope) => json!({"operation": "resize", "vcpus": count, "scope": scope}),
    };
    (result["id"], result["name"]) = (id.into(), name.into());
    print_json(&result);
}

/// `qd vm pause`, `resume`, `stop`, `kill` and `restart`. `change_own` handles our own VMs.
pub(super) fn change(
    args: &ChangeArgs,
    operation: Operation,
    change_own: fn(&TargetArgs) -> Result<(), Failure>,
) -> Result<(), Failure> {
    match resolve(args.name.as_deref(), args.flags.yes)? {
        Target::External(guest) => confirm_and_perform(&guest, &Change::Operation(operation), &args.flags),
        Target::Own(target) if args.flags.json => {
            let (name, _) = manage::VMS.find(target.name.as_deref())?;
            change_own(&TargetArgs {
                name: Some(name.clone()),
            })?;
            print_result(&format!("qd:{name}"), &name, &Change::Operation(operation));
            Ok(())
        }
        Target::Own(target) => change_own(&target),
    }
}

fn confirm(guest: &Guest, change: &Change) -> Result<(), Failure> {
    if !is_interactive() {
        return Err(Failure::failed(format!(
            "cannot {} {} ({}): cannot ask for confirmation without a terminal; add --yes",
            change.verb(),
            guest.name,
            guest.id
        )));
    }
    let (question, name) = (describe::question(guest, change), escape_line(&guest.name));
    let is_confirmed = if change.loses_data() {
        prompt(&format!("{question} Type `{}` to confirm:", guest.name))? == name
    } else {
        agrees(&question)?
    };
    is_confirmed
        .then_some(())
        .ok_or_else(|| Failure::failed("cancelled; nothing was changed"))
}

fn confirm_and_perform(guest: &Guest, change: &Change, flags: &ChangeFlags) -> Result<(), Failure> {
    let failed = |error| Failure::failed(describe::failure(&change.verb(), &guest.name, &error));
    if let Some(reason) = change.refusal(guest) {
        return Err(failed(reason.as_str().into()));
    }
    if !flags.yes {
        confirm(guest, change)?;
    }
    match guest.manager {
        Manager::Qd => own::perform(&sockets()?, guest, change).map_err(failed)?,
        _ => Scanner::default().perform(&guest.run_id(), change).map_err(failed)?,
    }
    if flags.json {
        print_result(&guest.id, &guest.name, change);
    } else {
        print_data(&format!(
            "{}: {}\n",
            escape_line(&guest.name),
            escape_line(&change.outcome())
        ));
    }
    Ok(())
}
