//! The levels in the default output of common loggers, bare and wrapped.

use crate::common::Log;
use crate::wrappers::{cri, docker, kubectl, stern};

/// A level, then a line. `%T` is a date and a clock, and `%Z` an RFC 3339 time.
const LINES: &str = r#"
-     Error reading is not a level
error %T [http-nio-8080-exec-1] ERROR a.Cart - no stock
info  %T [alert-sender] INFO a.Mail - error report sent
info  %T [QuorumPeer[myid=1]/0:0:2181:Election@774] INFO  a.B - x
warn  15:00:00.000 [main] WARN  a.B -- slow
error %Z ERROR 4242 --- [shop] [nio-8080-exec-1] a.Cart : no stock
error 04-Mar-2026 15:00:00.000 SEVERE [main] org.apache.Catalina.start failed
warn  [2026-03-04T15:00:00,000][WARN ][o.e.c.r.Monitor] [node-1] disk
warn  WARN  [Native Transport 1] 2026-03-04 15:00:00,000 Server.java:12 - slow
error [main] ERROR a.B - no stock
info  [15:00:00] [Server thread/INFO]: Done
error [ERROR] Failed to execute goal
error ERROR:root:disk full
info  INFO:     Uvicorn running
error %T - shop.api.order_service - ERROR - no stock
info  %T - uvicorn.error - INFO - ready
info  %T | SUCCESS  | app:main:12 - done
info  [2026-03-04 15:00:00 +0000] [12] [INFO] Booting worker
error [2026-03-04 15:00:00,000: ERROR/MainProcess] Task failed
warn  %Z [warning  ] slow     error=none
error [E 260304 15:00:00 web:1875] Uncaught exception
error [04/Mar/2026 15:00:00] "GET /a HTTP/1.1" 500 145
warn  {"asctime": "2026-03-04 15:00:00,000", "levelno": 30, "message": "x"}
error {"text": "x", "record": {"level": {"name": "ERROR", "no": 40}, "time": {"repr": "2026-03-04 15:00:00+00:00"}}}
-     2026/03/04 15:00:00 http: TLS handshake error from 10.0.0.1:5: EOF
-     2026/03/04 15:00:00 no error was found
-     2026/03/04 15:00:00 the user has set the mode to DEBUG
warn  2026/03/04 15:00:00 WARN slow error=none
info  time=%Z level=INFO+2 msg="an error"
error ERRO[0003] no stock
warn  3:00PM WRN slow
error E0304 15:00:00.000000       1 a.go:1] info
error {"level":"error","ts":1.7726364e+09,"msg":"x"}
error %Z	error	a.go:1	no stock
error %Z	%RERROR%0	a.go:1	no stock
error %Z E! [agent] failed
warn  {"level":40,"time":1772636400000,"pid":1,"hostname":"a","msg":"error"}
info  info: the error page is ready
error [Nest] 19  - 03/14/2026, 3:00:00 PM   ERROR [ExceptionHandler] x
info  [Nest] 19  - 03/14/2026, 3:00:00 PM     LOG [NestFactory] x
debug [2026-03-04T15:00:00.000] [DEBUG] default - x
error fail: Microsoft.AspNetCore.Server.Kestrel[13]
debug dbug: Microsoft.Extensions.Hosting[1]
error [15:00:00 ERR] no stock
fatal %T +00:00 [FTL] stopped
warn  2026-03-04 15:00:00.0000|WARN|Shop.Cart|slow
info  {"@t":"%Z","@mt":"ready"}
error {"@t":"%Z","@mt":"x","@l":"Error"}
info  {"EventId":14,"LogLevel":"Information","Category":"a","Message":"error"}
error E, [2026-03-04T15:00:00.000000 #99] ERROR -- : no stock
warn  %Z pid=1 tid=abc WARN: slow
fatal [04-Mar-2026 15:00:00 UTC] PHP Fatal error:  Uncaught Error
warn  [04-Mar-2026 15:00:00 Europe/Berlin] PHP Warning:  Undefined variable $error
info  [04-Mar-2026 15:00:00] NOTICE: ready to handle connections
error [%Z] app.ERROR: no stock [] []
info  {"message":"x","level":200,"level_name":"INFO","datetime":"%Z"}
warn  1:M 04 Mar 2026 15:00:00.000 # cannot save
info  7:C 04 Mar 2026 15:00:00.000 * ERROR is a key
error %T UTC [12] app_user@shop ERROR:  no such table
info  %T UTC [12] error@shop LOG:  checkpoint starting
fatal %T +03 [12] FATAL:  role does not exist
info  %Z 0 [System] [MY-010116] [Server] starting
error %Z 0 [ERROR] [MY-010119] [Server] Aborting
warn  2026-03-04 15:00:00 12 [Warning] Aborted connection (Got an error)
debug {"t":{"$date":"%Z"},"s":"D1","c":"NETWORK","msg":"x"}
fatal [ALERT]    (1) : backend 'app' has no server available!
error 10.0.0.1:5000 [04/Mar/2026:15:00:00.123] web app/a1 0/0/1/2/3 503 212 - - SC-- 1/1/0/0/0 0/0 "GET / HTTP/1.1"
error {"version":"1.1","host":"a","short_message":"x","timestamp":1772636400.5,"level":3}
info  {"version":"1.1","host":"a","short_message":"x","timestamp":1772636400.5,"level":6}
warn  03-04 15:00:00.811  1702  2395 W WindowManager: Error
error "2026-03-04 15:00:00","shop","error","no stock"
error 2026-03-04 15:00:00;error;no stock
error 2026/03/04 15:00:00 [error] 12#34: *5 open() failed
warn  [Wed Mar 04 15:00:00.123 2026] [core:warn] [pid 12] error
"#;

fn lines() -> impl Iterator<Item = (&'static str, String)> {
    LINES.trim().lines().map(|line| {
        let text = line[6..]
            .replace("%T", "2026-03-04 15:00:00.000")
            .replace("%Z", "2026-03-04T15:00:00.000Z");
        (
            line[..6].trim(),
            text.replace("%R", "\x1b[31m").replace("%0", "\x1b[0m"),
        )
    })
}

fn assert_levels(wrap: impl Fn(&str) -> String) {
    let misread = lines().filter_map(|(level, line)| {
        let found = Log::new(format!("{}\n", wrap(&line)).repeat(3)).levels();
        (found != [level; 3]).then(|| format!("{found:?} for {level}: {line}"))
    });
    let misread: Vec<String> = misread.collect();
    assert!(misread.is_empty(), "{}", misread.join("\n"));
}

#[test]
fn filter_on_the_level_reads_other_terms_and_unknown_levels_for_each_entry() {
    let log = Log::new(
        "level=error order=1\nlevel=error order=2\nlevel=info order=3\nlevel=audit order=4\nlevel=access order=5\n",
    );
    for (filter, count) in [("level:>=error", 2), ("level:error order:2", 1), ("level:/audit/", 1)] {
        assert_eq!(log.query(filter).count_entries().unwrap(), count, "{filter}");
    }
}

#[test]
fn bare() {
    assert_levels(str::to_owned);
}

#[test]
fn in_docker() {
    assert_levels(docker);
}

#[test]
fn in_cri() {
    assert_levels(cri);
}

#[test]
fn in_compose() {
    assert_levels(|line| format!("web-1  | {line}"));
}

#[test]
fn after_a_pod_s_name() {
    assert_levels(kubectl);
    assert_levels(stern);
}

#[test]
fn in_syslog() {
    assert_levels(|line| format!("Mar  4 15:00:00 web app[1]: {line}"));
}

#[test]
fn after_a_change_of_format() {
    let filler = "10.0.0.1 - - [04/Mar/2026:15:00:00 +0000] \"GET / HTTP/1.1\" 200 1\n".repeat(1200);
    // The lines are between two places that are sampled.
    let text: String = lines().map(|(_, line)| line + "\n").collect();
    let found = Log::new([&filler, &text, &filler.repeat(20)].map(String::as_str).concat()).levels();
    let misread: Vec<_> = lines()
        .zip(&found[1200..])
        .filter(|((level, _), found)| level != *found)
        .collect();
    assert!(misread.is_empty(), "{misread:#?}");
}

#[test]
fn the_priority_of_syslog_is_its_level() {
    let log = Log::new("<14>Mar  4 15:00:00 web app: ERROR x\nMar  4 15:00:00 web daemon.err app[1]: info\n");
    assert_eq!(log.levels(), ["info", "error"]);
    assert_eq!(log.sql("select program, body from log"), ["app|ERROR x", "app|info"]);
}

#[test]
fn a_level_on_a_later_line_belongs_to_the_entry() {
    let entry = |level| format!("Mar 04, 2026 3:00:00 PM a.Cart add\n{level}: text\n");
    let log = Log::new((entry("INFO") + &entry("SEVERE")).repeat(2000));
    assert_eq!(log.levels(), ["info", "error"].repeat(2000));
    let export = Log::new("__CURSOR=s=1;t=651c3a1a1c000;x=5\nPRIORITY=3\nMESSAGE=level=info x=1\n\n".repeat(2));
    assert_eq!(export.levels(), ["error"; 2]);
}

#[test]
fn a_wrapped_stack_trace_and_wrapped_fields_are_read() {
    let lines = [
        "15:00:00.000 [main] ERROR a.B - failed",
        "java.io.IOException: closed",
        "\tat a.B.c(B.java:1)",
        r#"{"level":"info","ms":7}"#,
    ];
    for wrap in [docker, cri] {
        let log = Log::new(lines.map(|line| wrap(line) + "\n").concat());
        assert_eq!(log.levels(), ["error", "info"]);
        assert_eq!(
            log.sql("select body from log where level = 'error'"),
            [lines[..3].join("\n")]
        );
        assert_eq!(log.lines("ms:7 stream:stderr"), [wrap(lines[3])]);
    }
}

#[test]
fn haproxy_has_fields() {
    let http = r#"10.0.0.1:5000 [04/Mar/2026:15:00:00.123] web app/a1 0/0/1/2/31 503 212 - - SC-- 1/1/0/0/0 0/0 {a} "GET /x?y HTTP/1.1""#;
    let tcp = "10.0.0.2:5001 [04/Mar/2026:15:00:00.123] db pg/p1 0/0/5007 9 -- 0/0/0/0/3 0/0";
    let log = Log::new(format!(
        "Mar  4 15:00:00 lb haproxy[1]: {http}\nMar  4 15:00:00 lb haproxy[1]: {tcp}\n"
    ));
    let rows = log.sql("select client, server, duration_ms, status, bytes, path from log");
    assert_eq!(rows, ["10.0.0.1|a1|31|503|212|/x", "10.0.0.2|p1|5007||9|"]);
}
