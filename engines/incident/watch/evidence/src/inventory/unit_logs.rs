//! Reads the end of the log files of failed units, which no process has open any more.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use qd_host_model::{
    Sample, Unit,
    evidence::{Log, LogOrigin},
};
use qd_service_logs::launch_logs;
use qd_services::settings::Launch;

use crate::logs::last_lines;

const MAX_LOGS: usize = 12;
/// The units that one tick examines.
const TICK_BUDGET: usize = 4;
/// A file that was written this long after the failure has another writer.
const MAX_WRITE_DELAY: Duration = Duration::from_secs(10);

fn read(sample: &Sample, unit: &Unit, launch: &Launch) -> Vec<Arc<Log>> {
    let failed_at = unit
        .changed_at
        .map(|time| sample.time.before(sample.uptime).after(time));
    let settings = launch_logs(launch, sample);
    let logs = settings
        .iter()
        .filter(|it| it.origin == LogOrigin::Attached && !it.path.contains("access"))
        .take(MAX_LOGS)
        .filter_map(|setting| {
            let file = setting.open(sample)?;
            let is_own = failed_at.is_none_or(|time| file.modified().since(time) <= MAX_WRITE_DELAY);
            is_own.then(|| Log {
                label: setting.path.clone(),
                program: unit.name.clone(),
                unit: Some(unit.name.clone()),
                last_lines: last_lines(&file, setting.program(launch)),
                ..Log::default()
            })
        });
    logs.map(Arc::new).collect()
}

/// The logs of each unit, with the time of the failure for which they were read.
#[derive(Default)]
pub(super) struct UnitLogs(BTreeMap<String, (Option<Duration>, Vec<Arc<Log>>)>);

impl UnitLogs {
    pub(super) fn collect(&mut self, sample: &Sample) -> Vec<Arc<Log>> {
        let (mut earlier, mut budget) = (std::mem::take(&mut self.0), TICK_BUDGET);
        for unit in sample.units.iter().filter(|it| it.name.ends_with(".service")) {
            let has_failed = unit.result.as_ref().is_some_and(|it| it != "success");
            // systemd reports success during each run of a crash loop.
            let mut known = earlier
                .remove(&unit.name)
                .filter(|_| has_failed || unit.restarts > Some(0));
            if has_failed && budget > 0 && known.as_ref().is_none_or(|(time, _)| *time != unit.changed_at) {
                budget -= 1;
                known = Some((
                    unit.changed_at,
                    read(sample, unit, &Launch::from_unit(sample, &unit.name)),
                ));
            }
            self.0.extend(known.map(|it| (unit.name.clone(), it)));
        }
        self.0.values().flat_map(|(_, logs)| logs).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        os::unix::fs::{PermissionsExt, symlink},
    };

    use super::*;

    #[test]
    fn only_trusted_settings_lead_to_a_log() {
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        let root = dir.path().to_str().unwrap();
        let path = |name: &str| format!("{root}/{name}");
        let chmod = |name, mode| fs::set_permissions(path(name), fs::Permissions::from_mode(mode)).unwrap();
        chmod("", 0o755);
        for (name, text) in [
            (
                "a.service",
                "ExecStart=/bin/a DIR/a.conf\nStandardOutput=append:DIR/out",
            ),
            (
                "a.conf",
                "log_error = DIR/own\nlogfile DIR/link\nkey DIR/secret\n#log DIR/secret",
            ),
            ("out", "first\n"),
            ("own", "second\n"),
            ("secret", "third\n"),
        ] {
            fs::write(path(name), text.replace("DIR", root)).unwrap();
            chmod(name, 0o600);
        }
        symlink("secret", path("link")).unwrap();
        let unit = Unit {
            name: "a.service".to_owned(),
            ..Unit::default()
        };
        let lines = || {
            Vec::from_iter(
                read(
                    &Sample::default(),
                    &unit,
                    &Launch::from_unit_in(&Sample::default(), &unit.name, &[root]),
                )
                .iter()
                .map(|it| it.last_lines[0].message.text.clone()),
            )
        };
        assert_eq!(lines(), ["first", "second"]);
        chmod("a.conf", 0o660);
        assert_eq!(lines(), ["first"]);
    }
}
