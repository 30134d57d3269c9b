//! The fleet pane: hosts, their folded findings, their differences, and one timeline of their logs.

mod actions;
mod detail;
mod rows;
mod view;
mod why;

use std::{collections::BTreeSet, path::PathBuf, sync::Arc, time::Duration};

use qd_core::Policy;
use qd_fleet::{AnsibleContext, FleetConfig, FleetEngine, LogRequest, Question, Selection, Settings, Snapshot};
use qd_kit::{Field, FieldKind, Tab};
use qd_mux::PaneSpec;
use qd_pane::{OpenContext, Pane, PaneKind, PaneTemplate, Refused, TimeMode, base_dir, option, view::EngineGuard};

use crate::cli::args::parse_timeout;

pub(crate) const KIND: PaneKind = {
    let mut kind = PaneKind::threaded("fleet", "many hosts at once, through ssh", open);
    kind.facts = Some(qd_facts::FLEET_STREAM);
    kind.options = Some(&[
        "ansible_env",
        "collector",
        "connect_timeout",
        "file",
        "hosts",
        "install",
        "inventory",
        "logs",
        "parallel",
        "sudo",
        "timeout",
        "user",
    ]);
    kind.templates = &[PaneTemplate {
        name: "fleet",
        description: "show which of many hosts have which problem",
        fields: &[
            Field::new(
                "hosts",
                FieldKind::Text,
                "Names, ranges, patterns over ssh's configuration, or an inventory's groups: web{1..40} db*",
            ),
            Field::new("inventory", FieldKind::Path, "Ansible inventory (optional)"),
        ],
    }];
    kind.facts = Some(qd_facts::FLEET_STREAM);
    kind.time_mode = TimeMode::Recorded;
    // A restored session must not log in to hosts unasked.
    kind.needs_confirmation = |_| true;
    kind.check_config = Some(check_config);
    kind
};

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

const HOSTS: usize = 0;
const FINDINGS: usize = 1;
const DIFFERENCES: usize = 2;
const LOGS: usize = 3;
const PATTERNS: usize = 4;
const TABS: &[Tab] = &[
    Tab::table("Hosts", rows::HOST_COLUMNS).table_first(),
    Tab::table("Findings", rows::FINDING_COLUMNS),
    Tab::table("Differences", rows::DIFFERENCE_COLUMNS),
    Tab::table("Logs", rows::LOG_COLUMNS).following(),
    Tab::table("Patterns", rows::PATTERN_COLUMNS),
];

struct FleetView {
    handle: EngineGuard<FleetEngine>,
    config: FleetConfig,
    snapshot: Arc<Snapshot>,
    /// The hosts as the user named them.
    subject: String,
    /// Changes with the rows of each tab.
    versions: [u64; TABS.len()],
    /// The tab that is shown.
    tab: usize,
    marks: BTreeSet<usize>,
    /// The selected key while the user has not moved. It stays on the first row, where the culprits appear.
    pinned: Option<String>,
    /// The host whose differences are listed, instead of all.
    compared: Option<usize>,
    has_compared: bool,
    /// The hosts of the timeline, instead of all.
    log_hosts: Option<Vec<usize>>,
    log_paths: Vec<String>,
    log_filter: String,
    entries: rows::Entries,
    /// The queries of the tabs `LOGS` and `PATTERNS` that the engine runs.
    requests: [Option<LogRequest>; 2],
    /// The question that is on the screen.
    question: Option<Question>,
}

fn lines<'s>(spec: &'s PaneSpec, key: &str) -> impl Iterator<Item = &'s str> {
    option(spec, key)
        .into_iter()
        .flat_map(str::lines)
        .filter(|line| !line.is_empty())
}

/// Parses an option, if it is set.
fn parse<T, E: ToString>(spec: &PaneSpec, key: &str, parse: fn(&str) -> Result<T, E>) -> Result<Option<T>, Refused> {
    let invalid = |error: E| Refused(format!("invalid `{key}` option: {}", error.to_string()));
    option(spec, key).map(parse).transpose().map_err(invalid)
}

/// Returns the option `ansible_env`, by which a command passes its own directory and variables to the session.
pub(crate) fn ansible_option(context: &AnsibleContext) -> String {
    let lines = context
        .variables
        .iter()
        .map(|(name, value)| format!("{name}={}\n", value.replace('\n', " ")));
    format!("{}PWD={}", String::from_iter(lines), context.directory.display())
}

fn ansible_context(spec: &PaneSpec) -> AnsibleContext {
    let mut context = AnsibleContext::from_env(base_dir(spec));
    if option(spec, "ansible_env").is_some() {
        let pairs = lines(spec, "ansible_env").filter_map(|line| line.split_once('='));
        context.variables = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        context.directory.extend(context.variables.remove("PWD"));
    }
    context
}

fn paths(spec: &PaneSpec, key: &str) -> Vec<PathBuf> {
    Vec::from_iter(lines(spec, key).map(|path| base_dir(spec).join(qd_os::path::expand(path))))
}

fn selection(spec: &PaneSpec) -> Selection {
    let mut selection = Selection {
        patterns: lines(spec, "hosts")
            .flat_map(str::split_whitespace)
            .map(str::to_owned)
            .collect(),
        ..Selection::default()
    };
    (selection.files, selection.inventories) = (paths(spec, "file"), paths(spec, "inventory"));
    selection.user = option(spec, "user").map(str::to_owned);
    selection.ansible = Some(ansible_context(spec));
    selection
}

/// Selects all hosts of an inventory without a pattern. A layout or a saved pane has no shell that could have dropped it.
fn add_default_pattern(selection: &mut Selection) {
    if selection.files.is_empty() && !selection.inventories.is_empty() && !selection.names_hosts() {
        selection.patterns.insert(0, "all".to_owned());
    }
}

/// Fails if the pane would lose a host because its variables cannot be decrypted.
fn check_config(spec: &PaneSpec) -> Result<(), Refused> {
    let mut selection = selection(spec);
    add_default_pattern(&mut selection);
    selection.vault_refusal().map_or(Ok(()), |reason| Err(Refused(reason)))
}

fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    let mut selection = selection(spec);
    if selection.patterns.is_empty() && selection.files.is_empty() && spec.args.contains_key("hosts") {
        return Err(Refused(qd_fleet::SelectionError::EmptyPattern.to_string()));
    }
    let files = selection.files.iter().chain(&selection.inventories);
    let files = files.filter_map(|path| Some(path.file_name()?.to_string_lossy().into_owned()));
    // A shell has expanded the ranges that the user typed.
    let is_name = |word: &&str| qd_ssh::Destination::parse(word).is_ok();
    let (names, others): (Vec<_>, Vec<_>) = selection.patterns.iter().map(String::as_str).partition(is_name);
    let folded = (!names.is_empty()).then(|| qd_ssh::ranges::fold(names));
    let subject = Vec::from_iter(
        folded
            .into_iter()
            .chain(others.into_iter().map(str::to_owned))
            .chain(files),
    )
    .join(" ");
    if subject.is_empty() {
        return Err("a fleet pane needs `hosts`, `file` or `inventory`".into());
    }
    add_default_pattern(&mut selection);
    let mut settings = Settings::new(PathBuf::from(qd_pane::executable()));
    (settings.is_interactive, settings.collectors) = (true, paths(spec, "collector"));
    settings.may_install = parse(spec, "install", str::parse)?;
    if qd_kit::guard::is_read_only() {
        settings.may_install = Some(false);
    }
    settings.uses_sudo = parse(spec, "sudo", str::parse)?.unwrap_or(false);
    settings.parallel =
        parse(spec, "parallel", str::parse::<std::num::NonZeroU16>)?.map_or(settings.parallel, |n| n.get().into());
    settings.connect_timeout = parse(spec, "connect_timeout", parse_timeout)?.unwrap_or(settings.connect_timeout);
    settings.is_connect_timeout_explicit = option(spec, "connect_timeout").is_some();
    settings.timeout = parse(spec, "timeout", parse_timeout)?.or(settings.timeout);
    let outlet = Arc::clone(context.outlet);
    let config = FleetConfig::new(selection, settings).with_recorder(move || outlet.recorder());
    let view = FleetView {
        handle: EngineGuard::start(context, config.clone(), Policy::default(), SHUTDOWN_TIMEOUT)?,
        config,
        snapshot: Arc::default(),
        subject,
        versions: Default::default(),
        tab: HOSTS,
        marks: BTreeSet::new(),
        pinned: Some(String::new()),
        compared: None,
        has_compared: false,
        log_hosts: None,
        log_paths: lines(spec, "logs").map(str::to_owned).collect(),
        log_filter: String::new(),
        entries: rows::Entries::default(),
        requests: [None, None],
        question: None,
    };
    Ok(Box::new(context.pane(view, spec)?))
}
