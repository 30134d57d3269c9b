//! The option `follow "findings"`: the pane shows the log of the culprit that is selected in the host pane, and
//! otherwise the machine's.

use std::{
    cmp::Reverse,
    path::{Path, PathBuf},
    sync::Arc,
};

use qd_logs_view::is_location;
use qd_mux::PaneSpec;
use qd_pane::{
    OpenContext, Refused,
    culprit_log::{CulpritLog, LogTarget, Subscription},
    option,
};

use super::{Context, Fallible, LogView, containers, panels::LINES, show_error, sources};
use crate::services::{INSTALLER_NAMES, MAX_LOG_AGE};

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

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let all = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let paths = all.take(MAX_DIRECTORY_ENTRIES).map(|entry| entry.path());
    paths.filter(|path| !INSTALLER_NAMES.iter().any(|name| file_name(path).starts_with(name)))
}

fn file_name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

/// Returns the syslog file of a directory. Without one, returns the most recently written logs in it and one level
/// below, apart from access logs, whose requests would drown the rest.
fn current_logs(directory: &Path) -> Vec<String> {
    let paths = entries(directory).flat_map(|path| entries(&path).chain([path]));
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
        Ok(Self {
            is_home_named: !sources::locations(spec).is_empty(),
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

    /// Returns whether root may see a log that the pane would show.
    pub(super) fn is_restricted(&self) -> bool {
        !self.subscription.has_system_log || matches!(*self.target, LogTarget::Hidden(_))
    }

    /// Returns whether the pane's filter is one that did not come with the shown log.
    pub(super) fn is_users_filter(&self, filter: &str) -> bool {
        !filter.is_empty() && filter != self.filter
    }

    /// Finds the machine's logs again, and has the target opened again, after the user's access has changed.
    pub(super) fn reset(&mut self) {
        if !self.is_home_named {
            self.home = system_locations();
            self.subscription = self.subscription.renew(!self.home.is_empty());
        }
        self.target = Arc::default();
    }
}

impl LogView {
    /// Switches to the host pane's target if that has changed, unless the user is working with the shown log.
    pub(super) fn follow_culprit(&mut self, cx: &mut Context) {
        let Some(follower) = &self.follower else { return };
        let target = follower.subscription.target();
        if Arc::ptr_eq(&target, &follower.target) || self.is_in_use(follower, cx) {
            return;
        }
        let has_system_log = follower.subscription.has_system_log;
        let home = (HOME_OWNER, follower.home.clone(), None);
        let (owner, locations, filter) = match &*target {
            LogTarget::Service(..) if has_system_log => home.clone(),
            LogTarget::Culprit(name, spec) | LogTarget::Service(name, spec) => {
                // `docker logs` would copy the whole history, and the daemon's API is asked only for its end.
                let through_api = |location: &String| containers::through_api(self.feeds.context.fronts, location);
                let mut locations = Vec::from_iter(sources::locations(spec).iter().map(through_api));
                locations.retain(|location| Path::new(location).parent() != follower.own_logs.as_deref());
                if locations.is_empty() {
                    home.clone()
                } else {
                    (name.as_str(), locations, option(spec, "filter"))
                }
            }
            _ => home.clone(),
        };
        if let Err(error) = self.switch_to(owner, locations, filter, cx) {
            // The previous culprit's log would pass for that of the selected one.
            show_error(self.switch_to(home.0, home.1, None, cx).and(Err(error)), cx);
        } else if let LogTarget::Hidden(reason) = &*target {
            show_error(Err(reason.as_str().into()), cx);
        } else {
            cx.clear_message();
        }
        if let Some(follower) = &mut self.follower {
            follower.target = target;
        }
    }

    /// Returns whether the pane has opened the shown log by itself, and no user has turned to it.
    pub(super) fn shows_unattended_culprit(&self, cx: &Context) -> bool {
        (self.follower.as_ref()).is_some_and(|follower| {
            self.locations != follower.home && !follower.is_focused && !self.is_in_use(follower, cx)
        })
    }

    fn is_in_use(&self, follower: &Follower, cx: &Context) -> bool {
        let is_narrowed = self.search.is_some() || follower.is_users_filter(&self.filter_text());
        let is_reading = !self.nav.is_following || cx.is_detail_open() || cx.tab() != LINES;
        is_narrowed || self.job.is_some() || cx.has_dialog() || cx.time().is_some() || follower.is_focused && is_reading
    }

    /// Replaces the sources and the filter. On failure, the previous sources stay open.
    fn switch_to(&mut self, owner: &str, locations: Vec<String>, filter: Option<&str>, cx: &mut Context) -> Fallible {
        if locations != self.locations {
            for path in locations.iter().filter(|location| !is_location(location)) {
                qd_os::blocking::check_responds(path).map_err(|error| format!("cannot open {path}: {error}"))?;
            }
            let is_culprit = |follower: &Follower| locations != follower.home && !follower.is_focused;
            self.feeds.context.limits_journals = self.follower.as_ref().is_some_and(is_culprit);
            let previous = std::mem::replace(&mut self.locations, locations);
            if let Err(error) = self.reopen(cx) {
                self.locations = previous;
                return Err(error);
            }
            self.layout.clear_columns();
            cx.close_detail();
        }
        if self.filter_text() != filter.unwrap_or_default() {
            self.replace_filters(filter.unwrap_or_default())?;
        }
        let filter = self.filter_text();
        if let Some(follower) = &mut self.follower {
            (follower.owner, follower.filter) = (owner.to_owned(), filter);
        }
        Ok(())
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
