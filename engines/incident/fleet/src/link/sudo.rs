//! Turns a session's shell into root's. The password is asked for once, and again for each host that refuses it.
//! Passwords are kept in memory.

use std::{
    collections::HashMap,
    pin::pin,
    sync::atomic::{AtomicBool, Ordering},
};

use tokio::{
    io::AsyncWriteExt,
    sync::{Mutex, MutexGuard},
};

use super::{Channel, Host, HostError, Result, SETUP_TIMEOUT};
use crate::{QuestionKind, questions::SUDO_ID};

#[derive(Default)]
enum Password {
    #[default]
    Unknown,
    /// It is tried on one host at a time. A mistyped one on all hosts at once would lock a central account.
    Untested(String),
    Accepted(String),
    Declined,
}

pub(crate) struct Sudo {
    is_on: AtomicBool,
    password: Mutex<Password>,
    /// The password that the user allows on all hosts that refuse the first. Such a host holds the lock until it is done.
    fallback: Mutex<Password>,
    /// The passwords that those hosts have accepted, by their names.
    own: parking_lot::Mutex<HashMap<String, String>>,
}

/// The state of one run of sudo.
#[derive(Default)]
struct Attempt<'a> {
    sent: Vec<String>,
    /// The common password, while this host tests it.
    testing: Option<MutexGuard<'a, Password>>,
    fallback: Option<MutexGuard<'a, Password>>,
}

fn failed(text: &str) -> HostError {
    HostError::Request(format!("sudo failed: {text}"))
}

impl Sudo {
    pub(crate) fn new(is_on: bool) -> Self {
        Self {
            is_on: is_on.into(),
            password: Mutex::default(),
            fallback: Mutex::default(),
            own: parking_lot::Mutex::default(),
        }
    }

    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Lets the password be asked for again if none was given or accepted.
    pub(crate) fn retry(&self) {
        if let Some(mut password) = self
            .password
            .try_lock()
            .ok()
            .filter(|it| matches!(**it, Password::Declined))
        {
            *password = Password::Unknown;
        }
    }

    /// Turns it on or off, and forgets the passwords.
    pub(crate) fn set(&self, is_on: bool) {
        self.is_on.store(is_on, Ordering::Relaxed);
        self.own.lock().clear();
        for mut password in [&self.password, &self.fallback].into_iter().flat_map(Mutex::try_lock) {
            *password = Password::Unknown;
        }
    }
}

impl Host {
    async fn ask_password(&self, id: Option<u64>, text: String) -> Option<String> {
        let answer = self
            .shared
            .questions
            .ask(id, &self.target.name, text, QuestionKind::Secret);
        answer.await.map(|text| text.replace('\n', ""))
    }

    /// Returns the answer to sudo's next prompt.
    async fn next_password<'a>(&'a self, attempt: &mut Attempt<'a>) -> Result<String> {
        let (sudo, is_refused) = (&self.shared.sudo, !attempt.sent.is_empty());
        if !self.shared.settings.is_interactive {
            return Err(failed("it needs a password, and there is no terminal"));
        }
        let own = sudo.own.lock().get(&self.target.name).cloned();
        let mut password = match (attempt.testing.take(), own) {
            (Some(password), _) => password,
            _ if is_refused => return self.next_own_password(attempt).await,
            (None, Some(own)) => return Ok(own),
            (None, None) => sudo.password.lock().await,
        };
        if is_refused || matches!(*password, Password::Unknown) {
            let again = if is_refused { "The password was refused. " } else { "" };
            let text = format!("{again}Password for sudo, which is sent to every host that asks for one:");
            *password = Password::Unknown;
            *password = self
                .ask_password(Some(SUDO_ID), text)
                .await
                .map_or(Password::Declined, Password::Untested);
        }
        let text = match &*password {
            Password::Untested(text) | Password::Accepted(text) => text.clone(),
            _ => return Err(failed("no password was given or accepted")),
        };
        attempt.testing = Some(password).filter(|password| matches!(**password, Password::Untested(_)));
        Ok(text)
    }

    /// Returns the next password for a host that has refused the common one.
    async fn next_own_password<'a>(&'a self, attempt: &mut Attempt<'a>) -> Result<String> {
        if attempt.fallback.is_none() {
            attempt.fallback = Some(self.shared.sudo.fallback.lock().await);
        }
        // Another session on this host may have asked meanwhile.
        let mut known = Vec::from_iter(self.shared.sudo.own.lock().get(&self.target.name).cloned());
        if let Some(Password::Accepted(text)) = attempt.fallback.as_deref() {
            known.push(text.clone());
        }
        if let Some(password) = known.into_iter().find(|password| !attempt.sent.contains(password)) {
            return Ok(password);
        }
        let text = "The password was refused. Password for sudo on this host only (Enter skips it):";
        let answer = self.ask_password(None, text.to_owned()).await;
        answer
            .filter(|password| !password.is_empty())
            .ok_or_else(|| failed("the password of the other hosts is refused here"))
    }

    /// Stores a password that this host has accepted. If a second host has it too, the first host may have been the
    /// exception, so the user is offered once to stop typing it.
    async fn store_own_password(&self, password: String, fallback: &mut Password) {
        let (own, name) = (&self.shared.sudo.own, &self.target.name);
        own.lock().insert(name.clone(), password.clone());
        let count = own.lock().values().filter(|other| **other == password).count();
        if count > 1 && matches!(fallback, Password::Unknown) {
            let text = "Two hosts have this password. Send it to every host that refuses the first one?";
            let answer = self
                .shared
                .questions
                .ask(None, name, text.to_owned(), QuestionKind::Confirm);
            *fallback = answer
                .await
                .map_or(Password::Declined, |_| Password::Accepted(password));
        }
    }

    /// Replaces the channel's shell. After a failure, the channel is unusable.
    pub(crate) async fn elevate(&self, channel: &mut Channel) -> Result<()> {
        if let Some(reason) = &self.target.sudo_refusal {
            return Err(HostError::Request(format!("sudo is refused: {reason}")));
        }
        let (marker, mut messages) = (channel.marker.clone(), channel.stderr.clone());
        let prompt = format!("{marker}:password");
        // With `exec`, no shell is left that could read the password as a command.
        let script = format!("exec sudo -S -p '{prompt}\n' sh -c 'echo; echo {marker}; exec sh'\n");
        channel.send(script.as_bytes()).await?;
        let (mut stdin, mut attempt) = (channel.stdin.take(), Attempt::default());
        let result = {
            let mut started = pin!(channel.skip_to_marker());
            loop {
                let answered = attempt.sent.len();
                let is_asked = |all: &super::channel::Messages| {
                    String::from_utf8_lossy(&all.bytes).matches(&prompt).count() > answered
                };
                tokio::select! {
                    result = &mut started => break result,
                    () = tokio::time::sleep(SETUP_TIMEOUT) => return Err(HostError::Timeout("sudo", SETUP_TIMEOUT)),
                    true = async { messages.wait_for(is_asked).await.is_ok() } => {}
                }
                let password = self.next_password(&mut attempt).await?;
                let line = format!("{password}\n");
                attempt.sent.push(password);
                if let Some(stdin) = &mut stdin {
                    let _reported_by_the_read =
                        tokio::time::timeout(SETUP_TIMEOUT, stdin.write_all(line.as_bytes())).await;
                }
            }
        };
        channel.stdin = stdin;
        let message = channel.last_message();
        if let Some(password) = attempt.testing.as_deref_mut() {
            // Only this failure says nothing against the password. Others may be in any language.
            let is_not_allowed = message
                .as_ref()
                .is_some_and(|text| text.contains("sudoers") || text.contains("not allowed"));
            *password = match std::mem::take(password) {
                Password::Untested(text) if result.is_ok() => Password::Accepted(text),
                other if is_not_allowed => other,
                _ => Password::Declined,
            };
        }
        if let (Ok(()), Some(fallback), Some(password)) = (&result, &mut attempt.fallback, attempt.sent.pop()) {
            self.store_own_password(password, fallback).await;
        }
        result.map_err(|error| match error {
            HostError::Request(_) => failed(&message.unwrap_or_else(|| "it exited".to_owned())),
            other => other,
        })
    }
}
