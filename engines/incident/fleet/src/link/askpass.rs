//! Brings ssh's prompts to the user, one login at a time.
//!
//! ssh runs a link to qd as its `SSH_ASKPASS`. That process passes the prompt to a socket in a private directory, and
//! prints the answer.

use std::{
    collections::HashMap,
    ffi::OsString,
    io::{self, BufRead, Write},
    path::{Path, PathBuf},
    process::{Command, ExitCode},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{UnixListener, UnixStream},
    sync::{MutexGuard, mpsc},
    task::JoinSet,
};

use crate::{QuestionKind, Questions};

/// The name by which qd is ssh's `SSH_ASKPASS`.
pub const ASKPASS_PROGRAM: &str = "qd-askpass";
const SOCKET_VARIABLE: &str = "QD_ASKPASS_SOCKET";
const ATTEMPT_VARIABLE: &str = "QD_ASKPASS_ATTEMPT";
/// The question about a host key may have the key's picture, and a path for each of its other names.
const MAX_PROMPT_CHARS: usize = 8000;
const MAX_PROMPT_LINES: usize = 40;
/// A login that has waited longer for its turn starts again, because sshd ends it after two minutes.
const MAX_WAIT: Duration = Duration::from_secs(45);

/// Passes ssh's prompt to the qd that started it, and prints the answer.
pub fn askpass_main(arguments: &[OsString]) -> ExitCode {
    let ask = || {
        let mut stream = std::os::unix::net::UnixStream::connect(std::env::var_os(SOCKET_VARIABLE)?).ok()?;
        let prompt = format!("{:.MAX_PROMPT_CHARS$}", arguments.first()?.to_string_lossy());
        let [attempt, hint] =
            [ATTEMPT_VARIABLE, "SSH_ASKPASS_PROMPT"].map(|name| std::env::var(name).unwrap_or_default());
        writeln!(stream, "{}", serde_json::json!([attempt, hint, prompt])).ok()?;
        let answer = io::BufReader::new(stream).lines().next()?.ok()?;
        writeln!(io::stdout(), "{answer}").ok()
    };
    ask().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

pub(super) struct Request {
    /// `confirm`, `none` for a notice, or empty.
    hint: String,
    prompt: String,
    stream: UnixStream,
}

type Attempts = Arc<Mutex<HashMap<String, mpsc::Sender<Request>>>>;

pub(crate) struct Askpass {
    directory: tempfile::TempDir,
    attempts: Attempts,
    questions: Questions,
    /// Held by the login that is asking, until it has ended, so that its second factor follows its password.
    turn: tokio::sync::Mutex<()>,
    /// The passphrases of keys, by prompt. They never leave this machine, and are asked for once.
    passphrases: Mutex<HashMap<String, String>>,
    _listener: JoinSet<()>,
}

async fn listen(listener: UnixListener, attempts: Attempts) {
    let deliver = async |mut stream: UnixStream| {
        let mut line = String::new();
        BufReader::new((&mut stream).take(64 << 10))
            .read_line(&mut line)
            .await
            .ok()?;
        let [attempt, hint, prompt] = serde_json::from_str::<[String; 3]>(&line).ok()?;
        attempts
            .lock()
            .get(&attempt)?
            .try_send(Request { hint, prompt, stream })
            .ok()
    };
    loop {
        match listener.accept().await {
            Ok((stream, _)) => _ = tokio::time::timeout(Duration::from_secs(5), deliver(stream)).await,
            // Descriptors may be free again later.
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

impl Askpass {
    pub(crate) fn start(executable: &Path, questions: Questions) -> io::Result<Self> {
        let parent =
            qd_ssh::socket_dir().ok_or_else(|| io::Error::other("no private directory for sockets is writable"))?;
        let directory = tempfile::Builder::new().prefix("ask").tempdir_in(parent)?;
        std::os::unix::fs::symlink(executable, directory.path().join(ASKPASS_PROGRAM))?;
        let (attempts, mut listener) = (Attempts::default(), JoinSet::new());
        listener.spawn(listen(
            UnixListener::bind(directory.path().join("s"))?,
            Arc::clone(&attempts),
        ));
        Ok(Self {
            directory,
            attempts,
            questions,
            turn: tokio::sync::Mutex::default(),
            passphrases: Mutex::default(),
            _listener: listener,
        })
    }

    pub(super) fn program(&self) -> PathBuf {
        self.directory.path().join(ASKPASS_PROGRAM)
    }

    /// Directs the prompts of one ssh to the result.
    pub(super) fn attempt<'a>(&'a self, ssh: &mut Command, host: &'a str, marks_server_prompts: bool) -> Attempt<'a> {
        let (id, (sender, requests)) = (rand::random::<u64>().to_string(), mpsc::channel(4));
        ssh.env(SOCKET_VARIABLE, self.directory.path().join("s"))
            .env(ATTEMPT_VARIABLE, &id);
        self.attempts.lock().insert(id.clone(), sender);
        Attempt {
            askpass: self,
            id,
            host,
            requests,
            turn: None,
            marks_server_prompts,
            tried: Vec::new(),
        }
    }
}

/// What a login does after a prompt.
pub(super) enum Outcome {
    Continue,
    /// ssh must be ended. It would otherwise send an empty password, which counts against the account.
    Declined,
    Stale,
}

/// The prompts of one login.
pub(super) struct Attempt<'a> {
    askpass: &'a Askpass,
    id: String,
    host: &'a str,
    requests: mpsc::Receiver<Request>,
    turn: Option<MutexGuard<'a, ()>>,
    marks_server_prompts: bool,
    /// The prompts for passphrases that have been answered. One that comes again was answered wrongly.
    tried: Vec<String>,
}

impl Attempt<'_> {
    pub(super) async fn next(&mut self) -> Option<Request> {
        self.requests.recv().await
    }

    pub(super) async fn respond(&mut self, mut request: Request) -> Outcome {
        let mut closed = [0];
        let answer = tokio::select! {
            answer = self.answer(&request.hint, &request.prompt) => answer,
            // ssh ends a notice's process when the key has been touched.
            _ = request.stream.read(&mut closed) => return Outcome::Continue,
        };
        match answer {
            Ok(text) => {
                _ = request
                    .stream
                    .write_all(format!("{}\n", text.replace('\n', "")).as_bytes())
                    .await
            }
            Err(outcome) => return outcome,
        }
        Outcome::Continue
    }

    async fn answer(&mut self, hint: &str, prompt: &str) -> Result<String, Outcome> {
        let askpass = self.askpass;
        let lines = prompt
            .lines()
            .filter(|line| !line.trim().is_empty())
            .take(MAX_PROMPT_LINES);
        let text = Vec::from_iter(lines.map(|line| qd_os::text::escape_line(line.trim()))).join("\n");
        let kind = match hint {
            "none" => QuestionKind::Notice,
            "confirm" => QuestionKind::Confirm,
            _ if prompt.contains("(yes/no") || prompt.starts_with("Please type 'yes'") => QuestionKind::Text,
            _ => QuestionKind::Secret,
        };
        let is_passphrase = self.marks_server_prompts && prompt.starts_with("Enter passphrase for key '");
        let is_first = is_passphrase && !self.tried.iter().any(|tried| tried == prompt);
        self.tried.extend(is_first.then(|| prompt.to_owned()));
        let known = || askpass.passphrases.lock().get(prompt).cloned().filter(|_| is_first);
        if self.turn.is_none() && kind != QuestionKind::Notice {
            let (started, turn) = (Instant::now(), askpass.turn.lock().await);
            if let Some(passphrase) = known() {
                return Ok(passphrase);
            } else if started.elapsed() > MAX_WAIT {
                return Err(Outcome::Stale);
            }
            self.turn = Some(turn);
        }
        let answer = match known() {
            Some(passphrase) => passphrase,
            None => askpass
                .questions
                .ask(None, self.host, text, kind)
                .await
                .ok_or(Outcome::Declined)?,
        };
        if is_passphrase {
            askpass.passphrases.lock().insert(prompt.to_owned(), answer.clone());
        }
        Ok(if kind == QuestionKind::Confirm {
            "yes".to_owned()
        } else {
            answer
        })
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.askpass.attempts.lock().remove(&self.id);
    }
}
