//! Opens sources: paths, the output of programs, and the records of other panes.

use std::{
    collections::{BTreeMap, HashSet},
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;
use qd_bus::Bus;
use qd_core::Overflow;
use qd_kit::format::plural;
use qd_logs_elasticsearch::Location;
use qd_logs_view::{LineNumber, Live, Options, SourceState, View, is_location, plain};
use qd_mux::PaneSpec;
use qd_pane::{Fronts, base_dir, option, view::new_pane};
use tokio::{runtime::Handle, task::JoinSet};

use super::{
    Context, Fallible, LogView, NO_LINE, containers, navigate::Navigation, publish::Publisher, stores::StoreFeeds,
    view_state::add_filter,
};
use crate::services::{self, LookupError, Operands};

const MAX_LIVE_RECORDS: usize = 100_000;
const MAX_QUEUED_RECORDS: usize = 2000;
const BATCH_RECORDS: usize = 1000;

/// The parts of a session that sources are opened with.
#[derive(Clone)]
pub(super) struct SourceContext {
    pub(super) runtime: Handle,
    pub(super) fronts: Fronts,
    pub(super) bus: Arc<Bus>,
    /// Whether only the last entries of a unit's journal are read, because no user has turned to it.
    pub(super) limits_journals: bool,
    pub(super) has_user_format: bool,
    /// The locations whose rotated files are read too, because they are a service's.
    pub(super) rotated: Vec<String>,
}

/// The tasks that copy other panes' records and containers' logs into the view. Dropping the last clone stops them.
#[derive(Clone)]
pub(super) struct Feeds {
    pub(super) context: SourceContext,
    pub(super) tasks: Arc<Mutex<JoinSet<()>>>,
    /// The names of the containers, by source ID.
    pub(super) labels: Arc<Mutex<BTreeMap<u32, String>>>,
    /// The keys of the logs that selectors have found, since two may select the same pod.
    pub(super) selected: Arc<Mutex<HashSet<String>>>,
    pub(super) stores: Arc<StoreFeeds>,
}

impl Feeds {
    /// Copies the new records of the channel `name` to `live`.
    fn follow(&self, name: &str, live: Live) {
        let channel = self.context.bus.channel(name);
        let mut records = channel.subscribe(MAX_QUEUED_RECORDS, Overflow::DropOldest);
        let follow = async move {
            let mut batch = Vec::new();
            while let Some(record) = records.recv().await {
                batch.push(record);
                records.drain(&mut batch, BATCH_RECORDS);
                live.push(batch.drain(..));
                if !live.is_open() {
                    return;
                }
            }
        };
        self.tasks.lock().spawn_on(follow, &self.context.runtime);
    }
}

/// The logs that a pane's options name.
pub(super) struct RequestedLogs {
    pub(super) locations: Vec<String>,
    /// The locations whose rotated files are read too.
    pub(super) rotated: Vec<String>,
    /// The option `service`, or else the services among the paths.
    pub(super) label: Option<String>,
}

impl RequestedLogs {
    /// Looks up the paths that are names of services. It may block.
    pub(super) fn resolve(fronts: Fronts, spec: &PaneSpec) -> Result<Self, LookupError> {
        let operands = Operands::resolve(fronts, &base_dir(spec), &path_lines(spec), &[])?;
        let resolve = |path: &str| absolute(path, spec.cwd.as_deref());
        let named = Vec::from_iter(operands.paths.iter().map(|path| resolve(path)));
        let mut rotated = operands.service_locations();
        let locations = [services::without_repeats(&rotated, &named), named].concat();
        rotated.extend(option(spec, "rotated").unwrap_or_default().lines().map(resolve));
        let names = (!operands.services.is_empty()).then(|| operands.service_names().join(", "));
        Ok(Self {
            locations,
            rotated,
            label: spec.args.get("service").cloned().or(names),
        })
    }
}

/// Returns the lines of the options `path`, `paths`, `path2` and so on.
fn path_lines(spec: &PaneSpec) -> Vec<String> {
    let is_suffix = |suffix: &str| suffix == "s" || suffix.bytes().all(|c| c.is_ascii_digit());
    let mut options = Vec::from_iter(&spec.args);
    options.retain(|(name, _)| name.strip_prefix("path").is_some_and(is_suffix));
    // The stable sort keeps names of one length in alphabetical order.
    options.sort_by_key(|(name, _)| name.len());
    let lines = options.iter().flat_map(|(_, text)| text.lines());
    lines.filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

/// Returns those lines as absolute paths and URLs, without looking for services.
pub(super) fn locations(spec: &PaneSpec) -> Vec<String> {
    let lines = path_lines(spec);
    lines.iter().map(|path| absolute(path, spec.cwd.as_deref())).collect()
}

/// Returns the journal if the user or the root view may read the system's, or else `/var/log`.
pub(super) fn system_logs() -> &'static str {
    let journals = ["/run/log/journal", "/var/log/journal"].into_iter();
    let journals = journals.filter(|dir| qd_os::remote::check(Path::new(dir)).is_ok());
    let mut machines = journals.flat_map(std::fs::read_dir).flatten().flatten();
    let readable = machines.any(|dir| std::fs::File::open(dir.path().join("system.journal")).is_ok());
    if (readable || qd_root::is_active()) && Path::new("/run/systemd/journal").exists() {
        "journal://"
    } else {
        "/var/log"
    }
}

/// Resolves a relative path, or those among the options of a store. Other URLs stay as they are.
fn absolute(location: &str, base: Option<&str>) -> String {
    match base {
        Some(base) if Location::has_scheme(location) => Location::with_absolute_paths(location, Path::new(base)),
        Some(base) if !is_location(location) && location != "-" => Path::new(base).join(location).display().to_string(),
        _ => location.to_owned(),
    }
}

pub(super) fn open_all(locations: &[String], options: &Options, context: &SourceContext) -> Fallible<(View, Feeds)> {
    let view = View::tail_only(options.clone())?;
    if context.limits_journals {
        view.limit_journals();
    }
    let feeds = Feeds {
        context: context.clone(),
        tasks: Arc::default(),
        labels: Arc::default(),
        selected: Arc::default(),
        stores: Arc::default(),
    };
    for location in locations {
        open_one(&view, location, &feeds)?;
    }
    if !locations.is_empty() {
        let mut rotated = context.rotated.clone();
        // The look-up of the service reports these.
        services::remove_unreadable(&mut rotated);
        services::add_rotations(&view, &rotated, &qd_kit::now());
    }
    Ok((view, feeds))
}

/// Opens a path or URL and returns the number of new sources. `pane://NAME` is the channel of the engine pane, or of
/// a pipeline's `pane` sink, with that name.
fn open_one(view: &View, location: &str, feeds: &Feeds) -> Fallible<usize> {
    let location = &*super::root::effective_location(feeds.context.fronts, location);
    if Location::has_scheme(location) {
        return feeds.stores.open(view, location).map(|()| 1);
    }
    if let Some((id, label)) = containers::open(view, location, feeds)? {
        feeds.labels.lock().insert(id, label);
        return Ok(1);
    }
    match location.strip_prefix("pane://") {
        Some("") => Err("missing pane name: expected pane://NAME".into()),
        Some(name) => {
            feeds.follow(name, view.add_live(location, MAX_LIVE_RECORDS)?);
            Ok(1)
        }
        None if location == "-" => Err("a session cannot read standard input; use qd logs view -".into()),
        None => Ok(view.add_location(location)?.len()),
    }
}

/// Returns how a source's program exited, with its last error output.
pub(super) fn exit_message(source: &SourceState) -> Option<String> {
    let exit = source.ended.as_ref()?;
    let cause = source.notes.last().map(|note| format!(": {note}")).unwrap_or_default();
    Some(format!("{}: {exit}{cause}", source.name))
}

/// The result of adding a path, a URL or a service to an open pane.
#[derive(Default)]
struct AddedLogs {
    locations: Vec<String>,
    /// The locations whose rotated files are read too.
    rotated: Vec<String>,
    source_count: usize,
    /// Why logs of the service were left out.
    problems: Vec<String>,
}

impl LogView {
    /// Adds a path, a URL or the logs of a service.
    pub(super) fn add_source(&mut self, text: &str, cx: &mut Context) -> Fallible {
        let is_path = !is_location(text) && text != "-";
        let location = if is_path {
            self.resolve(text).display().to_string()
        } else {
            absolute(text, self.base_dir.to_str())
        };
        let word = if text.starts_with('~') { &location } else { text }.to_owned();
        let (logs, feeds) = (self.logs.clone(), self.feeds.clone());
        let (base, shown) = (self.base_dir.clone(), self.locations.clone());
        let open = move |requested: &[String]| {
            let operands = Operands::resolve(feeds.context.fronts, &base, &[word], &[])?;
            let mut added = AddedLogs {
                rotated: operands.service_locations(),
                ..AddedLogs::default()
            };
            added.problems = services::remove_unreadable(&mut added.rotated);
            added.locations = if operands.services.is_empty() {
                requested.to_vec()
            } else {
                services::without_repeats(&added.rotated, &shown)
            };
            for location in &added.locations {
                added.source_count += open_one(&logs, location, &feeds)?;
            }
            services::add_rotations(&logs, &added.rotated, &qd_kit::now());
            Ok(added)
        };
        self.start_opening(vec![location], open, |view, added, cx| {
            let mut added = added?;
            view.nav.is_indexed = false;
            view.follower = None;
            added.locations.retain(|location| !view.locations.contains(location));
            view.locations.extend(added.locations);
            view.feeds.context.rotated.extend(added.rotated);
            if !added.problems.is_empty() {
                return Err(added.problems.join("; ").into());
            }
            cx.info(format!("opened {}", plural(added.source_count as u64, "source")));
            Ok(())
        })?;
        self.await_opening(cx)
    }

    /// Removes a source. That waits for a running check of its file.
    pub(super) fn remove_source(&mut self, id: u32) -> Fallible {
        let (logs, name) = (self.logs.clone(), self.source_name(id));
        qd_os::blocking::run(&name, move || Ok(logs.remove(id)))
            .map_err(|error| format!("cannot close {name} yet: {error}"))??;
        self.follower = None;
        self.invalidate();
        Ok(())
    }

    /// Opens all sources again at the user's request, with the same filters, level and search.
    pub(super) fn reopen(&mut self, cx: &mut Context) -> Fallible {
        self.start_reopening()?;
        self.load_marks(cx);
        self.await_opening(cx)
    }

    /// Like [`Self::reopen`], without waiting.
    pub(super) fn start_reopening(&mut self) -> Fallible {
        self.check_not_exporting()?;
        self.start_opening_view(self.locations.clone(), |view, opened, _| {
            let (logs, feeds) = opened?;
            view.check_not_exporting()?;
            view.replace_logs(logs, feeds)
        })
    }

    /// Returns the mount points that do not respond, and whose logs the pane would otherwise show.
    pub(super) fn hung_mounts(&self) -> Vec<PathBuf> {
        let mut mounts = self.logs.hung_mounts();
        let follower = self.follower.as_ref();
        mounts.extend(
            follower
                .into_iter()
                .flat_map(|follower| follower.hung_mounts(&self.locations)),
        );
        mounts.sort();
        mounts.dedup();
        mounts
    }

    /// Shows another view, with the same filters, level and search.
    pub(super) fn replace_logs(&mut self, logs: View, feeds: Feeds) -> Fallible {
        let before = self.snapshot();
        logs.set_extractors(self.logs.extractors());
        self.publisher = Publisher::start(
            &logs,
            &self.publisher.outlet,
            &feeds.context.runtime,
            feeds.context.fronts,
        );
        (self.job, self.logs, self.feeds) = (None, logs, feeds);
        self.watch_logs();
        self.nav = Navigation::new(self.nav.height);
        (self.reported_exits, self.reported_problems) = Default::default();
        (self.undo, self.marked, self.ticks, self.excerpt) = Default::default();
        self.patterns.reset();
        self.fields.reset();
        self.histogram.iter_mut().for_each(|histogram| histogram.invalidate());
        self.invalidate();
        self.logs.set_level(before.level);
        self.set_search(self.search.clone());
        before
            .filters
            .iter()
            .try_for_each(|filter| add_filter(&self.logs, filter.kind, &filter.text, filter.enabled))
    }

    /// Shows new omissions and warnings, once each.
    pub(super) fn report_problems(&mut self, cx: &mut Context) {
        let mut problems = self.snapshot().problems();
        problems.extend(self.logs.filter_problems().into_iter().map(|problem| problem.message));
        let reported: HashSet<&String> = self.reported_problems.iter().collect();
        let new = Vec::from_iter(problems.iter().filter(|problem| !reported.contains(problem)));
        match new[..] {
            [] => {}
            [only] => cx.error(plain(only)),
            [first, ..] => cx.error(format!("{} problems, the first: {}", new.len(), plain(first))),
        }
        self.reported_problems = problems;
    }

    /// Shows how the sources' programs exited, once each.
    pub(super) fn report_exits(&mut self, cx: &mut Context) {
        let snapshot = self.snapshot();
        let is_new = |source: &&SourceState| source.ended.is_some() && !self.reported_exits.contains(&source.id);
        let Some(source) = snapshot.sources.iter().find(is_new) else {
            return;
        };
        self.reported_exits.push(source.id);
        let message = plain(&exit_message(source).unwrap_or_default());
        let is_success = message.contains("exit status 0") || message.ends_with(containers::END_OF_LOG);
        cx.report(if is_success { Ok(message) } else { Err(message) });
    }

    /// Opens the selected line in the user's editor.
    pub(super) fn open_editor(&self, cx: &mut Context) -> Fallible {
        let row = self.selected().ok_or(NO_LINE)?;
        let name = self.source_name(row.pos.source);
        let path = PathBuf::from(&name);
        let is_file = || qd_os::blocking::run(&name, move || Ok(path.is_file()));
        if name.contains("://") || !is_file().map_err(|error| format!("cannot edit {name}: {error}"))? {
            return Err(format!("cannot edit {name}: not a local file").into());
        }
        let line = match row.number {
            LineNumber::At(number) => number,
            _ if self.logs.has_postponed_lines() => {
                self.logs.index_all();
                return Err("the line's number is not known yet: try again when the log is indexed".into());
            }
            _ => 1,
        };
        cx.emit(new_pane(PaneSpec::command(qd_kit::editor_at(&name, line, 1))));
        Ok(())
    }

    /// Opens a shell in the directory, in the container or on the host of the selected line's source.
    pub(super) fn open_shell(&self, cx: &mut Context) {
        let source = self.nav.cursor.map(|pos| pos.source);
        if source.is_some_and(|id| self.feeds.labels.lock().contains_key(&id)) {
            return cx.error("press s in the containers or Kubernetes pane for a shell in this container");
        }
        let name = source.map(|id| self.source_name(id)).unwrap_or_default();
        let command = |argv: &[&str]| PaneSpec::command(argv.iter().map(|&arg| arg.to_owned()).collect());
        let spec = match name.split_once("://") {
            Some(("docker", container)) => command(&["docker", "exec", "-it", container, "sh"]),
            Some(("ssh", rest)) => command(&["ssh", &format!("ssh://{}", rest.split('/').next().unwrap_or_default())]),
            Some(_) => PaneSpec::default(),
            None => {
                // The shell's pane reports a directory that does not respond.
                let may_exist = |dir: &&Path| {
                    let path = dir.to_path_buf();
                    qd_os::blocking::run(*dir, move || Ok(path.is_dir())).unwrap_or(true)
                };
                let dir = Path::new(&name).parent().filter(may_exist);
                PaneSpec {
                    cwd: dir.map(|dir| dir.display().to_string()),
                    ..PaneSpec::default()
                }
            }
        };
        cx.emit(new_pane(spec));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use qd_core::{Instant, Record, Severity, SourceId};
    use qd_logs_view::Anchor;

    use super::*;

    #[test]
    fn paths_are_relative_to_the_pane() {
        let mut spec = PaneSpec::default();
        assert!(locations(&spec).is_empty());
        spec.cwd = Some("/srv".to_owned());
        let mut arg = |name: &str, text: &str| spec.args.insert(name.to_owned(), text.to_owned());
        arg("path", "a:1.log\n/b.log");
        arg("path10", "ssh://ops@web-3:22/var/log/x.log");
        arg("path2", "journal://");
        arg("pathos", "no path");
        let wanted = [
            "/srv/a:1.log",
            "/b.log",
            "journal://",
            "ssh://ops@web-3:22/var/log/x.log",
        ];
        assert_eq!(locations(&spec), wanted);
    }

    fn context(runtime: &tokio::runtime::Runtime) -> SourceContext {
        let channel = qd_core::Hub::default();
        let channels = Box::new(move |name: &str| {
            if name == "open-test" {
                channel.clone()
            } else {
                Default::default()
            }
        });
        let bus = Bus::new(Arc::new(qd_core::RealClock::new()), channels, Arc::new(|| ()));
        let (runtime, fronts) = (runtime.handle().clone(), Fronts::default());
        SourceContext {
            runtime,
            fronts,
            bus,
            limits_journals: false,
            has_user_format: false,
            rotated: Vec::new(),
        }
    }

    #[test]
    fn the_input_of_the_session_is_not_read() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let context = context(&runtime);
        let refused = |location: &str| {
            open_all(&[location.to_owned()], &Options::default(), &context)
                .err()
                .unwrap()
                .to_string()
        };
        assert!(refused("-").contains("qd logs view -"));
        assert!(refused("pane://").contains("pane://NAME"));
    }

    #[test]
    fn records_of_a_pane_are_shown() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let context = context(&runtime);
        let (view, _feeds) = open_all(&["pane://open-test".to_owned()], &Options::default(), &context).unwrap();
        let source = SourceId::new("open-test");
        let record = |text: &str| {
            Record::build(&source, Instant::default(), Severity::Warn)
                .body(text)
                .finish()
        };
        context.bus.channel("open-test").offer(record("first"));
        context.bus.channel("open-test").offer(record("second"));
        assert!(view.wait_until(Duration::from_secs(60), |s| s.lines == 2));
        let rows = view.rows(Anchor::End, 9, 0).unwrap().rows;
        assert!(rows[1].text().contains("second"), "{}", rows[1].text());
        // Dropping the view ends its subscription.
        let before = context.bus.channel("open-test").counters().len();
        drop((view, _feeds));
        let gone = || context.bus.channel("open-test").counters().len() < before;
        let deadline = std::time::Instant::now() + Duration::from_secs(60);
        while !gone() {
            assert!(std::time::Instant::now() < deadline, "still subscribed");
            std::thread::yield_now();
        }
    }
}
