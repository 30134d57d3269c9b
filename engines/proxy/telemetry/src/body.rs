//! The state of a flow's bodies beyond their first bytes: the newest messages, and whether the end has arrived.

use std::sync::Arc;

use qd_proxy_content::{Body, Limits, Rules, StreamFraming, StreamLog, View, searched_text, show, show_websocket};

use crate::{Flow, Message, flow::FlowProtocol};

/// Marks a body that has not ended in a HAR comment, from which an import restores that state.
pub(crate) const UNFINISHED: &str = "incomplete";

/// One direction of a flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodySide {
    /// From the client.
    Request,
    /// From the server.
    Response,
}

impl BodySide {
    /// Both, the request first.
    pub const ALL: [Self; 2] = [Self::Request, Self::Response];

    /// Returns `request` or `response`.
    pub fn as_str(self) -> &'static str {
        ["request", "response"][self as usize]
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct BodyState {
    pub(crate) stream: Option<Arc<StreamLog>>,
    is_unfinished: bool,
}

impl Flow {
    /// Returns the request or the response.
    pub fn message(&self, side: BodySide) -> &Message {
        [&self.request, &self.response][side as usize]
    }

    pub(crate) fn message_mut(&mut self, side: BodySide) -> &mut Message {
        match side {
            BodySide::Request => &mut self.request,
            BodySide::Response => &mut self.response,
        }
    }

    /// Returns the newest messages of a stream. [`Message::body`] has its start.
    pub fn stream(&self, side: BodySide) -> Option<&StreamLog> {
        self.texts.bodies[side as usize].stream.as_deref()
    }

    /// Sets the newest messages of a stream.
    pub fn set_stream(&mut self, side: BodySide, log: Arc<StreamLog>) {
        self.texts.bodies[side as usize].stream = Some(log);
    }

    /// Returns whether a body is still open, or was cut off. [`Message::size`] is then only its size so far.
    pub fn is_unfinished(&self, side: BodySide) -> bool {
        self.texts.bodies[side as usize].is_unfinished
    }

    /// Marks a body as [unfinished](Flow::is_unfinished).
    pub fn set_unfinished(&mut self, side: BodySide) {
        self.texts.bodies[side as usize].is_unfinished = true;
    }

    /// Returns the log of a stream that has outgrown [`Message::body`].
    pub(crate) fn overflow(&self, side: BodySide) -> Option<&StreamLog> {
        let message = self.message(side);
        self.stream(side)
            .filter(|log| message.size > message.body.len() as u64 && log.size() > 0)
    }

    /// Returns the log, if it shows the body better than the captured start does.
    pub fn shown_stream(&self, side: BodySide) -> Option<&StreamLog> {
        let is_better = |log: &&StreamLog| {
            let is_unary = log.framing() == StreamFraming::Grpc && log.count() <= 1 && !self.is_unfinished(side);
            log.framing().has_messages() && log.dropped() == 0 && log.error().is_none() && !is_unary
        };
        self.overflow(side).or(self.stream(side).filter(is_better))
    }

    /// Renders a body, or the newest messages of a stream.
    pub fn show_body(&self, side: BodySide, rules: &Rules, limits: Limits) -> View {
        let body = self.message(side).content();
        if let Some(log) = self.shown_stream(side) {
            return log.show(body.grpc_encoding, rules, limits);
        }
        let frames = (self.spoken == FlowProtocol::WebSocket).then(|| show_websocket(body.bytes, rules, limits));
        frames.flatten().unwrap_or_else(|| show(&body, None, rules, limits))
    }

    /// Returns the text that filters search: the decoded start of a body, and the newest messages of a stream.
    pub(crate) fn searched_body(&self, side: BodySide) -> String {
        let mut text = searched_text(&self.message(side).content());
        if let Some(newest) = self.shown_stream(side) {
            text += &String::from_utf8_lossy(&newest.to_bytes());
        }
        text
    }

    /// Returns why the captured body is not the whole body, if it is not.
    pub fn body_problem(&self, side: BodySide) -> Option<String> {
        let reason = match (self.duration, self.error.as_str()) {
            (None, _) => "still open",
            (_, "") => "its end was not captured",
            (_, cause) => cause,
        };
        let unfinished = self.is_unfinished(side).then(|| format!("{UNFINISHED}: {reason}"));
        let dropped = self.overflow(side).map(|log| format!("truncated: {}", log.summary()));
        let truncated = dropped.or_else(|| self.message(side).truncation());
        unfinished
            .into_iter()
            .chain(truncated)
            .reduce(|first, second| format!("{first}; {second}"))
    }
}

impl Message {
    /// Returns the captured body with the headers that decide how it is decoded.
    fn content(&self) -> Body<'_> {
        let header = |name| {
            let value = self.header(name).unwrap_or_default();
            value.utf8_chunks().next().map_or("", |chunk| chunk.valid())
        };
        Body {
            bytes: &self.body,
            content_type: header("content-type"),
            content_encoding: header("content-encoding"),
            grpc_encoding: header("grpc-encoding"),
        }
    }

    pub(crate) fn truncation(&self) -> Option<String> {
        let (kept, size) = (self.body.len(), self.size);
        (size > kept as u64).then(|| format!("truncated: {kept} of {size} bytes were captured"))
    }
}
