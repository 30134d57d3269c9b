//! Secrets that a shell breaks across rows at a width of its own.

use super::record;
use crate::{EchoedLine, Redactor, TerminalStream, WrappedSecrets, echoed_line};

/// No other text in these tests has its letters.
const SECRET: &str = "QVXZYQZXVYQQ";

#[derive(Debug, Clone, Copy)]
enum Shell {
    BusyBox,
    Readline,
    /// readline when it redraws a line in a single-byte locale.
    ReadlineRedraw,
    Zsh,
}

const SHELLS: [Shell; 4] = [Shell::BusyBox, Shell::Readline, Shell::ReadlineRedraw, Shell::Zsh];

/// Returns the output for a line that is typed and entered, as captured from each shell.
fn echo(shell: Shell, width: usize, line: &str) -> String {
    let (prompt, end) = match shell {
        Shell::BusyBox => ("/ # \x1b[6n", "\r\n"),
        Shell::Readline | Shell::ReadlineRedraw => ("\x1b[?2004h/ # ", "\r\n\x1b[?2004l\r"),
        Shell::Zsh => ("/ # \x1b[K\x1b[?2004h", "\x1b[?2004l\r\r\n"),
    };
    let mut output = prompt.to_owned();
    for (column, character) in ("/ # ".len()..).zip(line.chars()) {
        if column % width == 0 {
            output += &match shell {
                Shell::BusyBox => "\r\r\n".to_owned(),
                Shell::Readline => " \r".to_owned(),
                Shell::ReadlineRedraw => format!("{character}\r"),
                Shell::Zsh => format!(" \r\x1b[K{character}\r"),
            };
        }
        output.push(character);
    }
    output + end
}

fn masked(text: &str) -> String {
    text.replace(|character| SECRET.contains(character), "*")
}

fn wide_terminal() -> TerminalStream {
    let mut stream = TerminalStream::default();
    stream.resize(160);
    stream
}

/// Returns commands that have the break at each position of their secret and of its name.
fn commands(width: usize) -> impl Iterator<Item = String> {
    let endings = ["DB_PASS=", "db --password "].map(|name| format!("{name}{SECRET} ok"));
    (width - 40..width - 8).flat_map(move |padding| {
        endings
            .clone()
            .map(|ending| format!(": {}; {ending}", "a".repeat(padding)))
    })
}

#[test]
fn a_secret_is_masked_wherever_the_shell_breaks_it() {
    for (shell, width) in SHELLS.into_iter().flat_map(|shell| [(shell, 80), (shell, 100)]) {
        for command in commands(width).chain(commands(2 * width)) {
            let output = echo(shell, width, &command) + "ok\r\n";
            for chunk in [7, usize::MAX] {
                let stored = record(&mut wide_terminal(), &output, chunk);
                assert!(
                    stored == masked(&stored) && stored.ends_with("ok\r\n"),
                    "{shell:?}: {stored:?}"
                );
            }
        }
    }
}

#[test]
fn a_typed_line_is_restored_from_its_echo() {
    for shell in SHELLS {
        for command in commands(80).chain(commands(160)).filter(|command| command.len() > 76) {
            let output = echo(shell, 80, &command);
            let ends = output.match_indices('\n').map(|(at, _)| at + 1);
            let mut lines = Vec::from_iter(ends.map(|end| echoed_line(&output.as_bytes()[..end])));
            // After a full row, only the next output shows that the line has ended.
            if lines.last() == Some(&EchoedLine::Unfinished) {
                lines.push(echoed_line(format!("{output}\n").as_bytes()));
            }
            assert_eq!(
                lines.pop(),
                Some(EchoedLine::Edited(format!("/ # {command}"))),
                "{shell:?}"
            );
            assert!(lines.iter().all(|line| *line == EchoedLine::Unfinished));
        }
    }
}

#[test]
fn a_secret_is_masked_when_it_is_corrected_across_the_break() {
    let start = format!("/ # : {}; DB_PASS=QVXZ", "a".repeat(60));
    let right = "\x1b[C".repeat(79);
    for edit in [
        "\r\r\nY\x08\x1b[J\r\x1b[1A\x1b[79C\x1b[JQ\r\r\nQQ\r\n".to_owned(),
        format!(" \rY\r\x1b[K\x1b[A{right}\x1b[K\r\n\r\x1b[K\x1b[A{right}Q \rQQ\r\n"),
        // A line from the history is printed without a break.
        format!("YY\x08\x1b[K\r\x1b[K\x1b[A{right}\x1b[K\r\n\r\x1b[K\x1b[A{right}Q \rQQ\r\n"),
        "YY\rY \x08\r\x1b[K\x1b[A\x1b[79C\x1b[K\x1b[1B\r\x1b[K\x1b[A\x1b[79CZ \r\x1b[KY\rYQ\x1b[?2004l\r\r\n"
            .to_owned(),
    ] {
        let output = format!("\x1b[?2004h{start}{edit}ok\r\n");
        assert_eq!(record(&mut wide_terminal(), &output, 1), masked(&output));
    }
}

#[test]
fn output_after_a_line_of_80_columns_stays_readable() {
    let line = format!("/ # : {}; DB_PASS=QVXZ", "a".repeat(60));
    for output in [
        format!("{line}\r\nnext\r\n"),
        format!("\x1b[?2004h{line}\x1b[?2004l\r\r\nnext\r\n"),
        format!("{line}\r\r\n\r\nnext\r\n"),
        // A file with CR LF.
        format!("{}\r\r\nnext\r\r\n", line.replace('#', "a")),
        "a # DB_PASS=QVXZQVXZQVXZQVXZ\r\r\nnext\r\r\n".to_owned(),
    ] {
        let mut stream = wide_terminal();
        assert_eq!(record(&mut stream, &output, 1), masked(&output));
        let mut screen = output.replace("\r\r", "\r").into_bytes();
        stream.screen(&Redactor::default(), &mut screen);
        assert!(String::from_utf8_lossy(&screen).contains("next"), "{output:?}");
    }
}

#[test]
fn the_rest_of_a_secret_is_masked_on_later_screens() {
    let redactor = Redactor::default();
    for command in commands(80) {
        let line = format!("/ # {command}");
        let (first, second) = line.split_at(line.len().min(80));
        let rows = format!("{first}\r\n{second}\r\nok\r\n");
        let output = echo(Shell::BusyBox, 80, &command);

        let mut stream = wide_terminal();
        record(&mut stream, &(output.clone() + &"more\r\n".repeat(8000)), 20_000);
        for stream in [stream, wide_terminal()] {
            let mut screen = rows.clone().into_bytes();
            stream.screen(&redactor, &mut screen);
            assert_eq!(String::from_utf8_lossy(&screen), masked(&rows));
        }
        let mut scrollback = rows.clone().into_bytes();
        redactor.mask_lines(&mut scrollback);
        assert_eq!(String::from_utf8_lossy(&scrollback), masked(&rows));

        let mut secrets = WrappedSecrets::default();
        output.bytes().for_each(|byte| secrets.feed(&redactor, &[byte]));
        let pane = format!("\x1b[1H{first}\x1b[2H{second}\x1b[3Hok");
        let mut screen = pane.clone().into_bytes();
        redactor.mask_rows(&mut screen, 160, secrets.parts());
        assert_eq!(String::from_utf8_lossy(&screen), masked(&pane));
    }
}

#[test]
fn a_secret_that_readline_draws_over_its_own_row_is_masked() {
    let command = format!(": {}; DB_PASS={SECRET}", "a".repeat(58));
    let mut stream = wide_terminal();
    record(&mut stream, &echo(Shell::Readline, 80, &command), 1);
    let row = format!("{}{} \r\n", &SECRET[6..], &command[2..76]);
    let mut screen = row.clone().into_bytes();
    stream.screen(&Redactor::default(), &mut screen);
    assert_eq!(String::from_utf8_lossy(&screen), masked(&row));
}
