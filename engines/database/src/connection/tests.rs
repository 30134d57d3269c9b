//! Runs the client against scripted servers on unix sockets.

use std::{
    io::{Read, Write},
    os::unix::net::{UnixListener, UnixStream},
    thread::JoinHandle,
    time::Duration,
};

use mysql_common::{
    auth::plugins::mysql_native_password::scramble_native,
    constants::{CapabilityFlags, StatusFlags},
    packets::HandshakePacket,
    proto::MySerialize,
};
use parking_lot::Mutex;
use tempfile::TempDir;

use super::{login::Recorded, *};
use crate::row::Row;

const NONCE: &[u8; 20] = b"0123456789abcdefghij";
const MYSQL_OK: &[u8] = b"\0\0\0\x02\0\0\0";

/// A server that sends one reply after each message of the client, and then nothing more.
struct Script {
    directory: TempDir,
    product: Product,
    /// Returns all that the client has sent.
    thread: JoinHandle<Vec<u8>>,
}

impl Script {
    fn start(product: Product, replies: Vec<Vec<u8>>) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(directory.path().join(".s.PGSQL.5432")).unwrap();
        let thread = std::thread::spawn(move || serve(listener.accept().unwrap().0, product, &replies));
        Self {
            directory,
            product,
            thread,
        }
    }

    fn local(&self) -> LocalServer {
        LocalServer {
            product: self.product,
            pid: std::process::id(),
            uid: Some(rustix::process::geteuid().as_raw()),
            socket_paths: vec![format!("{}/.s.PGSQL.5432", self.directory.path().display())],
            ..LocalServer::default()
        }
    }

    fn connect(&self) -> Result<Client> {
        Client::connect(&Target::Local(self.local()), &ConnectOptions::default())
    }

    fn connect_by_url(&self, account: &str, parameters: &str) -> Result<Client> {
        let url = if is_mysql(self.product) {
            format!(
                "mysql://{account}@?socket={}&{parameters}",
                self.local().socket_paths[0]
            )
        } else {
            format!(
                "postgres://{account}@/shop?host={}&{parameters}",
                self.directory.path().display()
            )
        };
        let login = Login::parse_in(&url, &Recorded::new("")).unwrap();
        Client::connect(&Target::Named(login), &ConnectOptions::default())
    }

    fn received(self) -> Vec<u8> {
        self.thread.join().unwrap()
    }
}

fn serve(mut socket: UnixStream, product: Product, replies: &[Vec<u8>]) -> Vec<u8> {
    let mut received = Vec::new();
    for (index, reply) in replies.iter().enumerate() {
        // MySQL starts with its greeting. The client sends each message with one call.
        if index > 0 || !is_mysql(product) {
            let mut message = [0; 4096];
            let count = socket.read(&mut message).unwrap_or(0);
            received.extend(&message[..count]);
        }
        let _closed = socket.write_all(reply);
    }
    let _reset = socket.read_to_end(&mut received);
    received
}

fn contains(bytes: &[u8], part: impl AsRef<[u8]>) -> bool {
    bytes.windows(part.as_ref().len()).any(|window| window == part.as_ref())
}

fn message(tag: u8, body: &[u8]) -> Vec<u8> {
    [&[tag][..], &(body.len() as u32 + 4).to_be_bytes(), body].concat()
}

fn ready() -> Vec<u8> {
    message(b'Z', b"I")
}

fn welcome(version: &str) -> Vec<u8> {
    let parameter = format!("server_version\0{version}\0");
    [message(b'R', &[0; 4]), message(b'S', parameter.as_bytes()), ready()].concat()
}

fn postgres_error(severity: &str, code: &str, text: &str) -> Vec<u8> {
    message(b'E', format!("S{severity}\0C{code}\0M{text}\0\0").as_bytes())
}

/// Returns `count` equal rows, whose columns are named `C0`, `C1` and so on.
fn postgres_rows(values: &[&[u8]], count: usize) -> Vec<u8> {
    let mut description = Vec::from((values.len() as u16).to_be_bytes());
    let mut row = description.clone();
    for (index, value) in values.iter().enumerate() {
        description.extend([format!("C{index}\0").as_bytes(), &[0; 18]].concat());
        row.extend([&(value.len() as u32).to_be_bytes()[..], value].concat());
    }
    [message(b'T', &description), message(b'D', &row).repeat(count), ready()].concat()
}

fn packets(payloads: &[&[u8]]) -> Vec<u8> {
    let framed = (payloads.iter()).map(|payload| [&(payload.len() as u32).to_le_bytes()[..], payload].concat());
    Vec::from_iter(framed).concat()
}

/// Returns the greeting of a server that offers everything but TLS.
fn greeting() -> Vec<u8> {
    let packet = HandshakePacket::new(
        10,
        &b"8.4.0"[..],
        1,
        *NONCE.first_chunk().unwrap(),
        Some([&NONCE[8..], b"\0"].concat()),
        CapabilityFlags::all() - CapabilityFlags::CLIENT_SSL,
        45,
        StatusFlags::empty(),
        Some(&b"caching_sha2_password"[..]),
    );
    let mut payload = Vec::new();
    packet.serialize(&mut payload);
    packets(&[&payload])
}

fn auth_switch(plugin: &str) -> Vec<u8> {
    packets(&[&[b"\xfe", plugin.as_bytes(), b"\0", NONCE, b"\0"].concat()])
}

/// Records what it permits, and permits only `allowance` times.
struct CountingGate {
    sent: Mutex<Vec<Sent>>,
    allowance: usize,
    deadline: Mutex<Option<Instant>>,
}

impl CountingGate {
    fn new(allowance: usize) -> Arc<Self> {
        Arc::new(Self {
            sent: Mutex::default(),
            allowance,
            deadline: Mutex::default(),
        })
    }

    fn connect(self: &Arc<Self>, script: &Script) -> Result<Client> {
        let options = ConnectOptions {
            database: None,
            gate: Some(self.clone()),
        };
        Client::connect(&Target::Local(script.local()), &options)
    }
}

impl Gate for CountingGate {
    fn permit(&self, sent: Sent) -> Result<()> {
        let mut all = self.sent.lock();
        if all.len() == self.allowance {
            return Err(DatabaseError::NotPermitted);
        }
        all.push(sent);
        Ok(())
    }

    fn deadline(&self) -> Option<Instant> {
        *self.deadline.lock()
    }
}

#[test]
fn socket_of_another_process_is_rejected() {
    let script = Script::start(Product::Postgres, Vec::new());
    let gate = CountingGate::new(9);
    let open = |server: LocalServer| open_local(&server, Identity::Caller, 0, Some(&*gate)).map(drop);
    let of_other_user = LocalServer {
        uid: script.local().uid.map(|uid| uid + 1),
        ..script.local()
    };
    assert_eq!(open(of_other_user), Err(DatabaseError::WrongPeer));
    assert!(gate.sent.lock().is_empty());
    assert_eq!(open(script.local()), Ok(()));

    let other = Script::start(Product::Postgres, Vec::new());
    let of_other_process = LocalServer {
        pid: std::os::unix::process::parent_id(),
        ..other.local()
    };
    assert_eq!(open(of_other_process), Err(DatabaseError::WrongPeer));
    assert_eq!(other.received(), b"");
}

#[test]
fn failed_login_sends_only_the_startup_message() {
    for (reply, expected) in [
        (message(b'R', &[0, 0, 0, 3]), "requires a password"),
        (postgres_error("FATAL", "53300", "too many clients"), "too many clients"),
        (b"D\x7f\0\0\0".to_vec(), "oversized"),
        (b"T\0\0\0\x07\0\x01a".to_vec(), "invalid"),
    ] {
        let script = Script::start(Product::Postgres, vec![reply]);
        let error = script.connect().err().unwrap().to_string();
        assert!(error.contains(expected), "{error}");
        let sent = script.received();
        assert_eq!(u32::from_be_bytes(*sent.first_chunk().unwrap()) as usize, sent.len());
    }
}

#[test]
fn gate_permits_each_connection_and_statement() {
    let script = Script::start(Product::Postgres, vec![welcome("18.1 (Debian)"), ready()]);
    let gate = CountingGate::new(2);
    let mut client = gate.connect(&script).unwrap();
    assert_eq!(client.server().version, "18.1");
    assert_eq!(client.query("first"), Ok(Vec::new()));
    assert_eq!(client.query("second"), Err(DatabaseError::NotPermitted));
    assert_eq!(*gate.sent.lock(), [Sent::Connection, Sent::Statement]);
    drop(client);
    let sent = script.received();
    assert!(contains(&sent, "application_name\0qd\0") && contains(&sent, "-c search_path=pg_catalog,pg_temp"));
    assert!(sent.ends_with(b"SET TRANSACTION READ ONLY; first\0X\0\0\0\x04"));
}

#[test]
fn nothing_is_sent_after_a_reply_that_timed_out() {
    let script = Script::start(Product::Postgres, vec![welcome("18.1")]);
    let gate = CountingGate::new(9);
    let mut client = gate.connect(&script).unwrap();
    *gate.deadline.lock() = Some(Instant::now() + Duration::from_secs(1));
    assert_eq!(client.query("first"), Err(DatabaseError::TimedOut));
    *gate.deadline.lock() = None;
    assert!(client.is_broken() && client.query("second").is_err());
    assert!(script.received().ends_with(b"first\0"));
}

#[test]
fn refused_statement_leaves_the_connection_usable() {
    let refusal = [postgres_error("ERROR", "42501", "permission denied"), ready()].concat();
    let replies = vec![welcome("18.1"), refusal, postgres_rows(&[b"caf\xe9", b"\xc3\xa9"], 1)];
    let script = Script::start(Product::Postgres, replies);
    let mut client = script.connect().unwrap();
    assert_eq!(client.query("first").unwrap_err().code(), "42501");
    assert!(matches!(
        client.execute_unchecked("a; b"),
        Err(DatabaseError::Unsupported(_))
    ));
    assert_eq!(
        client.query_with("$1", &["a'\\"]),
        Ok(vec![Row::parse("c0=caf? c1=é", ' ')])
    );
    drop(client);
    assert!(contains(&script.received(), "ONLY;  E'a''\\\\'\0"));
}

#[test]
fn five_thousand_sessions_fit_but_endless_rows_and_open_transactions_do_not() {
    let mut session = vec![&b"2027-01-10 04:03:04.123456+00"[..]; 15];
    session.push(&[b'x'; 2048]);
    for invalid in [
        postgres_rows(&[&b""[..]; 1000], MAX_CELLS / 1000 + 1),
        postgres_rows(&[&vec![b'x'; 1 << 20]], 33),
        message(b'Z', b"T"),
    ] {
        let replies = vec![welcome("18.1"), postgres_rows(&session, 5000), invalid];
        let script = Script::start(Product::Postgres, replies);
        let mut client = script.connect().unwrap();
        assert_eq!(client.query("sessions").unwrap().len(), 5000);
        assert_eq!(client.query("more").err(), Some(DatabaseError::InvalidReply));
        assert!(client.is_broken());
    }
}

#[test]
fn url_leaves_no_setting_on_a_pooled_connection() {
    let script = Script::start(Product::Postgres, vec![welcome("18.1"), ready()]);
    script.connect_by_url("web", "").unwrap().query("first").unwrap();
    let sent = script.received();
    assert!(!contains(&sent, "options") && contains(&sent, "; SET LOCAL search_path = pg_catalog,pg_temp;"));

    let script = Script::start(Product::Postgres, vec![welcome("1.24.1/bouncer"), ready()]);
    let mut client = script.connect_by_url("web", "").unwrap();
    assert_eq!(client.server().product, Product::PgBouncer);
    client.query("SHOW POOLS").unwrap();
    drop(client);
    assert!(contains(&script.received(), message(b'Q', b"SHOW POOLS\0")));
}

#[test]
fn required_channel_binding_withholds_the_password() {
    let script = Script::start(Product::Postgres, vec![message(b'R', &[0, 0, 0, 3])]);
    let error = script.connect_by_url("web:hunter2", "channel_binding=require").err();
    assert!(error.unwrap().to_string().contains("channel binding"));
    assert!(!contains(&script.received(), "hunter2"));
}

#[test]
fn client_logs_out_when_dropped_inside_a_runtime() {
    let script = Script::start(Product::Postgres, vec![welcome("18.1")]);
    let client = script.connect().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(runtime.spawn(async move { drop(client) })).unwrap();
    assert!(script.received().ends_with(b"X\0\0\0\x04"));
}

#[test]
fn rows_are_read_and_a_request_for_a_local_file_is_not_answered() {
    let replies = vec![
        greeting(),
        packets(&[MYSQL_OK]),
        packets(&[MYSQL_OK]),
        packets(&[b"\x01", b"\x03def\0\0\0\x01A", b"\xfe", b"\x012", b"\xfb", b"\xfe"]),
        packets(&[b"\xfbdata.csv"]),
    ];
    let script = Script::start(Product::MySql, replies);
    let mut client = script.connect().unwrap();
    assert_eq!(client.query("first").unwrap(), [Row::parse("a=2", ' '), Row::default()]);
    assert_eq!(client.query("second"), Err(DatabaseError::InvalidReply));
    let sent = script.received();
    assert!(sent.ends_with(b"second") && contains(&sent, "program_name\x02qd"));
    let offered = CapabilityFlags::from_bits_retain(u32::from_le_bytes(*sent[4..].first_chunk().unwrap()));
    assert!(!offered.intersects(CapabilityFlags::CLIENT_LOCAL_FILES | CapabilityFlags::CLIENT_MULTI_STATEMENTS));
}

#[test]
fn full_mysql_server_gives_its_reason() {
    let script = Script::start(Product::MySql, vec![packets(&[b"\xff\x10\x04Too many connections"])]);
    let error = script.connect().err().unwrap();
    assert_eq!((error.code(), &*error.to_string()), ("1040", "Too many connections"));
    assert_eq!(script.received(), b"");
}

#[test]
fn socket_of_the_x_protocol_is_passed_over() {
    let scripts = [
        Script::start(Product::MySql, vec![b"\x05\0\0\0\x0b\x08\x05\x1a\0".to_vec()]),
        Script::start(
            Product::MySql,
            vec![greeting(), packets(&[MYSQL_OK]), packets(&[MYSQL_OK])],
        ),
    ];
    let directory = tempfile::tempdir().unwrap();
    let mut server = scripts[0].local();
    server.socket_paths.clear();
    for (script, name) in scripts.iter().zip(["a", "b"]) {
        let path = directory.path().join(name);
        std::os::unix::fs::symlink(&script.local().socket_paths[0], &path).unwrap();
        server.socket_paths.push(path.display().to_string());
    }
    let client = Client::connect(&Target::Local(server), &ConnectOptions::default()).unwrap();
    assert_eq!(client.server().version, "8.4.0");
}

#[test]
fn mysql_switches_its_method_and_logs_out() {
    let ok = packets(&[MYSQL_OK]);
    let replies = vec![greeting(), auth_switch("mysql_native_password"), ok.clone(), ok];
    let script = Script::start(Product::MySql, replies);
    script.connect_by_url("web:hunter2", "").unwrap();
    let sent = script.received();
    assert!(contains(&sent, scramble_native(NONCE, b"hunter2").unwrap()));
    assert!(sent.ends_with(b"\x01\0\0\0\x01") && !contains(&sent, "hunter2"));
}

#[test]
fn mysql_password_is_withheld_from_an_unsafe_login() {
    for (replies, parameters, expected) in [
        (vec![greeting()], "ssl-mode=REQUIRED", "does not offer TLS"),
        (
            vec![greeting(), auth_switch("mysql_clear_password")],
            "",
            "enable-cleartext-plugin",
        ),
        (
            vec![greeting(), auth_switch("mysql_old_password")],
            "",
            "unsupported authentication plugin",
        ),
    ] {
        let script = Script::start(Product::MySql, replies);
        let error = script
            .connect_by_url("web:hunter2", parameters)
            .err()
            .unwrap()
            .to_string();
        assert!(error.contains(expected), "{error}");
        assert!(!contains(&script.received(), "hunter2"));
    }
}

#[test]
fn refused_connection_names_the_address() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("socket");
    // A socket that is bound but does not listen refuses connections.
    let socket = rustix::net::socket(rustix::net::AddressFamily::UNIX, rustix::net::SocketType::STREAM, None).unwrap();
    rustix::net::bind(&socket, &rustix::net::SocketAddrUnix::new(&path).unwrap()).unwrap();
    let login = Login::parse_in(&format!("mysql://?socket={}", path.display()), &Recorded::new("")).unwrap();
    let error = Client::connect(&Target::Named(login), &ConnectOptions::default()).err();
    let expected = format!("cannot connect to {}: connection refused", path.display());
    assert_eq!(error.unwrap().to_string(), expected);
}
