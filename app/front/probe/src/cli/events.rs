//! The probes that print a list of events: `exec`, `open`, `tcp`, `signal`, `block`, `xdp` and `object`.

use std::path::PathBuf;

use clap::Args;
use qd_command::{Cli, Failure, ResultExt, output, pane};
use qd_core::{Clock, HumanDuration, RealClock, Record, TimeContext, filter::FieldType};
use qd_kit::text_table::TableLayout;
use qd_os::text::escape_line;
use qd_probe::{
    EventField, EventKind, EventSource, Histograms,
    object::{self, Assignment, ObjectFile, ObjectOptions},
    xdp,
};
use qd_probe_loader::{LoadError, Target};

use super::common::{BudgetArgs, CommonArgs, OutputArgs, POLL_INTERVAL, Run, load_failure};

const TIME_WIDTH: usize = "00:00:00.000".len();
const BAR_WIDTH: usize = 40;

#[derive(Debug, Clone, Args)]
pub(super) struct EventArgs {
    #[command(flatten)]
    common: CommonArgs,
    #[command(flatten)]
    budget: BudgetArgs,
}

#[derive(Debug, Clone, Args)]
pub(super) struct XdpArgs {
    /// Network interface, for example eth0
    interface: String,
    #[command(flatten)]
    budget: BudgetArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub(super) struct ObjectArgs {
    /// Object file from `clang -target bpf` or aya
    file: PathBuf,
    /// List the programs and maps without loading them; needs no privileges
    #[arg(long, conflicts_with_all = ["filter", "view"])]
    list: bool,
    /// Network interface for the object's XDP program, or for its classifier, which then sees received packets
    #[arg(long, value_name = "NAME")]
    interface: Option<String>,
    /// Attach a program to a hook, such as tcp_connect, syscalls/sys_enter_execve, eth0:egress or CGROUP:egress; can be
    /// repeated (default: the hook in the program's section name)
    #[arg(long = "attach", value_name = "PROGRAM=HOOK")]
    hooks: Vec<Assignment>,
    /// Decode a map's events or values as a type of the object's BTF; can be repeated (default: the declared type)
    #[arg(long = "type", value_name = "MAP=TYPE")]
    types: Vec<Assignment>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs a probe whose target is a set of processes.
pub(super) fn run(
    cli: &Cli,
    EventArgs { common: args, budget }: &EventArgs,
    kind: EventKind,
    start: fn(&Target) -> Result<Box<dyn EventSource>, LoadError>,
) -> Result<(), Failure> {
    if args.opens_pane() {
        return args.open_pane(cli, kind.name, &[budget.setting()]);
    }
    let mut run = Run::new(&args.output, &kind.schema())?;
    let mut source = start(&args.target()).map_err(load_failure)?;
    source.set_budget(budget.or_default(!args.target.command.is_empty()));
    run.attached(args)?;
    print_events(run, kind, source)
}

pub(super) fn run_xdp(cli: &Cli, args: &XdpArgs) -> Result<(), Failure> {
    if args.output.opens_pane() {
        let settings = [("interface", Some(args.interface.clone())), args.budget.setting()];
        return args.output.open_pane(cli, xdp::KIND.name, &settings);
    }
    let mut run = Run::new(&args.output, &xdp::KIND.schema())?;
    let mut source = xdp::start(&args.interface).map_err(load_failure)?;
    source.set_budget(args.budget.or_default(false));
    run.announce(format!("packets into {}", args.interface), None);
    print_events(run, xdp::KIND, source)
}

pub(super) fn run_object(cli: &Cli, args: &ObjectArgs) -> Result<(), Failure> {
    let file = ObjectFile::read(&args.file).map_err(load_failure)?;
    if args.list {
        return list(&file, args.output.json);
    }
    if args.output.opens_pane() {
        let path = std::path::absolute(&args.file).map_err(Failure::failed)?;
        let settings = [
            ("file", Some(path.display().to_string())),
            ("interface", args.interface.clone()),
            ("attach", assignments_setting(&args.hooks)?),
            ("type", assignments_setting(&args.types)?),
        ];
        return args.output.open_pane(cli, object::KIND.name, &settings);
    }
    let mut run = Run::new(&args.output, &object::KIND.schema())?;
    // Before Linux 6.6 a classifier outlives a process that a signal ends.
    run.stop_on_hangup().context("cannot handle signals")?;
    let mut options = ObjectOptions::default();
    options.interface.clone_from(&args.interface);
    options.hooks.clone_from(&args.hooks);
    options.types.clone_from(&args.types);
    let source = object::start(&file, &options).map_err(load_failure)?;
    run.announce(args.file.file_name().unwrap_or_default().display().to_string(), None);
    run.notice("the cost of your own object is neither measured nor limited");
    print_events(run, object::KIND, source)
}

/// Returns the value of a pane option, in which spaces separate the assignments.
fn assignments_setting(assignments: &[Assignment]) -> Result<Option<String>, Failure> {
    let words: Vec<_> = assignments.iter().map(Assignment::to_string).collect();
    match words.iter().find(|word| word.contains(char::is_whitespace)) {
        Some(word) => Err(Failure::failed(format!(
            "cannot open a pane: `{word}` contains a space; add --headless"
        ))),
        None => Ok(pane::list_setting(&words, " ")),
    }
}

fn list(file: &ObjectFile, is_json: bool) -> Result<(), Failure> {
    let json = serde_json::to_value(file).map_err(Failure::failed)?;
    if is_json {
        output::print_json(&json);
        return Ok(());
    }
    let table = |list: &str, header: &[&str], fields: &[&str]| {
        let row = |entry: &serde_json::Value| fields.iter().map(|field| output::cell(&entry[field])).collect();
        let rows: Vec<_> = json[list].as_array().into_iter().flatten().map(row).collect();
        output::table(header, &rows, 2..header.len())
    };
    let programs = table(
        "programs",
        &["PROGRAM", "SECTION", "INSTRUCTIONS"],
        &["name", "section", "instructions"],
    );
    let maps = table(
        "maps",
        &["MAP", "TYPE", "KEY", "VALUE", "ENTRIES"],
        &["name", "type", "key_size", "value_size", "max_entries"],
    );
    output::print_data(&format!("{programs}\n{maps}"));
    Ok(())
}

fn print_events(run: Run, kind: EventKind, mut source: Box<dyn EventSource>) -> Result<(), Failure> {
    let mut printer = Printer {
        run,
        kind,
        layout: layout(kind),
        local_time: TimeContext::local(RealClock::new().now().wall),
        histograms: Histograms::default(),
    };
    if !printer.run.args.json {
        let header = printer.line("TIME", |column| column.name.to_uppercase());
        printer.run.write(&(header + "\n"));
    }
    loop {
        printer.run.notices(source.take_notices());
        if !printer.run.tick(source.as_mut()) {
            break;
        }
        source
            .poll(POLL_INTERVAL, &mut |record| printer.print(&record))
            .map_err(load_failure)?;
    }
    source.finish(&mut |record| printer.print(&record));
    printer.run.notices(source.take_notices());
    printer.print_histograms();
    printer.run.finish(source.as_ref())
}

/// Returns the columns of a probe's events, starting with the time. Widths are fixed, since later rows are unknown.
fn layout(kind: EventKind) -> TableLayout {
    let (mut widths, mut is_amount) = (vec![TIME_WIDTH], vec![false]);
    for column in kind.columns() {
        widths.push(usize::from(column.width));
        is_amount.push(matches!(
            column.kind,
            FieldType::Number | FieldType::Duration | FieldType::Bytes
        ));
    }
    TableLayout::fixed(widths)
        .with_gap(1)
        .with_right_aligned(|index| is_amount[index])
}

struct Printer {
    run: Run,
    kind: EventKind,
    layout: TableLayout,
    local_time: TimeContext,
    /// The sum of the printed lines of `block`.
    histograms: Histograms,
}

impl Printer {
    fn print(&mut self, record: &Record) {
        if !self.run.accepts(record) {
            return;
        }
        if self.run.args.json {
            return self.run.print_event(qd_probe::to_json(record));
        }
        let date_time = record.wall().date_time(&self.local_time.zone);
        let cell = |column: &EventField| column.text(record).unwrap_or_else(|| "-".to_owned());
        let line = self.line(date_time.rsplit(' ').next().unwrap_or_default(), cell);
        self.run.print_line(&line);
        self.histograms.add(record);
    }

    fn line(&self, time: &str, cell: impl Fn(&EventField) -> String) -> String {
        let mut cells = vec![time.to_owned()];
        cells.extend(self.kind.columns().map(cell));
        self.layout.line(&cells)
    }

    fn print_histograms(&mut self) {
        let layout = TableLayout::fixed([10, 9]).with_gap(1).with_right_aligned(|_| true);
        for (disk, histogram) in self.histograms.iter() {
            self.run
                .write(&format!("\n{}: {} requests\n", escape_line(disk), histogram.count()));
            for row in histogram.rows(BAR_WIDTH) {
                let bound = format!("< {}", HumanDuration(row.bound));
                let line = layout.line(&[bound, row.count.to_string(), "#".repeat(row.bar)]);
                self.run.write(&(line + "\n"));
            }
        }
    }
}
