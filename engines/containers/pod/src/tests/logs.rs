//! Log files, their reader, and output as records.

use qd_core::Timestamp;

use crate::tests::support::{Fixture, PRINT, job, state};
use crate::{LogError, LogOptions, LogReader};

#[tokio::test]
async fn options_select_lines() {
    let fixture = Fixture::new();
    fixture.program("lines", "a\n\nc d\nend", PRINT);
    let mut runner = fixture.run(&job("p", "lines", "", "")).await;
    assert_eq!(runner.output("p").await, "a\n\nc d\nend");
    assert_eq!(runner.record("stream", "stdout").await.body(), "a");
    let all = LogOptions::default;
    for (options, expected) in [
        (
            LogOptions {
                tail_lines: Some(2),
                ..all()
            },
            "c d\nend",
        ),
        (
            LogOptions {
                tail_lines: Some(0),
                follow: true,
                ..all()
            },
            "",
        ),
        (
            LogOptions {
                limit_bytes: Some(4),
                ..all()
            },
            "a\n\nc",
        ),
        (
            LogOptions {
                since: Some(Timestamp(i64::MAX)),
                ..all()
            },
            "",
        ),
        (
            LogOptions {
                since: Some(Timestamp(1)),
                ..all()
            },
            "a\n\nc d\nend",
        ),
    ] {
        assert_eq!(runner.log("p", options).await, expected);
    }
    let stamped = runner
        .log(
            "p",
            LogOptions {
                timestamps: true,
                tail_lines: Some(1),
                ..all()
            },
        )
        .await;
    assert_eq!(&stamped[29..], "Z end");
    let open = |container, options| LogReader::open(&runner.handle, "default", "p", container, options);
    assert!(matches!(open("other", all()), Err(LogError::NotFound(_))));
    assert!(matches!(
        open(
            "main",
            LogOptions {
                previous: true,
                ..all()
            }
        ),
        Err(LogError::NotStarted(_))
    ));
}

#[tokio::test]
async fn secret_values_are_redacted_in_records_only() {
    let fixture = Fixture::new();
    fixture.program("leak", "hunter2-long true second\n", PRINT);
    let secret =
        r#"{kind: Secret, metadata: {name: s}, stringData: {A: hunter2, B: r2-long, C: "true", D: "first\nsecond"}}"#;
    let pod = job("p", "leak", "envFrom: [{secretRef: {name: s}}]", "");
    let mut runner = fixture.run(&format!("{secret}\n{pod}")).await;
    assert_eq!(
        runner.record("stream", "stdout").await.body(),
        "[redacted] true [redacted]"
    );
    assert_eq!(runner.output("p").await, "hunter2-long true second\n");
}

/// Returns a program that writes `count` lines of 20,000 bytes after a short pause.
fn long_lines(count: u32) -> String {
    format!(
        "(call $sleep (i64.const 200000000))
        (memory.fill (i32.const 4096) (i32.const 120) (i32.const 19999)) (i32.store8 (i32.const 24095) (i32.const 10))
        (loop (call $write (i32.const 1) (i32.const 4096) (i32.const 20000))
          (local.set $i (i32.add (local.get $i) (i32.const 1))) (br_if 0 (i32.lt_u (local.get $i) (i32.const {count}))))"
    )
}

#[tokio::test]
async fn following_survives_rotation_and_joins_long_lines() {
    let fixture = Fixture::new();
    fixture.program("long", "", &long_lines(700));
    let runner = fixture.run(&job("p", "long", "", "")).await;
    runner.wait("p", |pod| state(pod).waiting.is_none()).await;
    let log = runner
        .log(
            "p",
            LogOptions {
                follow: true,
                ..LogOptions::default()
            },
        )
        .await;
    assert!(
        log == format!("{}\n", "x".repeat(19_999)).repeat(700),
        "{} bytes",
        log.len()
    );
}

#[tokio::test]
async fn a_flood_is_bounded_and_its_losses_are_reported() {
    let fixture = Fixture::new();
    fixture.program("flood", "", &long_lines(2000));
    let mut runner = fixture.run(&job("p", "flood", "", "")).await;
    assert!((10 << 20..=20 << 20).contains(&runner.output("p").await.len()));
    assert!(
        runner
            .record("reason", "OutputDropped")
            .await
            .body()
            .contains("lines exceeded the rate limit")
    );
}
