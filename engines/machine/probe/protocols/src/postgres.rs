//! PostgreSQL's frontend/backend protocol, version 3.
//!
//! An operation is a login, a simple query, or the extended-query messages up to an Execute.

use std::{
    collections::VecDeque,
    hash::{DefaultHasher, Hasher},
    mem,
};

use qd_inspect::sql::{self, Dialect};

use crate::{
    Operation, Outcome, Protocol, UndecodedReason,
    detect::{Opening, TurnPrefix},
    framing::{BodySize, Framer, Input, MAX_STATEMENT_BYTES, Message, big_endian},
    pairing::{Interruption, MAX_PENDING, OrderedDecoder, RequestQueue},
    statements::StatementCache,
};

const MAX_MESSAGE_BYTES: u64 = 1 << 30;
/// Enough for two names, a command tag, or the fields of an error up to its code.
const MAX_FIELD_BYTES: usize = 256;
const MAX_STEPS: usize = 6 * MAX_PENDING;
/// A gap this short holds a Describe, Execute and Sync, but cannot also replace a named statement.
const MAX_HARMLESS_GAP: u64 = 32;
const CANCEL_REQUEST: u64 = 80_877_102;
const SSL_REQUEST: u64 = 80_877_103;
const GSS_REQUEST: u64 = 80_877_104;

pub(crate) fn detect(prefix: &TurnPrefix<'_>) -> Option<Opening> {
    let (tag, body) = match prefix.bytes {
        [
            0,
            0,
            _,
            _,
            0,
            3,
            0,
            0..=2,
            b'a'..=b'z' | b'A'..=b'Z' | b'_',
            b'a'..=b'z',
            b'a'..=b'z',
            ..,
        ]
        | [0, 0, 0, _, 4, 0xd2, 0x16, 0x2e..=0x30, ..] => return Some(Opening::Login),
        [b'd', 0, 0, 0, 38, b'r', ..] => return Some(Opening::Replication),
        [tag, 0, _, _, _, body @ ..] => (*tag, body),
        _ => return None,
    };
    let length = (big_endian(&prefix.bytes[1..5]) as usize).checked_sub(4)?;
    let mut fields = &body[..length.min(body.len())];
    let mut has_name = || take_string(&mut fields).is_some_and(|name| name.iter().all(u8::is_ascii_graphic));
    let is_request = match tag {
        b'Q' | b'P' | b'B' | b'D' | b'E' | b'C' if prefix.expected == Protocol::Postgres => true,
        b'Q' => sql::is_statement(body),
        b'P' => has_name() && sql::is_statement(fields),
        b'B' => has_name() && has_name() && matches!(body.get(length..), Some([b'D' | b'E', 0, 0, 0, ..])),
        _ => false,
    };
    is_request.then_some(Opening::Request)
}

fn take_string<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (string, rest) = bytes.split_at(bytes.iter().position(|byte| *byte == 0)?);
    *bytes = &rest[1..];
    Some(string)
}

fn name_id(name: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(name);
    hasher.finish()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Phase {
    Startup,
    /// The client has requested encryption, and the response is one byte.
    Negotiation,
    #[default]
    Messages,
}

/// A message of the client that the server acknowledges.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StepKind {
    Login,
    Query,
    Parse(u64),
    Bind,
    Describe,
    Close,
    Execute,
    Sync,
    /// The uncaptured rest of an operation.
    Unseen,
    /// The uncaptured message after an Execute: a Sync, or the start of another operation.
    UnseenNext,
}

#[derive(Debug, Clone, Copy)]
struct Step {
    kind: StepKind,
    has_operation: bool,
    ends_operation: bool,
}

#[derive(Debug, Default)]
pub(crate) struct PostgresDecoder {
    client: Framer,
    server: Framer,
    phase: Phase,
    steps: VecDeque<Step>,
    /// Whether further messages belong to the newest operation.
    is_open: bool,
    /// Whether an error makes the server discard messages up to the next Sync.
    is_skipping: bool,
    /// The number of DataRow messages of the current result.
    rows: u64,
    /// Whether statements were forgotten because of a gap.
    has_gap: bool,
    statements: StatementCache,
    portals: StatementCache,
}

impl PostgresDecoder {
    pub(crate) fn new(opening: Opening) -> Self {
        Self {
            phase: if opening == Opening::Login {
                Phase::Startup
            } else {
                Phase::Messages
            },
            ..Self::default()
        }
    }

    fn startup(&mut self, message: &Message, queue: &mut RequestQueue) -> Result<(), Interruption> {
        let code = big_endian(&message.header[4..8]);
        if code == CANCEL_REQUEST {
            queue.ready.push(Operation {
                shape: Some("(cancel)".to_owned()),
                request_bytes: message.wire_bytes,
                ..Operation::new(Protocol::Postgres, message.start)
            });
            return Ok(());
        }
        if queue.pending.is_empty() {
            self.open(Some("(login)".to_owned()), message, queue)?;
            self.expect(StepKind::Login);
            self.close();
        }
        queue.extend_request(message.wire_bytes);
        self.phase = if matches!(code, SSL_REQUEST | GSS_REQUEST) {
            Phase::Negotiation
        } else {
            Phase::Messages
        };
        Ok(())
    }

    /// Sets the shape of the open operation, and starts one if there is none.
    fn open(&mut self, shape: Option<String>, message: &Message, queue: &mut RequestQueue) -> Result<(), Interruption> {
        if !self.is_open {
            queue.push(Operation::new(Protocol::Postgres, message.start))?;
            self.is_open = true;
        }
        if let Some(operation) = queue.pending.back_mut() {
            let starts_with = |verb: &str| {
                shape
                    .as_ref()
                    .and_then(|shape| shape.get(..verb.len()))
                    .is_some_and(|start| start.eq_ignore_ascii_case(verb))
            };
            operation.waits_by_design = starts_with("LISTEN") || starts_with("BASE_BACKUP");
            let reason = if self.has_gap {
                UndecodedReason::MissingBytes
            } else {
                UndecodedReason::UnknownStatement
            };
            operation.undecoded = shape.is_none().then_some(reason);
            operation.shape = shape;
            operation.shape.iter_mut().for_each(String::shrink_to_fit);
        }
        Ok(())
    }

    fn expect(&mut self, kind: StepKind) {
        self.steps.push_back(Step {
            kind,
            has_operation: self.is_open,
            ends_operation: false,
        });
    }

    /// Ends the open operation with the newest step.
    fn close(&mut self) {
        if let Some(last) = self.steps.back_mut() {
            last.ends_operation |= mem::take(&mut self.is_open);
        }
    }

    fn fold(&mut self, mut body: &[u8]) -> String {
        let text = take_string(&mut body);
        let shape = sql::fold(text.unwrap_or(body), Dialect::Postgres, text.is_none());
        // SQL's PREPARE shares its names with Parse.
        if shape.split("; ").any(|statement| {
            statement
                .get(..9)
                .is_some_and(|start| start.eq_ignore_ascii_case("PREPARE ?"))
        }) {
            self.skip_requests();
        }
        shape
    }

    fn request(&mut self, message: &Message, queue: &mut RequestQueue) -> Result<(), Interruption> {
        if self.steps.len() >= MAX_STEPS {
            return Err(UndecodedReason::LimitExceeded.into());
        }
        let mut body = &message.body[..];
        let mut take_name = || take_string(&mut body).map(name_id).ok_or(UndecodedReason::MissingBytes);
        match message.header[0] {
            tag @ (b'Q' | b'F') => {
                self.close();
                let shape = if tag == b'Q' {
                    self.fold(body)
                } else {
                    "(function call)".to_owned()
                };
                self.open(Some(shape), message, queue)?;
                self.expect(StepKind::Query);
                self.close();
            }
            b'P' => {
                self.close();
                let name = take_name()?;
                let shape = self.fold(body);
                self.open(Some(format!("(prepare) {shape}")), message, queue)?;
                self.statements.set(name, Some(shape));
                self.expect(StepKind::Parse(name));
            }
            b'B' => {
                let (portal, statement) = (take_name()?, take_name()?);
                let mut open_steps = self
                    .steps
                    .iter()
                    .rev()
                    .take_while(|step| step.has_operation && !step.ends_operation);
                if open_steps.any(|step| {
                    step.kind == StepKind::Bind || matches!(step.kind, StepKind::Parse(name) if name != statement)
                }) {
                    self.close();
                }
                let shape = self.statements.get(statement);
                self.open(shape.as_ref().map(|shape| format!("(bind) {shape}")), message, queue)?;
                self.portals.set(portal, shape);
                self.expect(StepKind::Bind);
            }
            b'E' => {
                let shape = self.portals.get(take_name()?);
                self.open(shape, message, queue)?;
                self.expect(StepKind::Execute);
                self.close();
            }
            b'D' => self.expect(StepKind::Describe),
            b'C' => {
                if let [kind, name @ .., 0] = body {
                    let cache = if *kind == b'S' {
                        &mut self.statements
                    } else {
                        &mut self.portals
                    };
                    cache.set(name_id(name), None);
                }
                self.expect(StepKind::Close);
            }
            b'S' => {
                // The implicit commit may still fail, so the operation lasts until ReadyForQuery.
                if let Some(last) = self.steps.back_mut().filter(|last| last.kind == StepKind::Execute) {
                    self.is_open = mem::take(&mut last.ends_operation);
                }
                self.expect(StepKind::Sync);
                self.close();
            }
            b'p' if self.steps.front().is_some_and(|step| step.kind == StepKind::Login) => {
                queue.front()?.waits_by_design = false;
            }
            _ => {}
        }
        queue.extend_request(message.wire_bytes);
        Ok(())
    }

    fn acknowledge(&mut self, message: &Message, queue: &mut RequestQueue) {
        let Some(step) = self.steps.pop_front() else { return };
        // After a Flush, the client waits for the responses without ending the operation.
        if step.ends_operation || (self.steps.is_empty() && mem::take(&mut self.is_open)) {
            queue.complete(message.end);
        }
    }

    fn error(&mut self, message: &Message, queue: &mut RequestQueue) -> Result<(), Interruption> {
        let field = |tag| {
            message
                .body
                .split(|byte| *byte == 0)
                .find_map(|field| field.strip_prefix(&[tag]))
        };
        let code = field(b'C').filter(|code| code.len() == 5 && code.iter().all(u8::is_ascii_alphanumeric));
        let code = code.and_then(|code| str::from_utf8(code).ok()).unwrap_or("error");
        let status = condition_name(code).map_or_else(|| code.to_owned(), |name| format!("{code} {name}"));
        let is_fatal = matches!(field(b'V').or(field(b'S')), Some(b"FATAL" | b"PANIC"));
        let step = self.steps.front().copied();
        if step.is_some_and(|step| step.has_operation) {
            let operation = queue.front()?;
            operation.fail(status);
            operation.rows = None;
            if let ("42601" | "42703" | "error", Some(shape)) = (code, &mut operation.shape) {
                sql::cut_before_values(shape);
            }
        } else if step.is_some() || is_fatal {
            queue.report_unsolicited(Protocol::Postgres, "(session)", &status, message.start);
        } else {
            return Err(Interruption::Mismatch);
        }
        self.rows = 0;
        match step.map(|step| step.kind) {
            Some(StepKind::Login | StepKind::Unseen) => self.acknowledge(message, queue),
            Some(StepKind::Query) | None => {}
            Some(_) => self.is_skipping = true,
        }
        Ok(())
    }

    /// Ends the steps that the server has discarded after an error, and their Sync.
    fn skip_to_sync(&mut self, message: &Message, queue: &mut RequestQueue) -> Result<(), Interruption> {
        loop {
            let step = *self.steps.front().ok_or(Interruption::Mismatch)?;
            if let StepKind::Parse(name) = step.kind {
                self.statements.set(name, None);
            }
            if step.has_operation && queue.front()?.outcome != Outcome::Failed {
                queue.front()?.status = Some("skipped".to_owned());
            }
            self.acknowledge(message, queue);
            if matches!(step.kind, StepKind::Sync | StepKind::Unseen) {
                return Ok(());
            }
        }
    }

    fn response(&mut self, message: &Message, queue: &mut RequestQueue) -> Result<(), Interruption> {
        use StepKind::{Bind, Close, Describe, Execute, Login, Parse, Query, Sync, Unseen, UnseenNext};
        let tag = message.header[0];
        let step = self.steps.front().copied();
        if tag != b'A' && step.is_some_and(|step| step.has_operation) {
            queue.front()?.response_bytes += message.wire_bytes;
        }
        match (tag, step.map(|step| step.kind)) {
            (b'N' | b'S' | b'A', _) => {}
            // Either the commit has failed, or a later statement.
            (b'E', Some(UnseenNext)) => return Err(UndecodedReason::MissingBytes.into()),
            (_, Some(UnseenNext)) => self.acknowledge(message, queue),
            (b'E', _) => self.error(message, queue)?,
            (b'Z', _) if mem::take(&mut self.is_skipping) => self.skip_to_sync(message, queue)?,
            (b'Z', Some(Login | Query | Sync | Unseen))
            | (b'1', Some(Parse(_)))
            | (b'2', Some(Bind))
            | (b'3', Some(Close))
            | (b'T' | b'n', Some(Describe)) => self.acknowledge(message, queue),
            (b'D', Some(Query | Execute | Unseen)) => self.rows += 1,
            (b'C' | b'I' | b's', Some(kind @ (Query | Execute | Unseen))) => {
                let counted = Some(mem::take(&mut self.rows)).filter(|rows| *rows > 0);
                let command = str::from_utf8(&message.body)
                    .ok()
                    .and_then(|tag| tag.strip_suffix('\0'));
                let operation = queue.front()?;
                if let Some(rows) = counted.or_else(|| command?.rsplit(' ').next()?.parse().ok()) {
                    operation.add_rows(rows);
                }
                match kind {
                    Execute => self.acknowledge(message, queue),
                    Unseen => self.steps[0].kind = UnseenNext,
                    _ => {}
                }
            }
            // During COPY FROM the server ignores Sync, and the client sends another after the data.
            (b'G', Some(Execute)) => {
                if self.steps.get(1).is_some_and(|next| next.kind == Sync) {
                    self.steps.remove(1);
                    self.steps[0].ends_operation = true;
                }
            }
            (b'W', Some(Query)) => return Err(Interruption::Stream),
            // psql closes the connection here to prompt for the password, which is no failure.
            (b'R', Some(Login)) => {
                queue.front()?.waits_by_design = matches!(message.body[..], [0, 0, 0, 3 | 5 | 10, ..])
            }
            (b'K' | b'v', Some(Login))
            | (b't', Some(Describe))
            | (b'T' | b'V' | b'G', Some(Query))
            | (b'H' | b'd' | b'c', Some(Query | Execute))
            | (_, Some(Unseen)) => {}
            _ => return Err(Interruption::Mismatch),
        }
        Ok(())
    }

    fn read_requests(&mut self, input: &mut Input<'_>, queue: &mut RequestQueue) -> Result<(), Interruption> {
        while self.phase != Phase::Messages {
            let measure = |header: &[u8]| {
                let length = big_endian(&header[..4]).checked_sub(8)?;
                (length <= 0xffff).then_some(BodySize { length, keep: 0 })
            };
            let Some(message) = self.client.next(input, 8, &measure)? else {
                return Ok(());
            };
            self.startup(&message, queue)?;
        }
        while let Some(message) = self.client.next(input, 5, &measure_request)? {
            self.request(&message, queue).inspect_err(|_| self.skip_requests())?;
        }
        Ok(())
    }
}

fn body_size(header: &[u8], keep: usize) -> Option<BodySize> {
    let length = big_endian(&header[1..5]).checked_sub(4)?;
    (length < MAX_MESSAGE_BYTES).then_some(BodySize { length, keep })
}

fn measure_request(header: &[u8]) -> Option<BodySize> {
    match header[0] {
        b'Q' | b'P' => body_size(header, MAX_STATEMENT_BYTES),
        b'B' | b'E' | b'C' => body_size(header, MAX_FIELD_BYTES),
        b'D' | b'S' | b'H' | b'F' | b'X' | b'd' | b'c' | b'f' | b'p' => body_size(header, 0),
        _ => None,
    }
}

fn measure_response(header: &[u8]) -> Option<BodySize> {
    match header[0] {
        b'D' | b'd' | b'V' => body_size(header, 0),
        // Text that is mistaken for a header has a huge length.
        _ if header[1] != 0 => None,
        b'C' | b'E' => body_size(header, MAX_FIELD_BYTES),
        b'R' => body_size(header, 4),
        tag if b"123AcGHIKnNsStTvWZ".contains(&tag) => body_size(header, 0),
        _ => None,
    }
}

impl OrderedDecoder for PostgresDecoder {
    fn requests(&mut self, input: &mut Input<'_>, queue: &mut RequestQueue) -> Result<(), Interruption> {
        self.read_requests(input, queue).inspect_err(|_| {
            if self.is_open {
                // The Execute is most likely among the missing bytes.
                if let Some(shape) = queue.pending.back_mut().and_then(|operation| operation.shape.as_mut())
                    && let Some(statement) = shape.strip_prefix("(prepare) ").or(shape.strip_prefix("(bind) "))
                {
                    *shape = statement.to_owned();
                }
                self.expect(StepKind::Unseen);
                self.close();
            } else if let Some(last) = self.steps.back_mut().filter(|last| last.kind == StepKind::Execute) {
                last.kind = StepKind::Unseen;
            }
            self.statements.set(name_id(b""), None);
            self.portals = StatementCache::default();
            if input.len() > MAX_HARMLESS_GAP {
                self.has_gap = true;
                self.skip_requests();
            }
        })
    }

    fn responses(&mut self, input: &mut Input<'_>, queue: &mut RequestQueue) -> Result<(), Interruption> {
        if self.phase == Phase::Negotiation {
            match input.data.first() {
                Some(b'S' | b'G') => {
                    queue.pending.clear();
                    return Err(UndecodedReason::Encrypted.into());
                }
                Some(b'N') => {
                    input.take(1);
                    self.phase = Phase::Startup;
                }
                _ => self.phase = Phase::Messages,
            }
        }
        while let Some(message) = self.server.next(input, 5, &measure_response)? {
            self.response(&message, queue)?;
        }
        Ok(())
    }

    fn restart(&mut self) {
        // A Parse without its acknowledgement may have failed.
        for step in &self.steps {
            if let StepKind::Parse(name) = step.kind {
                self.statements.set(name, None);
            }
        }
        *self = Self {
            has_gap: self.has_gap,
            statements: mem::take(&mut self.statements),
            portals: mem::take(&mut self.portals),
            ..Self::default()
        };
    }

    fn skip_requests(&mut self) {
        (self.statements, self.portals) = Default::default();
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.client.memory_bytes()
            + self.server.memory_bytes()
            + self.steps.capacity() * size_of::<Step>()
            + self.statements.memory_bytes()
            + self.portals.memory_bytes()
    }
}

/// Returns the name of a common SQLSTATE.
fn condition_name(code: &str) -> Option<&'static str> {
    Some(match code {
        "08P01" => "protocol_violation",
        "0A000" => "feature_not_supported",
        "22001" => "string_data_right_truncation",
        "22003" => "numeric_value_out_of_range",
        "22012" => "division_by_zero",
        "22P02" => "invalid_text_representation",
        "23502" => "not_null_violation",
        "23503" => "foreign_key_violation",
        "23505" => "unique_violation",
        "23514" => "check_violation",
        "25006" => "read_only_sql_transaction",
        "25P02" => "in_failed_sql_transaction",
        "25P03" => "idle_in_transaction_session_timeout",
        "26000" => "invalid_sql_statement_name",
        "28000" => "invalid_authorization_specification",
        "28P01" => "invalid_password",
        "3D000" => "invalid_catalog_name",
        "40001" => "serialization_failure",
        "40P01" => "deadlock_detected",
        "42501" => "insufficient_privilege",
        "42601" => "syntax_error",
        "42703" => "undefined_column",
        "42883" => "undefined_function",
        "42P01" => "undefined_table",
        "42P05" => "duplicate_prepared_statement",
        "42P07" => "duplicate_table",
        "53100" => "disk_full",
        "53200" => "out_of_memory",
        "53300" => "too_many_connections",
        "55P03" => "lock_not_available",
        "57014" => "query_canceled",
        "57P01" => "admin_shutdown",
        "57P03" => "cannot_connect_now",
        "P0001" => "raise_exception",
        _ => return None,
    })
}
