//! Readable rows and typed fields, in the log pane and on a terminal.

use crate::{harness::House, term::Term};

const LOG: &str = concat!(
    r#"{"time":"2020-05-01T23:59:58Z","level":"info","msg":"started","version":1.10,"took":"5ms"}"#,
    "\n",
    r#"{"time":"2020-05-02T00:00:01Z","level":"error","#,
    r#""msg":"the payment service did not respond within the configured timeout","duration_ms":1234.567}"#,
    "\n",
);

fn open(house: &House) -> Term {
    house.file("app.log", LOG);
    let layout = house.file("l.kdl", r#"layout { pane kind="logs" { path "app.log"; }; }"#);
    let t = house.term(&["--layout", layout.to_str().unwrap()], 80, 30);
    t.wait_text("May 01 23:59:58  INFO started  version=1.10 took=5ms");
    t
}

/// Returns the row and column of the last place with this text.
fn position(t: &Term, text: &str) -> (u16, u16) {
    let rows = t.screen(|screen| Vec::from_iter(screen.rows(0, 80)));
    let find = |(y, row): (usize, &String)| Some((y as u16, row[..row.find(text)?].chars().count() as u16));
    rows.iter().enumerate().rev().find_map(find).expect(text)
}

fn colors(t: &Term, text: &str) -> (vt100::Color, vt100::Color) {
    let (row, column) = position(t, text);
    t.screen(|screen| screen.cell(row, column).map(|cell| (cell.fgcolor(), cell.bgcolor())))
        .unwrap()
}

#[test]
fn rows_are_coloured_wrapped_and_switched_to_raw_lines() {
    let house = House::new().env("TZ", "UTC");
    let t = open(&house);
    t.send("w");
    t.wait_text("configured timeout  duration_ms=1234.567");
    let (row, column) = position(&t, "configured");
    assert_eq!((row - 1, column), position(&t, "the payment"));
    assert_eq!(colors(&t, "the payment"), colors(&t, "started"));
    assert_ne!(colors(&t, "ERROR"), colors(&t, "started"));
    t.send("k");
    t.wait_text("line 1 ");
    t.send(format!("\x1b[<0;30;{0}M\x1b[<0;30;{0}m", row + 1));
    t.wait_text("line 2 ");
    t.wait_text("v raw");
    t.send("G/respond\r");
    t.wait_gone("started");
    t.wait_text("configured timeout");
    assert_ne!(colors(&t, "respond within"), colors(&t, "within"));
    t.send("w\x1b[C");
    t.wait_text("00:00:01 ERROR ent service");
    t.send("v");
    t.wait_text(r#"E {"time":"2020-05-02T00:00:01Z","level":"error""#);
    t.send("u");
    t.wait_text("ERROR the payment");
}

#[test]
fn the_derived_duration_is_described_and_filtered_by() {
    let house = House::new().env("TZ", "UTC");
    let t = open(&house);
    t.send("d");
    t.wait_text("duration ");
    t.send("d");
    t.wait_gone("[Fields]");
    t.send("*");
    t.wait_text("duration ");
    t.send("G\r");
    t.wait_text("[duration:");
    t.wait_text("1/2");
    t.send("\\/version:\t");
    t.wait_text("version:1.10");
}

#[test]
fn an_impossible_comparison_is_explained() {
    let house = House::new().env("TZ", "UTC");
    let t = open(&house);
    t.send("/took:>1\r");
    t.wait_text("0 of 2 entries pass");
    t.wait_text("unit");
}

#[test]
fn a_terminal_gets_readable_rows_and_a_pipe_raw_lines() {
    let house = House::new().env("TZ", "UTC");
    house.file("app.log", LOG);
    house.file("db.log", "2020-05-02T00:00:02Z WARN a \x1b]0;title\x07 lock\n");
    let args = ["logs", "query", "app.log", "db.log", "-f", "started OR respond OR lock"];
    let t = house.term(&args, 80, 24);
    t.wait_text("-- 2020-05-01 --\n23:59:58  INFO app.log started  version=1.10");
    t.wait_text("May 02 00:00:02  WARN db.log  a \u{241b}]0;title\u{2407} lock");
    assert_eq!(position(&t, "configured").1, position(&t, "the payment").1);
    assert_eq!(colors(&t, "ERROR").0, vt100::Color::Idx(1));
    assert_ne!(colors(&t, "respond"), colors(&t, "within"));
    assert_eq!(house.ok(&args[..3]), LOG);
    let house = house.env("NO_COLOR", "1");
    let t = house.term(&args, 80, 24);
    t.wait_text(" lock");
    assert_eq!(colors(&t, "ERROR"), colors(&t, "within"));
}
