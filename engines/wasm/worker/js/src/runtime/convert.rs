//! Strings and bytes as arguments and results of native functions.

use rquickjs::{Coerced, Ctx, Exception, FromJs, IntoJs, Result, TypedArray, Value};

/// Bytes that are copied from a `Uint8Array`, or to a new one that counts towards the memory limit.
pub(crate) struct Binary(pub(crate) Vec<u8>);

impl<'js> FromJs<'js> for Binary {
    #[allow(unsafe_code)]
    fn from_js(ctx: &Ctx<'js>, value: Value<'js>) -> Result<Self> {
        let array = TypedArray::<u8>::from_js(ctx, value)?;
        // SAFETY: no JavaScript runs before the bytes are copied, so the buffer cannot be detached or resized.
        match unsafe { array.as_bytes() } {
            // QuickJS checks the limits once in thousands of calls, which is too rare for slow ones.
            Some(bytes) if bytes.len() > 4096 && super::is_over_limit() => {
                Err(Exception::throw_internal(ctx, "interrupted"))
            }
            Some(bytes) => Ok(Binary(bytes.to_vec())),
            None => Err(Exception::throw_type(ctx, "ArrayBuffer is detached")),
        }
    }
}

impl<'js> IntoJs<'js> for Binary {
    fn into_js(self, ctx: &Ctx<'js>) -> Result<Value<'js>> {
        TypedArray::<u8>::new_copy(ctx.clone(), self.0).map(TypedArray::into_value)
    }
}

/// Any value as a string. Unlike with `String`, a lone surrogate becomes U+FFFD instead of an error.
pub(crate) struct Text(pub(crate) String);

impl<'js> FromJs<'js> for Text {
    fn from_js(ctx: &Ctx<'js>, value: Value<'js>) -> Result<Self> {
        let string = Coerced::<rquickjs::String<'js>>::from_js(ctx, value)?.0.to_cstring()?;
        if let Ok(text) = str::from_utf8(string.as_bytes()) {
            return Ok(Text(text.to_owned()));
        }
        // A surrogate is three invalid bytes, and only the first is 0xED.
        let mut text = String::with_capacity(string.len());
        for chunk in string.as_bytes().utf8_chunks() {
            text.push_str(chunk.valid());
            if chunk.invalid().first() == Some(&0xED) {
                text.push(char::REPLACEMENT_CHARACTER);
            }
        }
        Ok(Text(text))
    }
}
