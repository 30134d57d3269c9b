//! Native functions of `encoding.js`.

use encoding_rs::{DecoderResult, Encoding, UTF_8};
use rquickjs::{
    Ctx, Function, Object, Result,
    function::{Func, MutFn},
};

use crate::runtime::{Binary, Text};

pub(super) fn register(native: &Object<'_>) -> Result<()> {
    native.set("encodingName", Func::from(encoding_name))?;
    native.set("createDecoder", Func::from(create_decoder))
}

fn encoding_name(label: Text) -> Option<String> {
    Encoding::for_label_no_replacement(label.0.as_bytes()).map(|encoding| encoding.name().to_ascii_lowercase())
}

/// Returns `step(bytes, isLast)`, which returns text, or `undefined` on a fatal error. After an error or the last
/// chunk it must not be called again.
fn create_decoder<'js>(ctx: Ctx<'js>, name: String, fatal: bool, keep_bom: bool) -> Result<Function<'js>> {
    let encoding = Encoding::for_label(name.as_bytes()).unwrap_or(UTF_8);
    let mut decoder = if keep_bom {
        encoding.new_decoder_without_bom_handling()
    } else {
        encoding.new_decoder_with_bom_removal()
    };
    let step = move |Binary(bytes): Binary, is_last: bool| {
        let mut text = String::with_capacity(decoder.max_utf8_buffer_length(bytes.len())?);
        if !fatal {
            _ = decoder.decode_to_string(&bytes, &mut text, is_last);
            return Some(text);
        }
        let (result, _) = decoder.decode_to_string_without_replacement(&bytes, &mut text, is_last);
        (result == DecoderResult::InputEmpty).then_some(text)
    };
    Function::new(ctx, MutFn::new(step))
}
