//! Turns a session's shell into root's. The password is asked for once, and kept in memory.

use std::{
    pin::pin,
    sync::atomic::{AtomicBool, Ordering},
};

use tokio::{io::AsyncWriteExt, sync::Mutex};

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
}

impl Sudo {
    pub(crate) fn new(is_on: bool) -> Self {
        Self {
            is_on: is_on.into(),
            password: Mutex::default(),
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

    /// Turns it on or off, and forgets the password.
    pub(crate) fn set(&self, is_on: bool) {
        self.is_on.store(is_on, Ordering::Relaxed);
        if let Ok(mut password) = self.password.try_lock() {
            *password = Password::Unknown;
        }
    }
}

impl Host {
    /// Replaces the channel's shell. After a failure, the channel is unusable.
    pub(crate) async fn elevate(&self, channel: &mut Channel) -> Result<()> {
        let failed = |text: &str| HostError::Request(format!("sudo failed: {text}"));
        let (marker, mut messages) = (channel.marker.clone(), channel.stderr.clone());
        let prompt = format!("{marker}:password");
        // With `exec`, no shell is left that could read the password as a command.
        let script = format!("exec sudo -S -p '{prompt}\n' sh -c 'echo; echo {marker}; exec sh'\n");
        channel.send(script.as_bytes()).await?;
        let (mut stdin, mut testing) = (channel.stdin.take(), None);
        let result = {
            let (mut started, mut answered) = (pin!(channel.skip_to_marker()), 0);
            loop {
                let is_asked = |all: &super::channel::Messages| {
                    String::from_utf8_lossy(&all.bytes).matches(&prompt).count() > answered
                };
                tokio::select! {
                    result = &mut started => break result,
                    () = tokio::time::sleep(SETUP_TIMEOUT) => return Err(HostError::Timeout("sudo", SETUP_TIMEOUT)),
                    true = async { messages.wait_for(is_asked).await.is_ok() } => {}
                }
                let mut password = match testing.take() {
                    Some(password) => password,
                    None if answered > 0 => return Err(failed("the password of the other hosts is refused here")),
                    None => self.shared.sudo.password.lock().await,
                };
                if answered > 0 || matches!(*password, Password::Unknown) {
                    if !self.shared.settings.is_interactive {
                        return Err(failed("it needs a password, and there is no terminal"));
                    }
                    let again = if answered > 0 { "The password was refused. " } else { "" };
                    let text = format!("{again}Password for sudo, which is sent to every host that asks for one:");
                    *password = Password::Unknown;
                    let answer =
                        self.shared
                            .questions
                            .ask(Some(SUDO_ID), &self.target.name, text, QuestionKind::Secret);
                    *password = answer
                        .await
                        .map_or(Password::Declined, |text| Password::Untested(text.replace('\n', "")));
                }
                let line = match &*password {
                    Password::Untested(text) | Password::Accepted(text) => format!("{text}\n"),
                    _ => return Err(failed("no password was given or accepted")),
                };
                testing = Some(password).filter(|password| matches!(**password, Password::Untested(_)));
                if let Some(stdin) = &mut stdin {
                    let _reported_by_the_read =
                        tokio::time::timeout(SETUP_TIMEOUT, stdin.write_all(line.as_bytes())).await;
                }
                answered += 1;
            }
        };
        channel.stdin = stdin;
        let message = channel.last_message();
        if let Some(password) = testing.as_deref_mut() {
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
        result.map_err(|error| match error {
            HostError::Request(_) => failed(&message.unwrap_or_else(|| "it exited".to_owned())),
            other => other,
        })
    }
}
