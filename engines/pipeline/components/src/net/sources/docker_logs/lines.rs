//! Splits the log of a container with a terminal, which has no frames and arrives in chunks of any length.

use bollard::container::LogOutput;
use bytes::BytesMut;
use futures::{Stream, StreamExt, TryStreamExt, stream};

/// Returns one output for each line of a terminal, with its line break. The last may lack that. Frames are passed on.
pub(super) fn split_terminal_lines<E>(
    outputs: impl Stream<Item = Result<LogOutput, E>>,
) -> impl Stream<Item = Result<LogOutput, E>> {
    let state = (Box::pin(outputs.fuse()), BytesMut::new());
    stream::try_unfold(state, |(mut outputs, mut pending)| async move {
        let mut searched = 0;
        let line = loop {
            if let Some(end) = pending[searched..].iter().position(|byte| *byte == b'\n') {
                break pending.split_to(searched + end + 1);
            }
            searched = pending.len();
            match outputs.try_next().await? {
                Some(LogOutput::Console { message }) => pending.extend_from_slice(&message),
                Some(frame) => return Ok(Some((frame, (outputs, pending)))),
                None if pending.is_empty() => return Ok(None),
                None => break pending.split(),
            }
        };
        let message = line.freeze();
        Ok(Some((LogOutput::Console { message }, (outputs, pending))))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_do_not_depend_on_the_chunks() {
        let chunks = ["a\nb", "b\nc\n", "d"].map(|text| Ok::<_, ()>(LogOutput::Console { message: text.into() }));
        let lines = split_terminal_lines(stream::iter(chunks)).map_ok(|line| line.to_string());
        let lines = futures::FutureExt::now_or_never(lines.try_collect::<Vec<_>>());
        assert_eq!(lines.unwrap().unwrap(), ["a\n", "bb\n", "c\n", "d"]);
    }
}
