use std::{
    io::Write,
    time::{Duration, UNIX_EPOCH},
};

use super::*;

/// 2027-01-01T08:00:00Z.
const START: Second = 1_798_790_400;

fn line(second: i64, path: &str, end: &str) -> String {
    format!(
        "192.0.2.1 - - [01/Jan/2027:08:00:{second:02} +0000] \"GET {path} HTTP/1.1\" 200 2000 \"-\" \"curl\"{end}\n"
    )
}

struct Fixture {
    dir: tempfile::TempDir,
    paths: Vec<LogPath>,
    logs: AccessLogs,
}

impl Fixture {
    fn new(names: &[&str]) -> Self {
        let mut fixture = Self {
            dir: tempfile::tempdir().unwrap(),
            paths: Vec::new(),
            logs: AccessLogs::default(),
        };
        for name in names {
            let path = fixture.dir.path().join(name).display().to_string();
            fixture.paths.push(LogPath {
                label: path.clone(),
                path,
                ..LogPath::default()
            });
            fixture.append(name, 0, "");
        }
        fixture.read(0);
        fixture
    }

    fn append(&self, name: &str, second: i64, text: &str) {
        let mut file = fs::File::options()
            .create(true)
            .append(true)
            .open(self.dir.path().join(name))
            .unwrap();
        file.write_all(text.as_bytes()).unwrap();
        file.set_modified(UNIX_EPOCH + Duration::from_secs((START + second) as u64))
            .unwrap();
    }

    fn read(&mut self, second: i64) -> Vec<(Request, f64)> {
        let (mut found, now) = (Vec::new(), Timestamp((START + second) * 1_000_000_000));
        self.logs
            .read(&self.paths, now, &mut |request, weight| found.push((request, weight)));
        found
    }

    fn shapes(&mut self, second: i64) -> Vec<String> {
        self.read(second).iter().map(|it| it.0.shape()).collect()
    }
}

#[test]
fn common_formats_are_parsed() {
    let caddy = r#"{"level":"info","ts":1798790401.0,"logger":"http.log.access","msg":"handled request","request":{"remote_ip":"192.0.2.1","method":"GET","uri":"/a?b"},"duration":0.25,"size":2000,"status":200}"#;
    let json = r#"{"remote_addr":"192.0.2.1","request":"GET /a?b HTTP/1.1","status":"200","body_bytes_sent":"2000","request_time":"0.250"}"#;
    for (text, millis) in [
        (line(1, "/a?b", ""), None),
        (line(1, "/a?b", " rt=0.250"), Some(250)),
        (format!("{json}\n"), Some(250)),
        (format!("{caddy}\n"), Some(250)),
    ] {
        let mut fixture = Fixture::new(&["out.log"]);
        fixture.append("out.log", 1, &text);
        let (request, _) = fixture.read(2).pop().expect(&text);
        assert_eq!(
            (&*request.shape(), request.client.as_deref(), request.size),
            ("GET /a?b", Some("192.0.2.1"), Some(2000))
        );
        assert_eq!(request.latency(), millis.map(Duration::from_millis), "{text}");
    }
}

#[test]
fn rotation_and_truncation_lose_and_repeat_nothing() {
    let mut fixture = Fixture::new(&["access.log"]);
    let split = line(1, "/b", "");
    fixture.append("access.log", 1, &(line(1, "/a", "") + &split[..70]));
    assert_eq!(fixture.shapes(1), ["GET /a"]);
    fs::rename(&fixture.paths[0].path, fixture.dir.path().join("access.log.1")).unwrap();
    fixture.append("access.log.1", 1, &split[70..]);
    fixture.append("access.log", 1, &line(1, "/a", "").repeat(2));
    fixture.paths[0].path += ".1";
    assert_eq!(fixture.shapes(2), ["GET /b", "GET /a", "GET /a"]);
    fs::write(fixture.dir.path().join("access.log"), line(3, "/c", "")).unwrap();
    assert_eq!(fixture.shapes(3), ["GET /c"]);
    assert!(fixture.shapes(4).is_empty());
}

#[test]
fn a_request_in_two_logs_counts_once_with_its_duration() {
    let mut fixture = Fixture::new(&["access.log", "timed.log"]);
    fixture.append("access.log", 1, &(line(1, "/a", "").repeat(2) + &line(1, "/b", "")));
    fixture.append("timed.log", 1, &line(1, "/a", " rt=0.250").repeat(2));
    assert_eq!(
        Vec::from_iter(fixture.read(2).iter().map(|it| it.0.latency().is_some())),
        [true, true, false]
    );
}

#[test]
fn a_buffered_log_covers_only_the_time_until_its_last_write() {
    let mut fixture = Fixture::new(&["access.log"]);
    fixture.append(
        "access.log",
        50,
        &String::from_iter((0..50).map(|second| line(second, "/", ""))),
    );
    assert!(
        fixture
            .read(51)
            .iter()
            .map(|it| second_of(it.0.end()))
            .eq(START..START + 50)
    );
    assert_eq!(fixture.logs.covered(START + 80), Some(START..START + 50));
    assert_eq!(fixture.logs.covered(START + 500), None);
}

#[test]
fn a_slow_request_with_its_start_time_counts_when_it_ends() {
    let mut fixture = Fixture::new(&["access.log"]);
    fixture.append("access.log", 40, &line(1, "/", ""));
    assert_eq!(second_of(fixture.read(41)[0].0.end()), START + 40);
}

#[test]
fn a_fast_log_is_sampled_with_the_right_total() {
    let mut fixture = Fixture::new(&["access.log"]);
    fixture.append("access.log", 1, &line(1, "/", "").repeat(10_000));
    let found = fixture.read(2);
    assert_eq!((found.len(), found.iter().map(|it| it.1).sum()), (2000, 10_000.0));
}

#[test]
fn an_unknown_format_is_no_source() {
    let mut fixture = Fixture::new(&["access.log", "error.log"]);
    fixture.append("access.log", 1, "nonsense\n");
    fixture.read(2);
    assert_eq!(
        (fixture.logs.covered(START + 2), fixture.logs.problems()[0].0),
        (None, "log format")
    );
}

#[test]
fn a_request_after_a_hole_counts_once() {
    let mut fixture = Fixture::new(&["access.log"]);
    let path = fixture.dir.path().join("access.log");
    let file = fs::File::options().write(true).open(path).unwrap();
    for second in [1, 2] {
        file.set_len(((second as u64) << 40) + 5).unwrap();
        fixture.append("access.log", second, &line(second, "/a", ""));
        let weights = Vec::from_iter(fixture.read(second).into_iter().map(|(_, weight)| weight));
        assert_eq!(weights, [1.0]);
    }
}
