//! RPCs to one member, with an auth token if the cluster requires one.

use std::{sync::Arc, time::Duration};

use futures::Stream;
use prost::Message;
use qd_grpc::{ready, streaming, unary};
use tokio::{sync::Mutex, time::timeout};
use tonic::{Code, Request, Status, Streaming, client::Grpc, metadata::AsciiMetadataValue, transport::Channel};

use crate::etcd::{
    dial::CONNECT_ERROR_PREFIX,
    engine::User,
    identity::CheckedLink,
    proto::{AuthenticateRequest, AuthenticateResponse, EmptyRequest},
};

pub(crate) const PERMISSION_DENIED: &str = "permission denied";
pub(crate) const NO_USER: &str = "user name is empty";
const NO_LEADER: &str = "the cluster has no leader";
const LOGIN_TIMED_OUT: &str =
    "the login timed out; it needs a quorum, so check that most members run and reach each other";
const UNVERIFIED_PREFIX: &str = "unverified address: ";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RpcError {
    /// There was no connection, so nothing was sent.
    Unreached(String),
    /// The server is not known to belong to the cluster, so nothing was sent.
    Unverified(String),
    /// The request was sent but got no response. Its outcome is unknown.
    Lost(String),
    /// The cluster rejected the request.
    Refused(String),
    /// The requested revision has been compacted.
    Compacted,
    /// The response exceeds the size limit.
    TooLarge,
    /// A status request timed out, although the member's process responds.
    Stalled,
}

impl RpcError {
    /// Returns whether the request needs a login or a role that this client lacks, or cannot get without a quorum.
    pub(crate) fn is_unauthorized(&self) -> bool {
        matches!(self, Self::Refused(why) if [PERMISSION_DENIED, NO_USER, LOGIN_TIMED_OUT].contains(&why.as_str()))
    }

    pub(crate) fn message(&self) -> String {
        match self {
            Self::Unreached(why) | Self::Unverified(why) | Self::Lost(why) | Self::Refused(why) => why.clone(),
            Self::Compacted => "the revision has been compacted".to_owned(),
            Self::Stalled => "it runs, but its status request timed out".to_owned(),
            Self::TooLarge => "the response is larger than 64 MiB".to_owned(),
        }
    }
}

/// Returns the status that [`fault`] converts to [`RpcError::Unverified`].
pub(crate) fn unverified(reason: &str) -> Status {
    Status::aborted(format!("{UNVERIFIED_PREFIX}{reason}"))
}

pub(crate) fn is_connect_error(status: &Status) -> bool {
    status.code() == Code::Unavailable && status.message().contains(CONNECT_ERROR_PREFIX)
}

pub(crate) fn fault(status: &Status) -> RpcError {
    let text = status.message();
    if let (Code::Aborted, Some(reason)) = (status.code(), text.strip_prefix(UNVERIFIED_PREFIX)) {
        return RpcError::Unverified(reason.to_owned());
    }
    let detail = text.strip_prefix("etcdserver: ").unwrap_or(text);
    match status.code() {
        _ if is_connect_error(status) => {
            let at = text
                .find(CONNECT_ERROR_PREFIX)
                .map_or(0, |at| at + CONNECT_ERROR_PREFIX.len());
            // Drop the address, which is shown next to the error.
            let why = text[at..].split_once(": ").map_or(&text[at..], |(_, why)| why);
            RpcError::Unreached(why.to_owned())
        }
        // The member rejects the request before proposing it.
        Code::Unavailable if detail == "no leader" => RpcError::Unreached(NO_LEADER.to_owned()),
        // Maintenance calls report these without a status code.
        Code::Unknown if let Some(why) = text.strip_prefix("auth: ") => RpcError::Refused(why.to_owned()),
        Code::Unavailable | Code::Unknown | Code::Cancelled | Code::DeadlineExceeded | Code::Internal => {
            RpcError::Lost(detail.to_owned())
        }
        Code::OutOfRange if text.contains("compacted") => RpcError::Compacted,
        Code::OutOfRange if text.contains("too large") => RpcError::TooLarge,
        Code::Unimplemented => RpcError::Refused("unsupported by this version of etcd".to_owned()),
        _ => RpcError::Refused(detail.trim_start_matches("mvcc: ").to_owned()),
    }
}

/// Returns whether the error means that the token has expired.
fn is_stale(status: &Status) -> bool {
    // etcd 3.4 has no status code for this in maintenance calls, so match the text.
    let words = ["auth store is old", "invalid auth token"];
    status.code() == Code::Unauthenticated || words.iter().any(|w| status.message().contains(w))
}

/// Credentials and the current token.
#[derive(Debug, Default)]
pub(crate) struct Login {
    user: Option<User>,
    token: Mutex<Option<AsciiMetadataValue>>,
    /// Set once the cluster has rejected the password, which is then not sent again.
    rejection: std::sync::OnceLock<String>,
}

impl Login {
    pub(crate) fn new(user: Option<User>) -> Self {
        Self {
            user,
            ..Self::default()
        }
    }

    pub(crate) fn has_user(&self) -> bool {
        self.user.is_some()
    }

    pub(crate) fn rejection(&self) -> Option<&str> {
        self.rejection.get().map(String::as_str)
    }
}

/// A client for one member. Clones share the connection.
#[derive(Clone)]
pub(crate) struct Client {
    /// A channel that reconnects without a check. With a `link`, it carries only health checks.
    channel: Channel,
    link: Option<Arc<CheckedLink>>,
    login: Arc<Login>,
}

/// Timeout of small reads and writes.
pub(crate) const RPC_TIMEOUT: Duration = Duration::from_secs(5);

impl Client {
    pub(crate) fn new(channel: Channel, login: Arc<Login>) -> Self {
        Self {
            channel,
            link: None,
            login,
        }
    }

    /// Sends the login and all requests only over connections that have passed a check.
    pub(crate) fn with_link(self, link: CheckedLink) -> Self {
        Self {
            link: Some(Arc::new(link)),
            ..self
        }
    }

    /// Returns whether the address was discovered, and has not shown yet that it belongs to the cluster.
    pub(crate) fn is_unverified(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.is_unverified())
    }

    async fn grpc(&self) -> Result<Grpc<Channel>, Status> {
        match &self.link {
            Some(link) => ready(link.connect().await?).await,
            None => ready(self.channel.clone()).await,
        }
    }

    async fn once<A, B>(&self, path: &'static str, message: A, token: Option<AsciiMetadataValue>) -> Result<B, Status>
    where
        A: Message + Clone + 'static,
        B: Message + Default + 'static,
    {
        let Some(link) = &self.link else {
            return unary(self.grpc().await?, path, with_token(message, token)).await;
        };
        match unary(self.grpc().await?, path, with_token(message.clone(), token.clone())).await {
            // The checked connection had closed, so nothing was sent.
            Err(error) if is_connect_error(&error) => link.reset(),
            result => return result,
        }
        unary(self.grpc().await?, path, with_token(message, token)).await
    }

    /// Returns the token, authenticating first if there is none or it equals `refused`.
    async fn token(&self, refused: Option<&AsciiMetadataValue>) -> Result<Option<AsciiMetadataValue>, Status> {
        let Some(user) = &self.login.user else { return Ok(None) };
        let mut token = self.login.token.lock().await;
        if let Some(why) = self.login.rejection() {
            return Err(Status::invalid_argument(why));
        }
        if token.is_none() || token.as_ref() == refused {
            let ask = AuthenticateRequest {
                name: user.name.clone(),
                password: user.password.clone(),
            };
            let answer: Result<AuthenticateResponse, Status> =
                self.once("/etcdserverpb.Auth/Authenticate", ask, None).await;
            *token = match answer {
                Ok(a) => a.token.parse().ok(),
                // Authentication is disabled in this cluster.
                Err(s) if s.code() == Code::FailedPrecondition => return Ok(None),
                Err(s) if s.message().contains("authentication failed") => {
                    let why = || {
                        format!(
                            "authentication failed: invalid name or password of user `{}`",
                            user.name
                        )
                    };
                    return Err(Status::invalid_argument(self.login.rejection.get_or_init(why)));
                }
                Err(s) => return Err(s),
            };
        }
        Ok(token.clone())
    }

    /// Returns whether the process responds to gRPC's health check, which touches neither Raft nor the disk.
    pub(crate) async fn is_alive(&self, within: Duration) -> bool {
        let checked = self.link.as_ref().and_then(|link| link.current());
        let check = async {
            let grpc = ready(checked.unwrap_or_else(|| self.channel.clone())).await?;
            unary::<_, EmptyRequest>(grpc, "/grpc.health.v1.Health/Check", Request::new(EmptyRequest {})).await
        };
        matches!(timeout(within, check).await, Ok(Ok(_)))
    }

    /// Returns the cluster ID that the server reports without a login, if any. `None` if it does not respond.
    pub(crate) async fn cluster_id(&self) -> Option<Option<u64>> {
        let checked = self.link.as_ref().and_then(|link| link.current());
        let channel = checked.unwrap_or_else(|| self.channel.clone());
        timeout(RPC_TIMEOUT, crate::etcd::identity::cluster_id(&channel))
            .await
            .ok()?
            .ok()
    }

    /// Makes a call without arguments. It logs in only if the server demands that, because a login needs a quorum.
    pub(crate) async fn inspect<B>(&self, path: &'static str, within: Duration) -> Result<B, RpcError>
    where
        B: Message + Default + 'static,
    {
        if let Some(why) = self.login.rejection() {
            return Err(RpcError::Refused(why.to_owned()));
        }
        let token = self.login.token.try_lock().ok().and_then(|token| token.clone());
        let needs_login = |s: &Status| {
            is_stale(s)
                || ["user name", "permission denied", "user not found"]
                    .iter()
                    .any(|text| s.message().contains(text))
        };
        match timeout(within, self.once(path, EmptyRequest {}, token)).await {
            Ok(Err(s)) if needs_login(&s) => match self.call(path, EmptyRequest {}, within).await {
                Err(RpcError::Lost(why)) if why.contains("timed out") => {
                    Err(RpcError::Refused(LOGIN_TIMED_OUT.to_owned()))
                }
                Err(RpcError::Unreached(why)) if why == NO_LEADER => Err(RpcError::Refused(LOGIN_TIMED_OUT.to_owned())),
                Err(RpcError::Lost(why)) => Err(RpcError::Refused(why)),
                result => result,
            },
            Ok(result) => result.map_err(|s| fault(&s)),
            Err(_) => Err(RpcError::Lost("request timed out".to_owned())),
        }
    }

    /// Makes a unary call, retrying once with a new token if the old one has expired.
    pub(crate) async fn call<A, B>(&self, path: &'static str, message: A, within: Duration) -> Result<B, RpcError>
    where
        A: Message + Clone + 'static,
        B: Message + Default + 'static,
    {
        let work = async {
            let token = self.token(None).await?;
            match self.once(path, message.clone(), token.clone()).await {
                Err(s) if token.is_some() && is_stale(&s) => {
                    let token = self.token(token.as_ref()).await?;
                    self.once(path, message, token).await
                }
                answer => answer,
            }
        };
        match timeout(within, work).await {
            Ok(answer) => answer.map_err(|s| fault(&s)),
            Err(_) => Err(RpcError::Lost(format!(
                "request timed out after {} ms",
                within.as_millis()
            ))),
        }
    }

    pub(crate) async fn stream<A, B>(
        &self,
        path: &'static str,
        messages: impl Stream<Item = A> + Send + 'static,
    ) -> Result<Streaming<B>, RpcError>
    where
        A: Message + 'static,
        B: Message + Default + 'static,
    {
        let work = async {
            // etcd reports an expired token inside the stream, in some versions as "permission denied". So get a new one.
            let old = self.login.token.lock().await.clone();
            let token = self.token(old.as_ref()).await?;
            let grpc = self.grpc().await?;
            let mut request = with_token(messages, token);
            if path == crate::etcd::watch::WATCH {
                // A member that loses its leader then ends the watch instead of stalling it.
                request
                    .metadata_mut()
                    .insert("hasleader", AsciiMetadataValue::from_static("true"));
            }
            streaming::<A, B>(grpc, path, request).await
        };
        match timeout(RPC_TIMEOUT, work).await {
            Ok(answer) => answer.map_err(|s| fault(&s)),
            Err(_) => Err(RpcError::Lost("request timed out after 5 s".to_owned())),
        }
    }
}

fn with_token<T>(message: T, token: Option<AsciiMetadataValue>) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(token) = token {
        request.metadata_mut().insert("token", token);
    }
    request
}

/// Returns the next message, or `None` at the end of the stream.
pub(crate) async fn next<B>(stream: &mut Streaming<B>) -> Result<Option<B>, RpcError> {
    stream.message().await.map_err(|s| fault(&s))
}
