//! Decodes the body of a daemon's log. bollard would drop the frame in which the daemon reports a damaged log.

use bollard::container::LogOutput;
use bytes::BytesMut;
use futures::{Stream, TryStreamExt, stream};
use http_body_util::BodyExt;
use hyper::body::Incoming;

use crate::Error;

const HEADER_BYTES: usize = 8;
const STDERR: u8 = 2;
/// The kind of frame with an error of the daemon. No kind is higher, and a terminal's line starts with a timestamp.
const DAEMON_ERROR: u8 = 3;

/// Removes the first frame, or the first line of a terminal, if it is complete. The first `searched` bytes have no line break.
fn take_output(pending: &mut BytesMut, searched: usize) -> Option<LogOutput> {
    if *pending.first()? > DAEMON_ERROR {
        let end = searched + pending[searched..].iter().position(|byte| *byte == b'\n')?;
        let message = pending.split_to(end + 1).freeze();
        return Some(LogOutput::Console { message });
    }
    let [kind, _, _, _, length @ ..] = *pending.first_chunk::<HEADER_BYTES>()?;
    let end = HEADER_BYTES + u32::from_be_bytes(length) as usize;
    let frame = (pending.len() >= end).then(|| pending.split_to(end))?;
    let message = frame.freeze().slice(HEADER_BYTES..);
    Some(match kind {
        STDERR | DAEMON_ERROR => LogOutput::StdErr { message },
        _ => LogOutput::StdOut { message },
    })
}

/// Returns the frames of a log, or its lines if the container has a terminal. The remains of a cut stream come last.
pub(super) fn outputs(body: Incoming) -> impl Stream<Item = Result<LogOutput, Error>> {
    let state = (futures::StreamExt::fuse(body.into_data_stream()), BytesMut::new());
    stream::try_unfold(state, |(mut chunks, mut pending)| async move {
        let mut searched = 0;
        let output = loop {
            if let Some(output) = take_output(&mut pending, searched) {
                break output;
            }
            searched = pending.len();
            match chunks.try_next().await.map_err(bollard::errors::Error::from)? {
                Some(chunk) => pending.extend_from_slice(&chunk),
                None if pending.is_empty() => return Ok(None),
                None => {
                    let message = pending.split().freeze();
                    break LogOutput::Console { message };
                }
            }
        };
        Ok(Some((output, (chunks, pending))))
    })
}
