//! The questions that wait for the user. Answers pass through here and are not stored.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use tokio::sync::{oneshot, watch};

/// The questions that concern all hosts keep their ID when another host takes over asking.
pub(crate) const INSTALL_ID: u64 = 0;
pub(crate) const SUDO_ID: u64 = 1;
static NEXT_ID: AtomicU64 = AtomicU64::new(2);

/// How a question is answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuestionKind {
    /// With text that must not be shown.
    Secret,
    /// With text, such as the `yes` for a host key.
    Text,
    /// With any text for yes, and none for no.
    Confirm,
    /// Not at all. It is shown while a hardware key waits for a touch.
    Notice,
}

/// A question of ssh, sudo or qd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Question {
    /// The ID for [`Questions::answer`].
    pub id: u64,
    /// The host that asks.
    pub host: String,
    /// One or more lines without control characters.
    pub text: String,
    /// How it is answered.
    pub kind: QuestionKind,
}

type Queue = Vec<(Question, Option<oneshot::Sender<String>>)>;

/// The queue of questions. Clones share it.
#[derive(Clone, Default)]
pub struct Questions(Arc<watch::Sender<Queue>>);

/// Withdraws a question when its asker stops waiting.
struct Guard<'a>(&'a Questions, u64);

impl Drop for Guard<'_> {
    fn drop(&mut self) {
        self.0
            .0
            .send_modify(|queue| queue.retain(|(question, _)| question.id != self.1));
    }
}

impl Questions {
    /// Waits for the answer, which is `None` if the user declined.
    pub(crate) async fn ask(&self, id: Option<u64>, host: &str, text: String, kind: QuestionKind) -> Option<String> {
        let id = id.unwrap_or_else(|| NEXT_ID.fetch_add(1, Ordering::Relaxed));
        let ((sender, answer), host) = (oneshot::channel(), host.to_owned());
        let _guard = Guard(self, id);
        self.0
            .send_modify(|queue| queue.push((Question { id, host, text, kind }, Some(sender))));
        answer.await.ok()
    }

    /// Returns the open questions, oldest first.
    pub fn pending(&self) -> Vec<Question> {
        let queue = self.0.borrow();
        let open = queue.iter().filter(|(_, sender)| sender.is_some());
        open.map(|(question, _)| question.clone()).collect()
    }

    /// Answers a question, or declines it with `None`. Returns false if it is no longer open.
    pub fn answer(&self, id: u64, text: Option<String>) -> bool {
        self.0.send_if_modified(|queue| {
            let entry = queue.iter_mut().find(|(question, _)| question.id == id);
            let sender = entry.and_then(|(_, sender)| sender.take());
            sender.map(|sender| text.map(|text| sender.send(text))).is_some()
        })
    }

    /// Waits until the open questions differ from these.
    pub async fn changed(&self, known: &[Question]) {
        let mut changes = self.0.subscribe();
        while self.pending() == known && changes.changed().await.is_ok() {}
    }
}
