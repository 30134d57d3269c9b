//! Runs a program in a container through the runtime's streaming server.
//!
//! The CRI returns a URL that works once. Its WebSocket carries messages whose first byte selects a stream.

use std::{future::pending, io};

use http_body_util::Full;
use hyper::{
    Request, StatusCode, Uri,
    header::{CONNECTION, HOST, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE},
    upgrade::Upgraded,
};
use hyper_util::rt::TokioIo;
use prost::Message;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader},
    net::TcpStream,
    sync::watch,
    time::timeout,
};

use super::{Runtime, messages::Text};
use crate::{
    Error, ExecIo, ExecOptions,
    daemon::{REQUEST_TIMEOUT, Stream},
    model::{items, text},
};

/// The newest protocol that containerd 1.6 and 1.7 have. It cannot close the input alone.
const PROTOCOL: &str = "v4.channel.k8s.io";
/// The key and the masks of a WebSocket protect caching proxies, and this connection passes none. So they are fixed.
const KEY: &str = "AAAAAAAAAAAAAAAAAAAAAA==";
const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;
const RESIZE: u8 = 4;
const OPCODE_CONTINUATION: u8 = 0;
const OPCODE_BINARY: u8 = 2;
const OPCODE_CLOSE: u8 = 8;
const MAX_FRAME_BYTES: u64 = 16 << 20;
const INPUT_CHUNK_BYTES: usize = 16 << 10;

#[derive(Message)]
struct ExecRequest {
    #[prost(string, tag = "1")]
    container_id: String,
    #[prost(string, repeated, tag = "2")]
    cmd: Vec<String>,
    #[prost(bool, tag = "3")]
    tty: bool,
    #[prost(bool, tag = "4")]
    stdin: bool,
    #[prost(bool, tag = "5")]
    stdout: bool,
    #[prost(bool, tag = "6")]
    stderr: bool,
}

/// Returns the frame of a message, which must be shorter than 64 KiB.
fn frame(channel: u8, data: &[u8]) -> Vec<u8> {
    const FINAL: u8 = 0x80;
    const MASKED: u8 = 0x80;
    let mut frame = vec![FINAL | OPCODE_BINARY];
    match data.len() + 1 {
        length @ ..126 => frame.push(MASKED | length as u8),
        length => frame.extend([MASKED | 126].into_iter().chain((length as u16).to_be_bytes())),
    }
    frame.extend([0, 0, 0, 0, channel]);
    frame.extend_from_slice(data);
    frame
}

/// Returns the opcode of the next frame, and replaces `payload` with its data.
async fn read_frame(from: &mut (impl AsyncRead + Unpin), payload: &mut Vec<u8>) -> io::Result<u8> {
    let opcode = from.read_u8().await? & 0x0f;
    let length = match from.read_u8().await? {
        126 => from.read_u16().await?.into(),
        127 => from.read_u64().await?,
        length @ ..126 => length.into(),
        _ => return Err(io::Error::other("a frame is masked")),
    };
    if length > MAX_FRAME_BYTES {
        return Err(io::Error::other(format!("a frame has {length} bytes")));
    }
    payload.resize(length as usize, 0);
    from.read_exact(payload).await.map(|_| opcode)
}

/// Returns the exit code in a `Status` of Kubernetes, or its error.
fn exit_code(status: &[u8]) -> Result<u8, Error> {
    let status: Value = serde_json::from_slice(status).map_err(|_| Error::protocol("the exit code is unknown"))?;
    let cause = items(&status["details"]["causes"]).find(|cause| cause["reason"] == "ExitCode");
    match cause.and_then(|cause| text(&cause["message"])) {
        Some(code) => Ok(code.parse().unwrap_or(u8::MAX)),
        None if status["status"] == "Success" => Ok(0),
        None => Err(Error::Rejected {
            status: 500,
            message: text(&status["message"])
                .unwrap_or("the runtime gave no reason")
                .to_owned(),
        }),
    }
}

async fn open(url: &str) -> Result<TokioIo<Upgraded>, Error> {
    let url: Uri = url.parse().map_err(Error::protocol)?;
    let (Some("http"), Some(address)) = (url.scheme_str(), url.authority()) else {
        let message = "the runtime's streaming server uses TLS, which is unsupported; use `kubectl exec`";
        return Err(Error::Invalid(message.to_owned()));
    };
    let stream = TcpStream::connect(address.as_str())
        .await
        .map_err(|error| Error::Connect {
            endpoint: format!("the runtime's streaming server at {address}"),
            cause: error.to_string(),
        })?;
    let _only_affects_latency = stream.set_nodelay(true);
    let stream: Box<dyn Stream> = Box::new(stream);
    let mut connection = qd_http::client::connect(stream).await.map_err(Error::protocol)?;
    let request = Request::get(url.path())
        .header(HOST, address.as_str())
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, "websocket")
        .header(SEC_WEBSOCKET_VERSION, "13")
        .header(SEC_WEBSOCKET_KEY, KEY)
        .header(SEC_WEBSOCKET_PROTOCOL, PROTOCOL)
        .body(Full::default());
    let response = connection.send_request(request.map_err(Error::protocol)?).await;
    let response = response.map_err(Error::protocol)?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(Error::protocol(format!("{} instead of a WebSocket", response.status())));
    }
    Ok(TokioIo::new(
        hyper::upgrade::on(response).await.map_err(Error::protocol)?,
    ))
}

/// Sends the input, and the terminal's size with its changes. Returns when nothing more can be sent.
async fn send_input(
    mut to: impl AsyncWrite + Unpin,
    mut stdin: Option<Box<dyn AsyncRead + Unpin + Send>>,
    mut size: watch::Receiver<(u16, u16)>,
) -> io::Result<()> {
    let mut chunk = vec![0; INPUT_CHUNK_BYTES];
    size.mark_changed();
    loop {
        let read = async {
            match &mut stdin {
                Some(stdin) => stdin.read(&mut chunk).await,
                None => pending().await,
            }
        };
        let message = tokio::select! {
            biased;
            Ok(()) = size.changed() => {
                let (width, height) = *size.borrow();
                frame(RESIZE, json!({"Width": width, "Height": height}).to_string().as_bytes())
            }
            count = read => match count? {
                0 => {
                    stdin = None;
                    // Ctrl-d is the end of a terminal's input.
                    frame(STDIN, b"\x04")
                }
                count => frame(STDIN, &chunk[..count]),
            },
        };
        to.write_all(&message).await?;
    }
}

/// Copies the output until the stream ends, and returns the status.
async fn receive_output(from: impl AsyncRead + Unpin, io: &mut ExecIo) -> Result<Vec<u8>, Error> {
    let (mut from, mut payload, mut status, mut channel) = (BufReader::new(from), Vec::new(), Vec::new(), STDOUT);
    loop {
        let data = match read_frame(&mut from, &mut payload).await {
            Ok(OPCODE_BINARY) if !payload.is_empty() => {
                channel = payload[0];
                &payload[1..]
            }
            Ok(OPCODE_CONTINUATION) => &payload[..],
            Err(error) if status.is_empty() => return Err(Error::protocol(error)),
            Ok(OPCODE_CLOSE) | Err(_) => return Ok(status),
            Ok(_) => continue,
        };
        if channel == STATUS {
            status.extend_from_slice(data);
        } else {
            let out = if channel == STDERR {
                &mut io.stderr
            } else {
                &mut io.stdout
            };
            out.write_all(data).await?;
            out.flush().await?;
        }
    }
}

impl Runtime {
    /// Runs a program, and returns its exit code.
    pub(crate) async fn exec(&self, id: &str, options: ExecOptions, mut io: ExecIo) -> Result<u8, Error> {
        let has_terminal = io.terminal.is_some();
        let refusal = if options.user.is_some() || options.workdir.is_some() {
            Some("the CRI cannot choose the user or the directory")
        } else {
            (io.stdin.is_some() && !has_terminal)
                .then_some("through the CRI, input needs a terminal; `kubectl exec -i` takes a pipe")
        };
        if let Some(refusal) = refusal {
            return Err(Error::Invalid(refusal.to_owned()));
        }
        // The CRI has no field for variables. Runtimes set this one for a terminal, so most programs need no `env`.
        let mut words = Vec::from_iter(
            options
                .env
                .into_iter()
                .filter(|pair| !has_terminal || pair != "TERM=xterm"),
        );
        if !words.is_empty() {
            words.insert(0, "env".to_owned());
        }
        words.extend(options.command);
        let request = ExecRequest {
            container_id: id.to_owned(),
            cmd: words,
            tty: has_terminal,
            // containerd loses the output of a terminal that has no input.
            stdin: has_terminal,
            stdout: true,
            stderr: !has_terminal,
        };
        let url: Text = self.call("Exec", request.encode_to_vec()).await?;
        let stream = timeout(REQUEST_TIMEOUT, open(&url.value)).await;
        let stream = stream.map_err(|_| Error::protocol("the streaming server timed out"))??;
        let ((output, input), stdin, size) = (tokio::io::split(stream), io.stdin.take(), io.terminal.take());
        let send = async {
            if let Some(size) = size {
                let _program_may_have_exited = send_input(input, stdin, size).await;
            }
            pending().await
        };
        tokio::select! {
            status = receive_output(output, &mut io) => exit_code(&status?),
            never = send => never,
        }
    }
}
