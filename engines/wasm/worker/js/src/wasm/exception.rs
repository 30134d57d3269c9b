//! Errors, traps and exceptions on their way between JavaScript and WebAssembly, and the tags of exceptions.

use rquickjs::{Object, Result, Value};
use wasmtime::{
    ExnRef, ExnRefPre, ExnType, Extern, FrameInfo, FuncType, Tag, TagType, ThrownException, Trap, Val, WasmBacktrace,
};

use super::{
    store::{Access, enter},
    value,
};
use crate::runtime::{is_over_limit, thrown};

/// An error of either engine.
pub(super) enum Failure {
    Script(rquickjs::Error),
    Wasm(wasmtime::Error),
}

pub(super) type Outcome<T> = std::result::Result<T, Failure>;

impl Failure {
    pub(super) fn message(text: &str) -> Self {
        Failure::Wasm(wasmtime::Error::msg(text.to_owned()))
    }
}

impl From<rquickjs::Error> for Failure {
    fn from(error: rquickjs::Error) -> Self {
        Failure::Script(error)
    }
}

impl From<wasmtime::Error> for Failure {
    fn from(error: wasmtime::Error) -> Self {
        Failure::Wasm(error)
    }
}

/// The trap that unwinds WebAssembly frames while QuickJS holds an exception that they must not catch.
#[derive(Debug, thiserror::Error)]
#[error("a JavaScript exception is pending")]
struct PendingException;

/// Returns the value that JavaScript catches for a failure.
pub(super) fn to_js<'js>(access: &mut Access<'_, 'js>, failure: Failure, error_class: &str) -> Value<'js> {
    let created = match failure {
        Failure::Script(error) => Err(Failure::Script(error)),
        Failure::Wasm(error) => create_error(access, &error, error_class),
    };
    let ctx = access.ctx();
    created.unwrap_or_else(|failure| match failure {
        Failure::Script(error) => thrown(&ctx, error),
        Failure::Wasm(error) => thrown(&ctx, rquickjs::Exception::throw_internal(&ctx, &error.to_string())),
    })
}

fn create_error<'js>(access: &mut Access<'_, 'js>, error: &wasmtime::Error, error_class: &str) -> Outcome<Value<'js>> {
    if error.is::<PendingException>() {
        return Err(rquickjs::Error::Exception.into());
    } else if is_over_limit() {
        return Ok(access.call_host("interrupt", ())?);
    } else if error.is::<ThrownException>()
        && let Some(exception) = access.store.take_pending_exception()
    {
        let tag = exception.tag(&mut access.store)?;
        let index = access.index_of(tag)?;
        let fields: Vec<Val> = exception.fields(&mut access.store)?.collect();
        let payload = value::all_to_js(access, &fields)?;
        return Ok(access.call_host("decodeException", (index, payload))?);
    }
    // These are V8's words, which programs look for.
    let (class, message) = match error.downcast_ref::<Trap>() {
        Some(Trap::StackOverflow) => ("RangeError", "Maximum call stack size exceeded".to_owned()),
        Some(Trap::UnreachableCodeReached) => ("RuntimeError", "unreachable".to_owned()),
        Some(Trap::MemoryOutOfBounds) => ("RuntimeError", "memory access out of bounds".to_owned()),
        Some(Trap::IntegerDivisionByZero) => ("RuntimeError", "divide by zero".to_owned()),
        Some(trap) => ("RuntimeError", trap.to_string().replace("wasm trap: ", "")),
        None => return Ok(access.call_host("createError", (error_class, format!("{error:#}")))?),
    };
    let frames = error.downcast_ref::<WasmBacktrace>().map(WasmBacktrace::frames);
    let frames: String = frames.unwrap_or_default().iter().map(describe_frame).collect();
    Ok(access.call_host("createTrap", (class, message, frames))?)
}

fn describe_frame(frame: &FrameInfo) -> String {
    let position = format!("wasm-function[{}]", frame.func_index());
    match frame.func_name() {
        Some(name) => format!("\n    at {name} ({position})"),
        None => format!("\n    at {position}"),
    }
}

/// Returns the error with which an imported function ends. WebAssembly can catch it, unless it is a trap or an overrun.
pub(super) fn to_wasm(access: &mut Access<'_, '_>, failure: Failure) -> wasmtime::Error {
    let ctx = access.ctx();
    let exception = match failure {
        Failure::Script(error) => thrown(&ctx, error),
        Failure::Wasm(error) => return error,
    };
    if !is_over_limit() {
        match throw_in_wasm(access, exception.clone()) {
            Err(Failure::Wasm(error)) => return error,
            Err(Failure::Script(error)) => drop(thrown(&ctx, error)),
            Ok(()) => {}
        }
    }
    ctx.throw(exception);
    PendingException.into()
}

/// Fails with wasmtime's error for a thrown exception. Succeeds if `exception` stands for a trap.
fn throw_in_wasm<'js>(access: &mut Access<'_, 'js>, exception: Value<'js>) -> Outcome<()> {
    let Some(encoded) = access.call_host::<Option<Object<'js>>>("encodeException", (exception,))? else {
        return Ok(());
    };
    let tag = access.item(encoded.get("index")?, Extern::into_tag)?;
    let ty = tag.ty(&access.store);
    let fields = value::all_to_wasm(access, encoded.get("payload")?, ty.ty().params())?;
    let allocator = ExnRefPre::new(&mut access.store, ExnType::from_tag_type(&ty)?);
    let exception = ExnRef::new(&mut access.store, &allocator, &tag, &fields)?;
    Ok(access.store.throw::<()>(exception)?)
}

/// Returns the index of a new tag.
pub(super) fn create_tag(host: Object<'_>, parameters: Vec<String>) -> Result<usize> {
    enter(&host, "TypeError", |access| {
        let types = parameters.iter().map(|name| value::parse_type(name));
        let types = types.collect::<Outcome<Vec<_>>>()?;
        let ty = TagType::new(FuncType::new(access.store.engine(), types, []));
        let tag = Tag::new(&mut access.store, &ty)?;
        access.index_of(tag)
    })
}

/// Adds a tag that stands for the one at `index` of another store. Returns its index.
pub(super) fn copy_tag<'js>(host: Object<'js>, origin: Object<'js>, index: usize) -> Result<usize> {
    let ty = enter(&origin, "TypeError", |access| {
        Ok(access.item(index, Extern::into_tag)?.ty(&access.store))
    })?;
    enter(&host, "TypeError", |access| {
        let tag = Tag::new(&mut access.store, &ty)?;
        access.index_of(tag)
    })
}
