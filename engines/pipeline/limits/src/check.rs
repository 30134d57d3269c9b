//! The run-time checks on the values of guarded expressions.

use std::io::{self, Read};

use vrl::value::Value;

use crate::{
    LimitError, MAX_DEPTH, MAX_VALUE_BYTES, MAX_VALUE_DEPTH, check_depth, check_segments, check_size,
    nesting::{bracket_depth, xml_depth},
    yaml,
};

/// The limit on open brackets in text where some of them may be plain characters.
const MAX_OPEN_BRACKETS: usize = 1024;
/// The limit on characters that may start a nested value in the input of a grok filter.
pub(crate) const MAX_GROK_DELIMITERS: usize = 32_768;
/// The limit on the decimal places of `format_number`.
const MAX_SCALE: isize = 1024;
/// The best compression ratio of deflate. That of LZ4 is lower.
const MAX_DEFLATE_RATIO: usize = 1032;
const LZ4_FRAME_MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];

/// A check on one value. Values of an unexpected type pass, so that VRL reports its own error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Check {
    /// No check: the guard only caches the expression's type.
    None,
    /// The first of two operands. The guard of the second checks both.
    FirstOperand,
    /// The second of three operands. The guard of the third gets the first two as an array.
    SecondOperand,
    /// The pattern of `replace`, after the text and the replacement.
    ReplacePattern,
    /// The separator of `join`, after the array.
    JoinSeparator,
    /// The right operand of `*`, which repeats strings.
    Factor,
    /// The separator of `unflatten`, after the object.
    Separator,
    /// The object of `unflatten` with the default separator.
    DottedKeys,
    /// A value that may grow with each iteration.
    Value,
    Path,
    Xml,
    RubyHash,
    Yaml,
    GrokInput,
    GrokResult,
    Gzip,
    Zlib,
    Zstd,
    Snappy,
    Lz4,
    /// The `prepended_size` flag of `decode_lz4`, after the data.
    Lz4SizeFlag,
    BufferSize,
    Scale,
    /// The only argument of `zip`, which never ends for an empty list.
    ZipArrays,
}

impl Check {
    /// Checks `value`. `first` is the first operand, for checks on two values.
    pub(crate) fn apply(self, value: &Value, first: &Value) -> Result<(), LimitError> {
        match (self, value) {
            (Check::Value | Check::GrokResult, _) => check_value(value, 0, &mut 0),
            (Check::DottedKeys, _) => check_keys(value, ".", 0),
            (Check::Factor, _) => check_repeat(first, value).and(check_repeat(value, first)),
            (Check::ReplacePattern, _) => check_size("the replaced text", inserted_bytes(first, value).unwrap_or(0)),
            (Check::JoinSeparator, _) => check_repeat(value, &first.as_array().map_or(0, <[Value]>::len).into()),
            (Check::Path, Value::Array(path)) => {
                check_segments(path.iter().map(|segment| segment.as_integer().unwrap_or(0) as isize))
            }
            (Check::BufferSize, Value::Integer(size)) => check_range("buf_size", *size, MAX_VALUE_BYTES as isize),
            (Check::Scale, Value::Integer(scale)) => check_range("scale", *scale, MAX_SCALE),
            (Check::ZipArrays, Value::Array(arrays)) if arrays.is_empty() => {
                check_size("the zip of an empty list", usize::MAX)
            }
            (Check::Lz4SizeFlag, Value::Boolean(true)) => match first.as_bytes().and_then(|data| data.first_chunk()) {
                Some(&LZ4_FRAME_MAGIC) | None => Ok(()),
                Some(size) => check_decompressed_size(u32::from_le_bytes(*size) as usize),
            },
            _ => value
                .as_bytes()
                .map_or(Ok(()), |bytes| self.apply_to_bytes(bytes, first)),
        }
    }

    fn apply_to_bytes(self, bytes: &[u8], first: &Value) -> Result<(), LimitError> {
        match self {
            Check::Separator => check_keys(first, &String::from_utf8_lossy(bytes), 0),
            Check::Xml => check_depth("the XML", xml_depth(bytes), MAX_DEPTH),
            Check::RubyHash => check_depth("the hash", bracket_depth(bytes), MAX_DEPTH),
            // The parser has this limit too, but takes quadratic time to reach it.
            Check::Yaml if bracket_depth(bytes) > MAX_OPEN_BRACKETS => Err(LimitError::Depth("the YAML", MAX_DEPTH)),
            Check::Yaml => yaml::check_aliases(bytes),
            Check::GrokInput => check_grok_input(bytes),
            Check::Gzip | Check::Zlib | Check::Lz4 if bytes.len() < MAX_VALUE_BYTES / MAX_DEFLATE_RATIO => Ok(()),
            Check::Gzip => check_stream(flate2::bufread::MultiGzDecoder::new(bytes)),
            Check::Zlib => check_stream(flate2::bufread::ZlibDecoder::new(bytes)),
            Check::Lz4 => check_stream(lz4_flex::frame::FrameDecoder::new(bytes)),
            Check::Zstd => zstd::Decoder::with_buffer(bytes).map_or(Ok(()), check_stream),
            Check::Snappy => check_decompressed_size(snap::raw::decompress_len(bytes).unwrap_or(0)),
            _ => Ok(()),
        }
    }
}

pub(crate) fn check_range(subject: &'static str, value: i64, max: isize) -> Result<(), LimitError> {
    if !(0..=max as i64).contains(&value) {
        return Err(LimitError::Range(subject, 0, max));
    }
    Ok(())
}

fn check_repeat(text: &Value, count: &Value) -> Result<(), LimitError> {
    let count = usize::try_from(count.as_integer().unwrap_or(0)).unwrap_or(0);
    check_size(
        "the repeated string",
        text.as_bytes().map_or(0, |text| text.len().saturating_mul(count)),
    )
}

/// Returns the bytes that `replace` would insert, or nothing if they cannot reach the limit.
fn inserted_bytes(operands: &Value, pattern: &Value) -> Option<usize> {
    let [text, with] = operands.as_array()? else {
        return None;
    };
    let each = with.as_bytes()?.len();
    if text.as_bytes()?.len().saturating_mul(each) < MAX_VALUE_BYTES {
        return None;
    }
    let text = text.to_str_lossy()?;
    let matches = match pattern {
        Value::Regex(regex) => regex.find_iter(&text).count(),
        _ => text.matches(&*pattern.to_str_lossy()?).count(),
    };
    Some(matches.saturating_mul(each))
}

fn check_value(value: &Value, depth: usize, bytes: &mut usize) -> Result<(), LimitError> {
    *bytes += size_of::<Value>() + value.as_bytes().map_or(0, |text| text.len());
    check_depth("the value", depth, MAX_VALUE_DEPTH)?;
    check_size("the value", *bytes)?;
    match value {
        Value::Array(items) => items.iter().try_for_each(|item| check_value(item, depth + 1, bytes)),
        Value::Object(fields) => fields.iter().try_for_each(|(key, field)| {
            *bytes += key.len();
            check_value(field, depth + 1, bytes)
        }),
        _ => Ok(()),
    }
}

/// Checks the depth that an object has once its keys are split.
fn check_keys(value: &Value, separator: &str, depth: usize) -> Result<(), LimitError> {
    const SUBJECT: &str = "the unflattened object";
    let Value::Object(fields) = value else { return Ok(()) };
    if separator.is_empty() && fields.len() > 1 {
        // The keys share an endless prefix of empty segments.
        return Err(LimitError::Depth(SUBJECT, MAX_DEPTH));
    }
    fields.iter().try_for_each(|(key, field)| {
        let depth = depth + key.split(separator).count();
        check_depth(SUBJECT, depth, MAX_DEPTH)?;
        check_keys(field, separator, depth)
    })
}

fn check_decompressed_size(bytes: usize) -> Result<(), LimitError> {
    check_size("the decompressed value", bytes)
}

fn check_stream(decoder: impl Read) -> Result<(), LimitError> {
    let size = io::copy(&mut decoder.take(MAX_VALUE_BYTES as u64 + 1), &mut io::sink());
    check_decompressed_size(size.unwrap_or(0) as usize)
}

/// Bounds what grok filters can build from any part of `text`. They read keys as paths, after unescaping them.
fn check_grok_input(text: &[u8]) -> Result<(), LimitError> {
    check_depth("the text", bracket_depth(text), MAX_OPEN_BRACKETS)?;
    let delimiters = text.iter().filter(|byte| b"[{<.\\%\"".contains(byte)).count();
    check_range(
        "the number of brackets, dots, quotes and escapes",
        delimiters as i64,
        MAX_GROK_DELIMITERS as isize,
    )?;
    let is_path_byte = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-@.[]\"'".contains(byte);
    for word in text.split_inclusive(|byte| !is_path_byte(byte)) {
        // A syslog tag such as `sshd[4000000]:` is not a key.
        if word.ends_with(b"=") || word.ends_with(b"\":") {
            for part in word.split(|byte| *byte == b'[').skip(1) {
                let index = str::from_utf8(part)
                    .ok()
                    .and_then(|part| part.split_once(']')?.0.parse().ok());
                check_segments(index.into_iter())?;
            }
        }
    }
    Ok(())
}
