//! A service's tab: the map, and the panes that follow its selection.

use std::{
    io::{BufRead, BufReader},
    process::{Child, Command, Stdio},
};

use crate::harness::{House, installed};

/// Listens, and keeps a connection to a ledger that it starts. That exits when its input closes.
const TILL: &str = r#"
import socket, subprocess, sys
listener = socket.create_server(("127.0.0.1", 0))
ledger = subprocess.Popen([sys.executable, "ledger.py"], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                          stderr=open("ledger.log", "w"))
connection = socket.create_connection(("127.0.0.1", int(ledger.stdout.readline())))
print(flush=True)
sys.stdin.readline()
"#;

const LEDGER: &str = r#"
import socket, sys
listener = socket.create_server(("127.0.0.1", 0))
print(listener.getsockname()[1], flush=True)
connection = listener.accept()
sys.stdin.readline()
"#;

struct Till(Child);

impl Till {
    fn start(house: &House) -> Self {
        house.file("ledger.py", LEDGER);
        house.file("till.py", TILL);
        // `QD_HOST_SCOPE` selects the descendants of a process, so the shell must stay.
        let mut command = Command::new("sh");
        command
            .args(["-c", "python3 till.py 2>till.log; exit"])
            .current_dir(house.path());
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut output = BufReader::new(child.stdout.take().unwrap());
        output.read_line(&mut String::new()).unwrap();
        Self(child)
    }
}

impl Drop for Till {
    fn drop(&mut self) {
        // This closes its input first.
        let _ = self.0.wait();
    }
}

#[test]
fn panes_follow_the_selection_and_a_dead_service_stays_on_the_map() {
    if !installed("python3") {
        return;
    }
    let house = House::new().idle_machine();
    let till = Till::start(&house);
    let house = house.env("QD_HOST_SCOPE", &till.0.id().to_string());
    let terminal = house.term(&[], 80, 24);
    terminal.wait_prompt();
    terminal.line(&format!("{} map till", crate::harness::qd()));
    // A service gets a box once its requests are measured, which depends on the privileges and the time.
    terminal.wait_text("\u{25b6}");
    terminal.wait_text(" ledger");
    terminal.wait_text("logs \u{25b8} till");

    terminal.send("\x1b[C");
    terminal.wait_text("[ledger]");
    terminal.wait_text("logs \u{25b8} ledger");

    drop(till);
    terminal.wait_text("not running");
    terminal.wait_text("ledger]");
    terminal.send("q");
    terminal.wait_gone("\u{25b8} ledger");
    terminal.wait_gone("map \u{25b8} till");
}
