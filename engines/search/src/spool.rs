//! One thread's output buffer in a sorted search. Above a size limit it waits for its turn and writes directly.

use std::io::{self, Write};

use termcolor::{Buffer, ColorSpec, HyperlinkSpec, WriteColor};

use crate::report::Message;
use crate::sorted_writer::Results;

/// Writes a batch's results once it is next in order. An error ends the search.
pub(crate) type Pass<'a> = &'a (dyn Fn(u64, Results) -> io::Result<()> + Sync);

/// The output buffer for one batch. Each thread uses its own clone.
#[derive(Clone)]
pub(crate) struct Spool<'a> {
    buffer: Buffer,
    results: Results,
    number: u64,
    limit: usize,
    pass: Pass<'a>,
    left: bool,
}

impl<'a> Spool<'a> {
    /// Creates a spool that buffers about `limit` bytes.
    pub(crate) fn new(buffer: Buffer, limit: usize, pass: Pass<'a>) -> Self {
        Spool {
            buffer,
            results: Results::default(),
            number: 0,
            limit,
            pass,
            left: false,
        }
    }

    pub(crate) fn begin(&mut self, number: u64) {
        self.buffer.clear();
        (self.results, self.number, self.left) = (Results::default(), number, false);
    }

    /// Ends a haystack, or what comes between two.
    pub(crate) fn end(&mut self, matched: bool, messages: Vec<Message>) {
        self.results.add(self.buffer.len(), matched, messages);
    }

    pub(crate) fn take(&mut self) -> Results {
        let mut results = std::mem::take(&mut self.results);
        results.print(self.buffer.as_slice());
        self.buffer.clear();
        results
    }

    /// Returns whether output has failed or was stopped.
    pub(crate) fn is_closed(&self) -> bool {
        self.left
    }

    fn pass_on(&mut self) -> io::Result<()> {
        self.end(false, Vec::new());
        let results = self.take();
        let passed = (self.pass)(self.number, results);
        self.left |= passed.is_err();
        passed
    }
}

impl Write for Spool<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() >= self.limit {
            self.pass_on()?;
        }
        self.buffer.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl WriteColor for Spool<'_> {
    fn supports_color(&self) -> bool {
        self.buffer.supports_color()
    }

    fn supports_hyperlinks(&self) -> bool {
        self.buffer.supports_hyperlinks()
    }

    fn set_color(&mut self, spec: &ColorSpec) -> io::Result<()> {
        self.buffer.set_color(spec)
    }

    fn set_hyperlink(&mut self, link: &HyperlinkSpec<'_>) -> io::Result<()> {
        self.buffer.set_hyperlink(link)
    }

    fn reset(&mut self) -> io::Result<()> {
        self.buffer.reset()
    }

    fn is_synchronous(&self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::parse;
    use crate::plan::Plan;
    use crate::report::Report;
    use crate::sorted_writer::SortedWriter;
    use std::sync::Mutex;

    #[test]
    fn what_is_too_much_goes_out_before_the_end_and_nothing_is_lost() {
        let plan = Plan::new(parse(["--heading", "x", "src"].map(Into::into).into_iter()).unwrap()).unwrap();
        let (report, mut out) = (Report::new("test"), Vec::new());
        {
            let sheet = Mutex::new(SortedWriter::new(&plan, &mut out));
            let passed = Mutex::new(Vec::new());
            let pass = |number, results: Results| {
                passed.lock().unwrap().push((number, results.size() < 200));
                sheet.lock().unwrap().write(results, &report)
            };
            let mut spool = Spool::new(Buffer::no_color(), 10, &pass);
            spool.begin(7);
            spool.write_all(b"\nfirst\n").unwrap();
            spool.end(true, Vec::new());
            for _ in 0..5 {
                spool.write_all(b"\nsecond\n").unwrap();
            }
            spool.end(true, Vec::new());
            assert_eq!(*passed.lock().unwrap(), [(7, true); 2]);
            sheet.lock().unwrap().write(spool.take(), &report).unwrap();
            assert!(sheet.lock().unwrap().matched && !spool.is_closed());
            sheet.into_inner().unwrap().end(b"").unwrap();
        }
        assert_eq!(out, ["first\n".to_owned(), "\nsecond\n".repeat(5)].concat().as_bytes());
    }

    #[test]
    fn nothing_more_is_printed_when_nobody_wants_it() {
        let pass = |_, _| Err(io::ErrorKind::BrokenPipe.into());
        let mut spool = Spool::new(Buffer::no_color(), 1, &pass);
        spool.begin(0);
        spool.write_all(b"one").unwrap();
        assert!(spool.write_all(b"two").is_err() && spool.is_closed());
    }
}
