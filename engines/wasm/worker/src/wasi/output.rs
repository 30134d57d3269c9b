//! Standard output and error as lines of the console.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use qd_worker_model::{Console, LogEntry, LogKind, LogLevel};
use wasmtime_wasi::{
    cli::{IsTerminal, StdoutStream},
    p2::{OutputStream, Pollable, StreamResult},
};

/// A longer line is split.
const MAX_LINE_BYTES: usize = 16 << 10;

/// One of a guest's two output streams.
#[derive(Clone)]
pub(crate) struct Output(Arc<Mutex<LineBuffer>>);

struct LineBuffer {
    console: Console,
    level: LogLevel,
    line: Vec<u8>,
}

impl LineBuffer {
    fn emit(&mut self) {
        let message = String::from_utf8_lossy(&std::mem::take(&mut self.line)).into_owned();
        (self.console)(LogEntry {
            level: self.level,
            kind: LogKind::Console,
            message,
        });
    }
}

impl Drop for LineBuffer {
    fn drop(&mut self) {
        if !self.line.is_empty() {
            self.emit();
        }
    }
}

impl Output {
    pub(crate) fn new(console: Console, level: LogLevel) -> Self {
        Output(Arc::new(Mutex::new(LineBuffer {
            console,
            level,
            line: Vec::new(),
        })))
    }
}

impl IsTerminal for Output {
    fn is_terminal(&self) -> bool {
        false
    }
}

impl StdoutStream for Output {
    fn p2_stream(&self) -> Box<dyn OutputStream> {
        Box::new(self.clone())
    }

    /// Only WASI 0.3 calls this, and it is not linked.
    fn async_stream(&self) -> Box<dyn tokio::io::AsyncWrite + Send + Sync> {
        Box::new(tokio::io::sink())
    }
}

#[wasmtime_wasi::async_trait]
impl Pollable for Output {
    /// Yields now and then, so that a guest can be stopped in the middle of one huge write.
    async fn ready(&mut self) {
        tokio::task::coop::consume_budget().await;
    }
}

impl OutputStream for Output {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        let mut buffer = self.0.lock();
        for byte in bytes {
            // A UTF-8 character has up to three continuation bytes, which stay with their first byte.
            let limit = if byte & 0xc0 == 0x80 {
                MAX_LINE_BYTES + 3
            } else {
                MAX_LINE_BYTES
            };
            if byte == b'\n' || buffer.line.len() >= limit {
                buffer.emit();
            }
            if byte != b'\n' {
                buffer.line.push(byte);
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        Ok(MAX_LINE_BYTES)
    }
}
