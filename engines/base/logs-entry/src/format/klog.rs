//! glog and Kubernetes' klog: `E0304 15:00:00.000000 1 main.go:12] text`.

use std::borrow::Cow;

use super::fields::{Field, Parsed, typed};
use super::{Quick, level, logfmt};
use crate::stamp;

pub(super) fn quick(line: &[u8]) -> Option<Quick> {
    let level = level::letter(*line.first()?)?;
    let (stamp, end) = stamp::glog(&line[1..])?;
    (line.get(1 + end) == Some(&b' ')).then(|| Quick::new(Some(stamp), level))
}

pub(super) fn fields<'a>(line: &'a str) -> Option<Parsed<'a>> {
    let (_, end) = stamp::glog(line.as_bytes().get(1..)?)?;
    let rest = line.get(1 + end..)?;
    let close = rest.find("] ").map(|n| 1 + end + n)?;
    let head = line.get(1 + end..close)?;
    let mut fields = Vec::with_capacity(4);
    let mut push = |name: &'static str, text: &'a str, span| {
        fields.push(Field {
            name: Cow::Borrowed(name),
            value: typed(text),
            span: Some(span),
        });
    };
    let tid = head.trim_start().split(' ').next()?;
    let at = 1 + end + head.find(tid)?;
    push("tid", tid, at..at + tid.len());
    if let Some((file, number)) = head.rsplit(' ').next()?.rsplit_once(':') {
        let at = close - number.len();
        push("file", file, at - 1 - file.len()..at - 1);
        push("line", number, at..close);
    }
    let mut body = close + 2..line.len();
    let mut more = Vec::new();
    // Structured klog: `"message" key="value"`.
    if line[body.clone()].starts_with('"') {
        let from = body.start;
        if let Some(end) = line[from + 1..].find('"').map(|n| from + 1 + n) {
            body = from + 1..end;
            logfmt::pairs(line, end + 1, &mut |key, value, span| {
                more.push(Field {
                    name: Cow::Borrowed(key),
                    value: typed(value),
                    span: Some(span),
                });
                true
            });
        }
    }
    fields.append(&mut more);
    Some(Parsed {
        fields,
        body,
        unescaped: None,
    })
}
