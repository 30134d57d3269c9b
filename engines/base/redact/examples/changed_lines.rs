//! Prints the lines of standard input in which a secret is found, with each secret in «», to check rules on real text.

use std::io::{self, Read as _, Write as _};

fn main() -> io::Result<()> {
    let mut text = Vec::new();
    io::stdin().read_to_end(&mut text)?;
    let started = std::time::Instant::now();
    let found = qd_redact::Redactor::default().find(&text);
    let (elapsed, lines) = (started.elapsed(), memchr::memchr_iter(b'\n', &text).count());
    let mut out = io::BufWriter::new(io::stdout());
    for span in &found {
        let before = text[span.start.saturating_sub(60)..span.start]
            .rsplit(|b| *b == b'\n')
            .next();
        let after = text[span.end..text.len().min(span.end + 20)]
            .split(|b| *b == b'\n')
            .next();
        let [before, secret, after] =
            [before, text.get(span.clone()), after].map(|part| part.unwrap_or_default().escape_ascii());
        writeln!(out, "{before}«{secret}»{after}")?;
    }
    writeln!(
        io::stderr(),
        "{} secrets in {lines} lines, {} bytes, {elapsed:?}",
        found.len(),
        text.len()
    )?;
    out.flush()
}
