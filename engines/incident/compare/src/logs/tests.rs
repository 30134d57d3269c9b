use std::fs;

use qd_diagnosis::{Entity, EntityKind};
use qd_host_model::Sample;
use qd_services::Service;

use super::*;

/// 2020-01-01T00:00:00Z.
const START: Second = 1_577_836_800;

fn lines(seconds: Range<i64>) -> String {
    String::from_iter(seconds.map(|second| format!("2020-01-01T00:00:{second:02}Z INFO GET /cart 200 5ms\n")))
}

/// Returns the requests in the first minute of a log that was rotated at second 20, and its covered seconds.
fn read(is_buffered: bool) -> (u32, Vec<(Second, Second)>) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("app.log").display().to_string();
    fs::write(format!("{path}.1"), lines(10..20)).unwrap();
    fs::write(&path, lines(20..40)).unwrap();
    let mut logs = WorkLogs::default();
    logs.logs.push(WorkLog {
        label: path.clone(),
        location: Location::File(path),
        source: Source::default(),
        writer: None,
        proxy: None,
        syslog: None,
        is_buffered,
        start: None,
    });
    let history = logs.read(START..START + 60, Instant::now() + Duration::from_secs(3600));
    let series = history.series(&Source::default()).unwrap();
    let covered = series.covered(START..START + 60);
    let relative = covered.map(|part| (part.start - START, part.end - START));
    (series.total(START..START + 60).requests, relative.collect())
}

#[test]
fn a_log_vouches_from_its_first_entry_on() {
    assert_eq!(read(false), (30, vec![(10, 60)]));
}

#[test]
fn a_buffered_log_vouches_only_until_its_last_entry() {
    assert_eq!(read(true), (29, vec![(10, 39)]));
}

#[test]
fn a_file_of_syslog_counts_the_local_lines_with_the_services_tag() {
    let line = |origin: &str| format!("2020-01-01T00:00:10.000000+00:00 {origin}[7]: GET /cart 200 5ms\n");
    let text = ["localhost shop", "localhost blog", "web2 shop", "localhost shop"].map(line);
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("syslog").display().to_string();
    fs::write(&path, text.concat()).unwrap();
    let machine = Machine {
        sample: &Sample::default(),
        services: &[],
    };
    let shop = Service::new(Entity::new(EntityKind::Unit, "shop.service"));
    let mut logs = WorkLogs::default();
    logs.logs.push(WorkLog {
        label: path.clone(),
        location: Location::File(path),
        source: Source::default(),
        writer: None,
        proxy: None,
        syslog: Some(SyslogFilter::new(machine, &[&shop])),
        is_buffered: false,
        start: None,
    });
    let history = logs.read(START..START + 60, deadline());
    let series = history.series(&Source::default()).unwrap();
    assert_eq!(series.total(START..START + 60).requests, 2);
}
