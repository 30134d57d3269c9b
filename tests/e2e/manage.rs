//! `qd manage` with a server that nothing manages, and that a user's file describes.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use crate::harness::{House, until};

/// Logs two routes ten times a second. `/pay` fails while the configuration has `broken`, which SIGHUP reads again.
const SERVER: &str = r#"
import signal, socket, sys, time
def load(*_):
    global status
    status = 502 if "broken" in open(sys.argv[1]).read() else 200
load()
signal.signal(signal.SIGHUP, load)
listener, log = socket.create_server(("127.0.0.1", 0)), open("app.log", "a", buffering=1)
print(flush=True)
while True:
    now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    log.write(f"{now} INFO GET / 200\n{now} INFO GET /pay {status}\n")
    time.sleep(0.1)
"#;

struct Server {
    child: Child,
    config: PathBuf,
}

impl Server {
    fn start(house: &House) -> Self {
        // Other tests must not take this server for theirs.
        let suffix = house.path().file_name().unwrap().to_string_lossy().replace('.', "");
        let script = format!("till{suffix}.py");
        let config = house.file("till.ini", "mode = broken\n");
        let check = house.script("check-till", &format!("! grep -Hn typo {}", config.display()));
        let description = format!(
            "program \"till{suffix}\" {{\n script \"{script}\"\n test \"{}\"\n apply \"reload\"\n reload-signal \"HUP\"\n}}\n",
            check.display()
        );
        let programs = house.config_file().with_file_name("programs");
        fs::create_dir_all(&programs).unwrap();
        fs::write(programs.join("till.kdl"), description).unwrap();
        let mut command = Command::new("python3");
        command.arg(house.file(&script, SERVER)).arg(&config);
        let mut child = command
            .current_dir(house.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        BufReader::new(child.stdout.take().unwrap())
            .lines()
            .next()
            .unwrap()
            .unwrap();
        Self { child, config }
    }

    fn name(&self) -> String {
        format!("pid:{}", self.child.id())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn nothing_is_changed_without_consent_a_manager_or_a_valid_configuration() {
    let house = House::new();
    let server = Server::start(&house);
    let name = server.name();
    assert!(house.fails(&["manage", "reload", &name], 2).contains("pass --yes"));
    let refusal = house.fails(&["manage", "restart", "--yes", &name], 1);
    assert!(refusal.contains("nothing would start it again"), "{refusal}");
    let refusal = house.fails(&["manage", "reload", "--yes", "--started=1", &name], 1);
    assert!(refusal.contains("another has its pid"), "{refusal}");
    fs::write(&server.config, "typo\n").unwrap();
    let refusal = house.fails(&["manage", "reload", "--yes", &name], 1);
    assert!(refusal.contains("the test failed"), "{refusal}");
}

#[test]
fn an_edit_is_tested_and_applied_and_its_effect_outlives_the_command() {
    let house = House::new();
    let server = Server::start(&house);
    let editor = house.script("editor", "echo 'mode = fine' > \"$2\"");
    let house = house.env("VISUAL", editor.to_str().unwrap());
    let term = house.term(&["--layout", "single"], 120, 30);
    term.wait_prompt();
    let file = server.config.display();
    term.line(&format!(
        "{} manage edit --file {file} {}",
        crate::harness::qd(),
        server.name()
    ));
    term.wait_text("the configuration is valid");
    term.wait_text(&format!("kill -s HUP {}", server.child.id()));
    term.wait_text("Esc cancel");
    term.send("y");
    term.wait_text("qd keeps watching");
    term.send("q");
    let records = until("the result", || {
        let output = house.run(&["records", "event:change OR event:recovery"]);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        text.contains("event=recovery").then_some(text)
    });
    for expected in ["verb=edit", "verb=reload", "recovered: 0 of "] {
        assert!(records.contains(expected), "{records}");
    }
}
