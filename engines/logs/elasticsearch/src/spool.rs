//! Reverses the order of pages through a temporary file, so that memory stays flat.

use std::{
    fs::File,
    io::{self, Write},
    ops::Range,
    os::unix::fs::FileExt,
};

use crate::Error;

/// Pages of lines in an unnamed file.
pub(crate) struct PageSpool {
    file: File,
    pages: Vec<Range<u64>>,
}

impl PageSpool {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(PageSpool {
            file: tempfile::tempfile()?,
            pages: Vec::new(),
        })
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.pages.last().map_or(0, |page| page.end)
    }

    pub(crate) fn push(&mut self, page: &[u8]) -> io::Result<()> {
        let start = self.bytes();
        self.file.write_all_at(page, start)?;
        self.pages.push(start..start + page.len() as u64);
        Ok(())
    }

    /// Writes the pages, the last one first.
    pub(crate) fn write_reversed(self, out: &mut dyn Write) -> Result<(), Error> {
        let mut buffer = Vec::new();
        for page in self.pages.iter().rev() {
            buffer.resize((page.end - page.start) as usize, 0);
            self.file.read_exact_at(&mut buffer, page.start).map_err(Error::Spool)?;
            out.write_all(&buffer).map_err(Error::Output)?;
        }
        Ok(())
    }
}
