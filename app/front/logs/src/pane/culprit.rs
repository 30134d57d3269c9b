//! The option `follow "findings"`: the pane shows the log of the culprit that is selected in the host pane, and
//! otherwise the machine's.

use std::{
    cmp::Reverse,
    path::{Path, PathBuf},
    sync::Arc,
};

use qd_core::Wake;
use qd_logs_view::is_location;
use qd_mux::PaneSpec;
use qd_os::{blocking::BlockingCall, remote::RemoteMount};
use qd_pane::{
    OpenContext, Refused,
    culprit_log::{CulpritLog, LogTarget, Subscription},
    option,
};
use qd_service_logs::{MAX_LOG_AGE, is_installer_log};

use super::{Context, Fallible, LogView, containers, panels::LINES, show_error, sources};

const HOME_OWNER: &str = "this machine";
const MAX_DIRECTORY_ENTRIES: usize = 200;
const MAX_SYSTEM_LOGS: usize = 8;
const SYSLOG_NAMES: [&str; 2] = ["syslog", "messages"];

/// The state of a pane that follows the findings.
pub(super) struct Follower {
    subscription: Subscription,
    /// The last target that was handled.
    target: Arc<LogTarget>,
    /// The locations to show without a culprit.
    home: Vec<String>,
    /// The mount points that did not respond while `home` was searched.
    skipped_mounts: Vec<PathBuf>,
    /// The running search for a new `home` and its `skipped_mounts`.
    home_search: Option<BlockingCall<(Vec<String>, Vec<PathBuf>)>>,
    /// Whether `home` was named in the options.
    is_home_named: bool,
    /// The directory of the sessions' own logs, which are never shown.
    own_logs: Option<PathBuf>,
    /// Whose log is shown.
    pub(super) owner: String,
    /// The filter that came with the shown log.
    filter: String,
    pub(super) is_focused: bool,
}

/// The log that a follower switches to.
struct Switch {
    owner: String,
    locations: Vec<String>,
    filter: String,
    /// The reason why this is not the selected culprit's log.
    problem: Option<String>,
}

/// Returns whether a pane's options make it follow the findings. Fails if `follow` has another value.
pub(super) fn is_requested(spec: &PaneSpec) -> Result<bool, Refused> {
    match option(spec, "follow") {
        None => Ok(false),
        Some("findings") => Ok(true),
        Some(other) => Err(Refused(format!("invalid `follow` option `{other}`: expected findings"))),
    }
}

/// Returns the journal, or else the logs of the running system in /var/log. There may be none.
pub(crate) fn system_locations() -> Vec<String> {
    match sources::system_logs() {
        journal if is_location(journal) => vec![journal.to_owned()],
        directory => current_logs(Path::new(directory)),
    }
}

/// Returns the mount points that [`system_locations`] has left out of these locations, because they do not respond.
fn skipped_mounts(locations: &[String]) -> Vec<PathBuf> {
    if locations.iter().any(|location| is_location(location)) {
        return Vec::new();
    }
    let mounts = candidates(Path::new("/var/log")).filter_map(|path| RemoteMount::containing(&path));
    let hung = mounts.filter(|mount| mount.check().is_err());
    hung.map(|mount| mount.point().to_owned()).collect()
}

fn responds(path: &Path) -> bool {
    qd_os::remote::check(path).is_ok()
}

/// Returns the entries of a directory, and of those of its subdirectories that respond.
fn candidates(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    entries(directory).flat_map(|path| {
        responds(&path)
            .then(|| entries(&path))
            .into_iter()
            .flatten()
            .chain([path])
    })
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let all = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let paths = all.take(MAX_DIRECTORY_ENTRIES).map(|entry| entry.path());
    paths.filter(|path| !is_installer_log(file_name(path)))
}

fn file_name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

/// Returns the syslog file of a directory. Without one, returns the most recently written logs in it and one level
/// below, apart from access logs, whose requests would drown the rest.
fn current_logs(directory: &Path) -> Vec<String> {
    let paths = candidates(directory).filter(|path| responds(path));
    let current = |path: PathBuf| {
        let name = file_name(&path);
        let is_syslog = SYSLOG_NAMES.contains(&name) && path.parent() == Some(directory);
        let is_log = is_syslog || name.ends_with(".log") && !name.contains("access");
        let file = path
            .metadata()
            .ok()
            .filter(|file| is_log && file.is_file() && file.len() > 0)?;
        let modified = file.modified().ok()?;
        let is_current = modified.elapsed().unwrap_or_default() < MAX_LOG_AGE && qd_root::files::open(&path).is_ok();
        is_current.then_some((!is_syslog, Reverse(modified), path))
    };
    let mut logs = Vec::from_iter(paths.filter_map(current));
    logs.sort_unstable();
    // The other files mostly repeat the lines of syslog.
    let has_syslog = logs.first().is_some_and(|(is_other, ..)| !is_other);
    logs.truncate(if has_syslog { 1 } else { MAX_SYSTEM_LOGS });
    Vec::from_iter(logs.into_iter().map(|(.., path)| path.display().to_string()))
}

impl Follower {
    pub(super) fn new(
        context: &OpenContext<'_>,
        spec: &PaneSpec,
        home: &[String],
        has_system_log: bool,
    ) -> Result<Self, Refused> {
        let is_home_named = !sources::locations(spec).is_empty();
        let is_searched = !is_home_named && context.replay.is_none();
        Ok(Self {
            is_home_named,
            skipped_mounts: if is_searched { skipped_mounts(home) } else { Vec::new() },
            home_search: None,
            own_logs: context
                .session
                .log
                .as_deref()
                .and_then(Path::parent)
                .map(Path::to_owned),
            subscription: Subscription::new(CulpritLog::shared(context)?, has_system_log),
            target: Arc::default(),
            home: home.to_vec(),
            owner: HOME_OWNER.to_owned(),
            filter: String::new(),
            is_focused: false,
        })
    }

    /// Returns the name of the service whose logs these locations are, unless they are the machine's.
    pub(super) fn culprit(&self, shown: &[String]) -> Option<&str> {
        (shown != self.home).then_some(self.owner.as_str())
    }

    /// Returns whether root may see a log that the pane would show.
    pub(super) fn is_restricted(&self) -> bool {
        !self.subscription.has_system_log || matches!(*self.target, LogTarget::Hidden(_))
    }

    /// Returns whether the pane's filter is one that did not come with the shown log.
    pub(super) fn is_users_filter(&self, filter: &str) -> bool {
        !filter.is_empty() && filter != self.filter
    }

    /// Returns the mount points whose logs are missing from the shown locations.
    pub(super) fn hung_mounts(&self, shown: &[String]) -> Vec<PathBuf> {
        if shown == self.home {
            self.skipped_mounts.clone()
        } else {
            Vec::new()
        }
    }

    /// Starts to find the machine's logs again, and has the target opened again, after the user's access has changed.
    pub(super) fn reset(&mut self, wake: &Wake) -> std::io::Result<()> {
        self.target = Arc::default();
        if !self.is_home_named {
            let search = || {
                let locations = system_locations();
                let skipped = skipped_mounts(&locations);
                (locations, skipped)
            };
            let wake = Arc::clone(wake);
            self.home_search = Some(BlockingCall::start(search, move |_| wake())?);
        }
        Ok(())
    }

    fn poll_home_search(&mut self) {
        if let Some(found) = self.home_search.as_ref().and_then(BlockingCall::try_take) {
            (self.home, self.skipped_mounts) = found;
            self.subscription = self.subscription.renew(!self.home.is_empty());
            (self.home_search, self.target) = (None, Arc::default());
        }
    }

    fn switch_home(&self, problem: Option<String>) -> Switch {
        Switch {
            owner: HOME_OWNER.to_owned(),
            locations: self.home.clone(),
            filter: String::new(),
            problem,
        }
    }
}

impl LogView {
    /// Searches for the machine's logs again if a mount did not respond the last time.
    pub(super) fn look_up_skipped_system_logs(&mut self) -> Fallible {
        match &mut self.follower {
            Some(follower) if !follower.skipped_mounts.is_empty() => Ok(follower.reset(&self.wake)?),
            _ => Ok(()),
        }
    }

    /// Switches to the host pane's target if that has changed, unless the user is working with the shown log.
    pub(super) fn follow_culprit(&mut self, cx: &mut Context) {
        self.follower.iter_mut().for_each(Follower::poll_home_search);
        let Some(follower) = self.follower.as_ref().filter(|_| self.opening.is_none()) else {
            return;
        };
        let target = follower.subscription.target();
        if Arc::ptr_eq(&target, &follower.target) || self.is_in_use(follower, cx) {
            return;
        }
        let switch = match &*target {
            LogTarget::Service(..) if follower.subscription.has_system_log => follower.switch_home(None),
            LogTarget::Culprit(name, spec) | LogTarget::Service(name, spec) => {
                // `docker logs` would copy the whole history, and the daemon's API is asked only for its end.
                let through_api = |location: &String| containers::through_api(self.feeds.context.fronts, location);
                let mut locations = Vec::from_iter(sources::locations(spec).iter().map(through_api));
                locations.retain(|location| Path::new(location).parent() != follower.own_logs.as_deref());
                if locations.is_empty() {
                    follower.switch_home(None)
                } else {
                    Switch {
                        owner: name.clone(),
                        locations,
                        filter: option(spec, "filter").unwrap_or_default().to_owned(),
                        problem: None,
                    }
                }
            }
            LogTarget::Hidden(reason) => follower.switch_home(Some(reason.clone())),
            _ => follower.switch_home(None),
        };
        if let Some(follower) = &mut self.follower {
            follower.target = target;
        }
        show_error(self.switch_to(switch, cx), cx);
    }

    /// Returns whether the pane has opened the shown log by itself, and no user has turned to it.
    pub(super) fn shows_unattended_culprit(&self, cx: &Context) -> bool {
        if let Some(companion) = &self.companion {
            let is_narrowed = self.search.is_some() || !self.filter_text().is_empty();
            let is_reading = !self.nav.is_following || cx.tab() != LINES || cx.time().is_some();
            return !(companion.is_focused || is_narrowed || is_reading || self.job.is_some());
        }
        (self.follower.as_ref()).is_some_and(|follower| {
            self.locations != follower.home && !follower.is_focused && !self.is_in_use(follower, cx)
        })
    }

    fn is_in_use(&self, follower: &Follower, cx: &Context) -> bool {
        let is_narrowed = self.search.is_some() || follower.is_users_filter(&self.filter_text());
        let is_reading = !self.nav.is_following || cx.is_detail_open() || cx.tab() != LINES;
        is_narrowed || self.job.is_some() || cx.has_dialog() || cx.time().is_some() || follower.is_focused && is_reading
    }

    /// Replaces the sources and the filter, once the sources are open.
    fn switch_to(&mut self, switch: Switch, cx: &mut Context) -> Fallible {
        if switch.locations == self.locations {
            return self.finish_switch(switch, cx);
        }
        let is_culprit = |follower: &Follower| switch.locations != follower.home && !follower.is_focused;
        self.feeds.context.limits_journals = self.follower.as_ref().is_some_and(is_culprit);
        self.start_opening_view(switch.locations.clone(), move |view, opened, cx| {
            let Some(follower) = &view.follower else { return Ok(()) };
            if view.is_in_use(follower, cx) {
                // The user has turned to the previous log meanwhile, so the target is handled again later.
                view.follower
                    .iter_mut()
                    .for_each(|follower| follower.target = Arc::default());
                return Ok(());
            }
            let (logs, feeds) = match opened {
                Ok(opened) => opened,
                Err(error) if switch.locations == follower.home => return Err(error),
                // The previous culprit's log would pass for that of the selected one.
                Err(error) => {
                    let home = follower.switch_home(Some(error.to_string()));
                    return view.switch_to(home, cx);
                }
            };
            view.locations.clone_from(&switch.locations);
            view.replace_logs(logs, feeds)?;
            view.layout.clear_columns();
            cx.close_detail();
            view.finish_switch(switch, cx)
        })
    }

    fn finish_switch(&mut self, switch: Switch, cx: &mut Context) -> Fallible {
        if self.filter_text() != switch.filter {
            self.replace_filters(&switch.filter)?;
        }
        let filter = self.filter_text();
        if let Some(follower) = &mut self.follower {
            (follower.owner, follower.filter) = (switch.owner, filter);
        }
        cx.clear_message();
        switch.problem.map_or(Ok(()), |problem| Err(problem.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_system_logs_leave_out_installers_requests_and_old_files() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str| {
            let path = directory.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, "a line\n").unwrap();
            path.display().to_string()
        };
        for name in ["dpkg.log", "apt/term.log", "nginx/access.log", "auth.log.1", "wtmp"] {
            write(name);
        }
        let old = std::fs::File::open(write("old.log")).unwrap();
        old.set_modified(std::time::UNIX_EPOCH).unwrap();
        assert!(current_logs(directory.path()).is_empty());
        let errors = write("nginx/error.log");
        assert_eq!(current_logs(directory.path()), [errors]);
        let syslog = write("syslog");
        assert_eq!(current_logs(directory.path()), [syslog]);
    }
}
