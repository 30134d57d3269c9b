//! Redis commands and their replies.

use std::{collections::VecDeque, mem};

use qd_core::Timestamp;

use crate::{
    Operation, Outcome, Protocol, UndecodedReason,
    detect::{Opening, TurnPrefix},
    framing::{Input, find_word},
    pairing::{Interruption, OrderedDecoder, RequestQueue},
    redis_commands::{command_name, error_code, is_blocking, is_possible_reply, is_routine_error, shape},
    resp::{RespParser, Value},
};

const SUBSCRIPTIONS: &str = "SUBSCRIBE PSUBSCRIBE SSUBSCRIBE UNSUBSCRIBE PUNSUBSCRIBE SUNSUBSCRIBE";

pub(crate) fn detect(prefix: &TurnPrefix<'_>) -> Option<Opening> {
    let bytes = prefix.bytes;
    let is_expected = prefix.expected == Protocol::Redis;
    if prefix.is_first && (bytes.starts_with(b"-ERR max number of clients") || bytes.starts_with(b"-DENIED ")) {
        return Some(Opening::Greeting);
    }
    let is_array = bytes.starts_with(b"*");
    // Inline commands resemble those of memcached and other text protocols.
    if !(is_array || is_expected || (prefix.is_first && bytes.starts_with(b"PING\r\n"))) {
        return None;
    }
    let mut parser = RespParser::default();
    let whole = parser
        .next(
            &mut Input {
                data: bytes,
                gap: 0,
                time: Timestamp::default(),
            },
            true,
        )
        .ok()?;
    let request = whole.unwrap_or(parser.value);
    match command_name(request.words.first()?) {
        Some("REPLCONF") if request.words.get(1)?.eq_ignore_ascii_case(b"ACK") => Some(Opening::Replication),
        Some(_) => Some(Opening::Request),
        None => (is_array && prefix.is_from_client == Some(true)).then_some(Opening::Request),
    }
}

#[derive(Debug, Clone, Copy)]
struct Command {
    /// The upper-case name, which is empty if it is unknown.
    name: &'static str,
    /// The number of arguments. A subscription is confirmed once for each.
    arguments: u64,
}

/// The setting of CLIENT REPLY.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum ReplyMode {
    #[default]
    On,
    Off,
    Skip,
}

#[derive(Debug, Default)]
pub(crate) struct RedisDecoder {
    client: RespParser,
    server: RespParser,
    /// The command of each pending operation.
    commands: VecDeque<Command>,
    reply_mode: ReplyMode,
    /// Whether RESP2 messages may arrive, which look like replies.
    is_subscribed: bool,
}

impl RedisDecoder {
    fn request(&mut self, request: &Value, queue: &mut RequestQueue) -> Result<(), Interruption> {
        if request.words.is_empty() {
            return Ok(());
        }
        if request.word(0).is_empty() {
            return Err(UndecodedReason::MissingBytes.into());
        }
        let name = command_name(request.word(0)).unwrap_or_default();
        let shape = shape(name, request);
        let has_reply = self.update_reply_mode(&shape, request);
        let operation = Operation {
            shape: Some(shape),
            request_bytes: request.wire_bytes,
            waits_by_design: is_blocking(name, request),
            ..Operation::new(Protocol::Redis, request.start)
        };
        if has_reply {
            queue.push(operation)?;
            self.commands.push_back(Command {
                name,
                arguments: request.count.unwrap_or(0).saturating_sub(1),
            });
        } else {
            queue.ready.push(operation);
        }
        Ok(())
    }

    /// Returns whether the server replies to this command.
    fn update_reply_mode(&mut self, shape: &str, request: &Value) -> bool {
        let setting = match shape {
            "CLIENT REPLY" => find_word("ON OFF SKIP", request.word(2)),
            "RESET" => Some("ON"),
            _ => None,
        };
        let previous = self.reply_mode;
        self.reply_mode = match (setting, previous) {
            (Some("ON"), _) | (None, ReplyMode::On | ReplyMode::Skip) => ReplyMode::On,
            (Some("OFF"), _) | (_, ReplyMode::Off) => ReplyMode::Off,
            _ => ReplyMode::Skip,
        };
        setting.map_or(previous == ReplyMode::On, |setting| setting == "ON")
    }

    /// Returns whether a value is pub/sub traffic or another push, rather than an ordinary reply.
    fn is_push(&self, reply: &Value) -> bool {
        if reply.kind != b'*' || !matches!(reply.count, Some(3 | 4)) {
            return reply.kind == b'>';
        }
        let has_no_array_reply = |command: &Command| command.name == "PING" || command.name.ends_with("SUBSCRIBE");
        (self.is_subscribed || self.commands.front().is_none_or(has_no_array_reply))
            && (matches!(reply.word(0), b"message" | b"pmessage" | b"smessage")
                || find_word(SUBSCRIPTIONS, reply.word(0)).is_some())
    }

    fn push(&mut self, push: &Value, time: Timestamp, queue: &mut RequestQueue) -> Result<(), Interruption> {
        let Some(name) = find_word(SUBSCRIPTIONS, push.word(0)) else {
            return Ok(());
        };
        self.is_subscribed = push.kind == b'*' && push.word(2) != b"0";
        if let Some(command) = self.commands.front_mut().filter(|command| command.name == name) {
            queue.front()?.response_bytes += push.wire_bytes;
            command.arguments = command.arguments.saturating_sub(1);
            if command.arguments == 0 {
                self.commands.pop_front();
                queue.complete(time);
            }
        }
        Ok(())
    }

    fn reply(&mut self, reply: &Value, time: Timestamp, queue: &mut RequestQueue) -> Result<(), Interruption> {
        if self.commands.is_empty() && reply.kind == b'-' && !queue.has_paired && queue.doubt.is_none() {
            queue.report_unsolicited(Protocol::Redis, "(login)", error_code(reply.word(0)), time);
            return Ok(());
        }
        let name = self.commands.pop_front().ok_or(Interruption::Mismatch)?.name;
        let operation = queue.front()?;
        match (name, reply.kind) {
            (_, b'-' | b'!') => match error_code(reply.word(0)) {
                code if is_routine_error(operation.shape.as_deref().unwrap_or_default(), code) => {
                    (operation.outcome, operation.status) = (Outcome::Succeeded, Some(code.to_owned()));
                }
                code => operation.fail(code),
            },
            (_, b'+') if reply.word(0) == b"QUEUED" => {
                (operation.outcome, operation.status) = (Outcome::Succeeded, Some("QUEUED".to_owned()));
            }
            ("MONITOR" | "PSYNC" | "SYNC", _) => return Err(Interruption::Stream),
            _ if !is_possible_reply(name, reply.kind) => return Err(Interruption::Mismatch),
            ("EXEC", b'_') => operation.fail("aborted by WATCH"),
            (_, b'_') => operation.rows = Some(0),
            ("GET" | "HGET" | "GETEX" | "GETDEL", _) => operation.rows = Some(1),
            ("RESET", _) => self.is_subscribed = false,
            _ => operation.rows = reply.count,
        }
        if let ("EXEC", Some(error)) = (name, &reply.element_error) {
            operation.fail(error_code(error));
        }
        operation.response_bytes += reply.wire_bytes;
        queue.complete(time);
        Ok(())
    }
}

impl OrderedDecoder for RedisDecoder {
    fn requests(&mut self, input: &mut Input<'_>, queue: &mut RequestQueue) -> Result<(), Interruption> {
        loop {
            match self.client.next(input, true) {
                Ok(Some(request)) => self.request(&request, queue)?,
                Ok(None) => return Ok(()),
                Err(reason) => {
                    let partial = mem::take(&mut self.client.value);
                    if !partial.word(0).is_empty() {
                        self.request(&partial, queue)?;
                    }
                    return Err(reason.into());
                }
            }
        }
    }

    fn responses(&mut self, input: &mut Input<'_>, queue: &mut RequestQueue) -> Result<(), Interruption> {
        loop {
            match self.server.next(input, false) {
                Ok(Some(push)) if self.is_push(&push) => self.push(&push, input.time, queue)?,
                Ok(Some(reply)) => self.reply(&reply, input.time, queue)?,
                Ok(None) => return Ok(()),
                // A snapshot is not framed as a value.
                Err(_) if self.commands.front().is_some_and(|command| command.name == "SYNC") => {
                    return Err(Interruption::Stream);
                }
                Err(reason) => {
                    let partial = &self.server.value;
                    if let Some(operation) = queue.pending.front_mut().filter(|_| !self.is_push(partial)) {
                        operation.response_bytes += partial.wire_bytes;
                        // The start of an aggregate already rules out an error.
                        if partial.count.is_some()
                            && self.commands.front().is_some_and(|command| command.name != "EXEC")
                        {
                            operation.outcome = Outcome::Succeeded;
                        }
                    }
                    return Err(reason.into());
                }
            }
        }
    }

    fn restart(&mut self) {
        *self = Self {
            reply_mode: self.reply_mode,
            ..Self::default()
        };
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.client.memory_bytes()
            + self.server.memory_bytes()
            + self.commands.capacity() * size_of::<Command>()
    }
}
