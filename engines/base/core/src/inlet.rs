//! The interface between pipes and engines. An engine implements [`Inlet`], so the bus needs none of its types.

use std::{any::Any, fmt, pin::Pin};

use crate::Receiver;

/// The result of an [`Inlet`] operation.
pub type InletFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, InletError>> + Send + 'a>>;

/// A failed [`Inlet`] operation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InletError {
    /// The operation belongs to another [`InletKind`].
    #[error("unsupported operation")]
    Unsupported,
    /// The engine's error message.
    #[error("{0}")]
    Engine(String),
}

impl InletError {
    /// Wraps an engine's error.
    pub fn engine(error: impl fmt::Display) -> Self {
        Self::Engine(error.to_string())
    }
}

/// The operations that an [`Inlet`] supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InletKind {
    /// Reads records from the channel `NAME.in`, where `NAME` is its pane's name.
    Records,
    /// Supports [`Inlet::put`], [`Inlet::list`] and [`Inlet::watch`].
    Keys,
    /// Supports [`Inlet::set_endpoints`].
    Endpoints,
}

/// The first keys under a prefix.
#[derive(Debug, Clone, Default)]
pub struct KeyPage {
    /// Keys and their values, in key order.
    pub entries: Vec<(Vec<u8>, Vec<u8>)>,
    /// Whether there are more keys than the limit.
    pub is_truncated: bool,
}

/// The outcome of [`Inlet::set_endpoints`].
#[derive(Debug, Clone)]
pub struct EndpointUpdate {
    /// Whether the endpoints changed.
    pub is_changed: bool,
    /// The reason that an entry was skipped or the update was rejected.
    pub warning: Option<String>,
}

/// A subscription to key changes.
pub trait KeyWatch: Send {
    /// Whether the store has ended the subscription.
    fn is_closed(&self) -> bool;

    /// Waits for a change or the end of the subscription, and discards all queued changes.
    fn changed(&mut self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>>;
}

impl<T: Send> KeyWatch for Receiver<T> {
    fn is_closed(&self) -> bool {
        self.is_finished()
    }

    fn changed(&mut self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async {
            self.recv().await;
            while self.try_recv().is_some() {}
        })
    }
}

/// An engine as one end of a pipe. Operations outside its [`InletKind`] fail with [`InletError::Unsupported`].
pub trait Inlet: Any + Send + Sync + fmt::Debug {
    /// Returns the operations that it supports.
    fn kind(&self) -> InletKind;

    /// Writes a key, replacing any value.
    fn put(&self, _key: Vec<u8>, _value: Vec<u8>) -> InletFuture<'_, ()> {
        unsupported()
    }

    /// Lists at most `limit` keys under a prefix.
    fn list(&self, _prefix: Vec<u8>, _limit: usize) -> InletFuture<'_, KeyPage> {
        unsupported()
    }

    /// Subscribes to changes under a prefix.
    fn watch(&self, _prefix: Vec<u8>) -> InletFuture<'_, Box<dyn KeyWatch>> {
        unsupported()
    }

    /// Replaces a cluster's endpoints with the values in `page`. Without a valid one, the configured endpoints apply.
    /// The update is sent even if the future is dropped.
    fn set_endpoints(&self, _cluster: Option<String>, _page: &KeyPage) -> InletFuture<'_, EndpointUpdate> {
        unsupported()
    }
}

fn unsupported<'a, T>() -> InletFuture<'a, T> {
    Box::pin(async { Err(InletError::Unsupported) })
}

/// The inlet of an engine that reads the channel `NAME.in`, such as a log pipeline.
#[derive(Debug, Clone, Copy)]
pub struct ChannelInlet;

impl Inlet for ChannelInlet {
    fn kind(&self) -> InletKind {
        InletKind::Records
    }
}
