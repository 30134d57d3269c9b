//! Converts values between JavaScript and WebAssembly.

use std::{mem, sync::Arc};

use parking_lot::Mutex;
use rquickjs::{BigInt, Coerced, Exception, FromJs, Object, Result, Undefined, Value};
use wasmtime::{Extern, ExternRef, HeapTopType, RefType, Val, ValType};

use super::{
    exception::{Failure, Outcome},
    store::Access,
};
use crate::runtime::free_memory;

/// wasmtime collects only when its own heap is full, and cannot see how large the JavaScript values are. So it is made
/// to collect after this many new references, or after the JavaScript heap has grown by this much.
const MAX_NEW_REFERENCES: usize = 1024;
const MAX_HEAP_GROWTH_BYTES: usize = 2 << 20;

/// The slots of the host's `references`, which hold the values of `externref`s and the imported functions.
#[derive(Default)]
pub(super) struct References {
    slot_count: u32,
    free: Vec<u32>,
    /// The slots that wasmtime has dropped, and that still hold their values.
    dropped: Arc<Mutex<Vec<u32>>>,
    new_count: usize,
    /// The most memory that was free since the last collection.
    peak_free_memory: usize,
}

/// A JavaScript value that wasmtime owns.
pub(super) struct Reference {
    slot: u32,
    dropped: Arc<Mutex<Vec<u32>>>,
}

impl Reference {
    pub(super) fn new<'js>(access: &mut Access<'_, 'js>, value: Value<'js>) -> Result<Self> {
        let references = &mut access.store.data_mut().references;
        let slot = references.free.pop().unwrap_or(references.slot_count);
        references.slot_count = references.slot_count.max(slot + 1);
        references.new_count += 1;
        let dropped = Arc::clone(&references.dropped);
        slots(&access.host)?.set(slot, value)?;
        Ok(Reference { slot, dropped })
    }

    pub(super) fn get<'js, T: FromJs<'js>>(&self, host: &Object<'js>) -> Result<T> {
        slots(host)?.get(self.slot)
    }
}

impl Drop for Reference {
    fn drop(&mut self) {
        self.dropped.lock().push(self.slot);
    }
}

fn slots<'js>(host: &Object<'js>) -> Result<Object<'js>> {
    host.get("references")
}

/// Lets QuickJS free the values that WebAssembly no longer refers to, if enough may have accumulated.
pub(super) fn release_references(access: &mut Access<'_, '_>) -> Result<()> {
    let free = free_memory();
    let references = &mut access.store.data_mut().references;
    references.peak_free_memory = references.peak_free_memory.max(free);
    let has_heap_grown = references.peak_free_memory - free > MAX_HEAP_GROWTH_BYTES;
    let is_due = references.new_count > MAX_NEW_REFERENCES || (has_heap_grown && references.new_count > 0);
    if !is_due {
        return Ok(());
    }
    references.new_count = 0;
    if let Err(error) = access.store.gc(None) {
        return Err(Exception::throw_internal(access.host.ctx(), &error.to_string()));
    }
    let slots = slots(&access.host)?;
    let references = &mut access.store.data_mut().references;
    let dropped = mem::take(&mut *references.dropped.lock());
    for slot in dropped {
        slots.set(slot, Undefined)?;
        references.free.push(slot);
    }
    references.peak_free_memory = free_memory();
    Ok(())
}

/// Parses a type as the JavaScript API names it.
pub(super) fn parse_type(name: &str) -> Outcome<ValType> {
    Ok(match name {
        "i32" => ValType::I32,
        "i64" => ValType::I64,
        "f32" => ValType::F32,
        "f64" => ValType::F64,
        "externref" => ValType::EXTERNREF,
        "anyfunc" => ValType::FUNCREF,
        _ => return Err(Failure::message(&format!("invalid WebAssembly type `{name}`"))),
    })
}

fn unsupported(access: &Access<'_, '_>, what: &str) -> Failure {
    let message = format!("passing {what} between JavaScript and WebAssembly is unsupported");
    Exception::throw_type(access.host.ctx(), &message).into()
}

pub(super) fn to_wasm<'js>(access: &mut Access<'_, 'js>, value: Value<'js>, ty: &ValType) -> Outcome<Val> {
    let ctx = access.ctx();
    Ok(match ty {
        ValType::I32 => Val::I32(access.run_script(|| Coerced::<i32>::from_js(&ctx, value))?.0),
        ValType::I64 => Val::I64(access.call_host::<BigInt<'js>>("toInt64", (value,))?.to_i64()?),
        ValType::F32 => Val::from(access.run_script(|| Coerced::<f64>::from_js(&ctx, value))?.0 as f32),
        ValType::F64 => Val::from(access.run_script(|| Coerced::<f64>::from_js(&ctx, value))?.0),
        ValType::V128 => return Err(unsupported(access, "a v128")),
        ValType::Ref(ty) => to_reference(access, value, ty)?,
    })
}

fn to_reference<'js>(access: &mut Access<'_, 'js>, value: Value<'js>, ty: &RefType) -> Outcome<Val> {
    if value.is_null() {
        return Ok(Val::null_ref(ty.heap_type()));
    }
    match ty.heap_type().top() {
        HeapTopType::Extern => {
            let reference = Reference::new(access, value)?;
            Ok(ExternRef::new(&mut access.store, reference)?.into())
        }
        HeapTopType::Func => {
            let index = access.call_host("indexOfFunction", (value,))?;
            Ok(access.item(index, Extern::into_func)?.into())
        }
        _ => Err(unsupported(access, &format!("a {ty}"))),
    }
}

/// Converts the value of a new global or table element, where `undefined` stands for the type's default.
pub(super) fn to_wasm_or_default<'js>(access: &mut Access<'_, 'js>, value: Value<'js>, ty: &ValType) -> Outcome<Val> {
    match Val::default_for_ty(ty) {
        Some(default) if value.is_undefined() && !matches!(default, Val::ExternRef(_)) => Ok(default),
        _ => to_wasm(access, value, ty),
    }
}

/// Converts a value for each type. Missing values are `undefined`.
pub(super) fn all_to_wasm<'js>(
    access: &mut Access<'_, 'js>,
    values: Vec<Value<'js>>,
    types: impl Iterator<Item = ValType>,
) -> Outcome<Vec<Val>> {
    let mut values = values.into_iter();
    let mut converted = Vec::new();
    for ty in types {
        let value = values.next().unwrap_or_else(|| Value::new_undefined(access.ctx()));
        converted.push(to_wasm(access, value, &ty)?);
    }
    Ok(converted)
}

pub(super) fn to_js<'js>(access: &mut Access<'_, 'js>, value: &Val) -> Outcome<Value<'js>> {
    let ctx = access.ctx();
    Ok(match value {
        Val::I32(number) => Value::new_int(ctx, *number),
        Val::I64(number) => Value::new_big_int(ctx, *number)?,
        Val::F32(bits) => Value::new_number(ctx, f32::from_bits(*bits).into()),
        Val::F64(bits) => Value::new_number(ctx, f64::from_bits(*bits)),
        Val::FuncRef(None) | Val::ExternRef(None) | Val::AnyRef(None) => Value::new_null(ctx),
        Val::FuncRef(Some(function)) => {
            let index = access.index_of(*function)?;
            access.call_host("functionAt", (index,))?
        }
        Val::ExternRef(Some(external)) => {
            let data = external.to_rooted(&mut access.store)?.data(&access.store)?;
            match data.and_then(|data| data.downcast_ref::<Reference>()) {
                Some(reference) => reference.get(&access.host)?,
                None => return Err(unsupported(access, "a struct or array")),
            }
        }
        Val::V128(_) => return Err(unsupported(access, "a v128")),
        _ => return Err(unsupported(access, "a struct, array or exception reference")),
    })
}

pub(super) fn all_to_js<'js>(access: &mut Access<'_, 'js>, values: &[Val]) -> Outcome<Vec<Value<'js>>> {
    values.iter().map(|value| to_js(access, value)).collect()
}
