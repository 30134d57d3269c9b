//! Calls to one member, with the person's token where the cluster asks for one.

use std::{sync::Arc, time::Duration};

use futures::Stream;
use http::uri::PathAndQuery;
use prost::Message;
use tokio::{sync::Mutex, time::timeout};
use tonic::{Code, Request, Status, Streaming, client::Grpc, metadata::AsciiMetadataValue, transport::Channel};
use tonic_prost::ProstCodec;

use crate::{
    dial::UNREACHED,
    engine::User,
    proto::{AuthenticateRequest, AuthenticateResponse},
};

/// The largest answer that is taken, in bytes.
const LARGEST: usize = 64 << 20;

/// Why a call has no answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Fault {
    /// There was no connection: nothing was sent.
    Unreached(String),
    /// It was sent and not answered: whether it was done is not known.
    Lost(String),
    /// The cluster says no.
    Refused(String),
    /// The revision that was asked for is gone.
    Compacted,
    /// The answer is larger than is taken.
    TooLarge,
}

impl Fault {
    /// In half a sentence.
    pub(crate) fn words(&self) -> String {
        match self {
            Self::Unreached(why) | Self::Lost(why) | Self::Refused(why) => why.clone(),
            Self::Compacted => "the revision is compacted away".to_owned(),
            Self::TooLarge => "the answer is larger than 64 MiB".to_owned(),
        }
    }
}

fn fault(status: &Status) -> Fault {
    let text = status.message();
    let said = text.strip_prefix("etcdserver: ").unwrap_or(text);
    match status.code() {
        Code::Unavailable if text.contains(UNREACHED) => {
            let at = text.find(UNREACHED).map_or(0, |at| at + UNREACHED.len());
            // Who it is that cannot be reached is said beside it.
            let why = text[at..].split_once(": ").map_or(&text[at..], |(_, why)| why);
            Fault::Unreached(why.to_owned())
        }
        // The member turns it away before it proposes anything.
        Code::Unavailable if said == "no leader" => Fault::Unreached("there is no leader".to_owned()),
        Code::Unavailable | Code::Unknown | Code::Cancelled | Code::DeadlineExceeded | Code::Internal => {
            Fault::Lost(said.to_owned())
        }
        Code::OutOfRange if text.contains("compacted") => Fault::Compacted,
        Code::OutOfRange if text.contains("too large") => Fault::TooLarge,
        Code::Unimplemented => Fault::Refused("this version of etcd cannot do it".to_owned()),
        _ => Fault::Refused(said.trim_start_matches("mvcc: ").to_owned()),
    }
}

/// Whether a token was refused that was good once.
fn is_stale(status: &Status) -> bool {
    // etcd 3.4 gives the maintenance calls no code for it, only the words.
    let words = ["auth store is old", "invalid auth token"];
    status.code() == Code::Unauthenticated || words.iter().any(|w| status.message().contains(w))
}

/// Who asks, and the token that was given for it.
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

    pub(crate) fn rejection(&self) -> Option<&str> {
        self.rejection.get().map(String::as_str)
    }
}

/// A way to call one member. Clones share the connection.
#[derive(Clone)]
pub(crate) struct Client {
    channel: Channel,
    login: Arc<Login>,
}

/// How long a call may take that only reads or writes a little.
pub(crate) const SHORT: Duration = Duration::from_secs(5);

impl Client {
    pub(crate) fn new(channel: Channel, login: Arc<Login>) -> Self {
        Self { channel, login }
    }

    fn grpc(&self) -> Grpc<Channel> {
        Grpc::new(self.channel.clone()).max_decoding_message_size(LARGEST)
    }

    async fn once<A, B>(&self, path: &'static str, message: A, token: Option<AsciiMetadataValue>) -> Result<B, Status>
    where
        A: Message + 'static,
        B: Message + Default + 'static,
    {
        let mut grpc = self.grpc();
        grpc.ready().await.map_err(|e| Status::from_error(Box::new(e)))?;
        let mut request = Request::new(message);
        if let Some(token) = token {
            request.metadata_mut().insert("token", token);
        }
        qd_kv_wire::unary::send(grpc, path, request).await
    }

    /// The token; asks for one when there is none or it is the one that was refused.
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
                // The cluster asks nobody who he is.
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

    /// Calls, and once more with a new token when the old one has run out.
    pub(crate) async fn call<A, B>(&self, path: &'static str, message: A, within: Duration) -> Result<B, Fault>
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
            Err(_) => Err(Fault::Lost(format!("no answer within {} ms", within.as_millis()))),
        }
    }

    /// Opens a stream of answers.
    pub(crate) async fn stream<A, B>(
        &self,
        path: &'static str,
        messages: impl Stream<Item = A> + Send + 'static,
    ) -> Result<Streaming<B>, Fault>
    where
        A: Message + 'static,
        B: Message + Default + 'static,
    {
        let work = async {
            // etcd reports an expired token inside the stream, in some versions as "permission denied". So get a new one.
            let old = self.login.token.lock().await.clone();
            let token = self.token(old.as_ref()).await?;
            let mut grpc = self.grpc();
            grpc.ready().await.map_err(|e| Status::from_error(Box::new(e)))?;
            let mut request = Request::new(messages);
            if let Some(token) = token {
                request.metadata_mut().insert("token", token);
            }
            if path == crate::watch::WATCH {
                // A member that is cut off from its leader then ends the watch instead of falling silent.
                request
                    .metadata_mut()
                    .insert("hasleader", AsciiMetadataValue::from_static("true"));
            }
            let path = PathAndQuery::from_static(path);
            let answer = grpc.streaming(request, path, ProstCodec::<A, B>::default()).await?;
            Ok::<_, Status>(answer.into_inner())
        };
        match timeout(SHORT, work).await {
            Ok(answer) => answer.map_err(|s| fault(&s)),
            Err(_) => Err(Fault::Lost("no answer within 5 s".to_owned())),
        }
    }
}

/// The next message of a stream; `None` at its end.
pub(crate) async fn next<B>(stream: &mut Streaming<B>) -> Result<Option<B>, Fault> {
    stream.message().await.map_err(|s| fault(&s))
}
