//! Links and instantiates a module.

use rquickjs::{Object, Result, Value};
use wasmtime::{Extern, ExternType, Global, ImportType, Instance, Mutability, ValType};

use super::{
    exception::{Failure, Outcome},
    function,
    limiter::LimitError,
    module,
    store::{Access, enter},
    value,
};
use crate::runtime::{is_monitored, is_over_limit};

/// The estimated size of an instance is this, plus a quarter of its module for its functions' and globals' entries.
const INSTANCE_BYTES: usize = 4 << 10;

/// Returns the indexes of a new instance's exports. Each import is `{ index }` of an item, or else `{ value }`.
pub(super) fn instantiate<'js>(host: Object<'js>, id: usize, imports: Vec<Object<'js>>) -> Result<Vec<usize>> {
    let (module, module_bytes) = module::find(host.ctx(), id)?;
    enter(&host, "LinkError", |access| {
        if !is_monitored() {
            return Err(Failure::message(
                "cannot run WebAssembly: its CPU limit needs /proc, which is not mounted",
            ));
        }
        let estimate = INSTANCE_BYTES + module_bytes / 4;
        access.store.data_mut().limiter.charge(estimate)?;
        let mut items = Vec::new();
        for (import, given) in module.imports().zip(&imports) {
            items.push(link(access, &import, given)?);
        }
        let instance = Instance::new(&mut access.store, &module, &items)?;
        access.make_interruptible(instance)?;
        // If the limit passed during instantiation, the watchdog may have left without seeing this instance.
        if is_over_limit() {
            return Err(wasmtime::Error::from(LimitError).into());
        }
        if let Some(start) = instance.get_func(&mut access.store, qd_wasm::START_EXPORT) {
            start.call(&mut access.store, &[], &mut [])?;
        }
        let mut indexes = Vec::new();
        for export in module::own_exports(&module) {
            let item = instance.get_export(&mut access.store, export.name());
            let item = item.ok_or_else(|| Failure::message("WebAssembly export not found"))?;
            indexes.push(access.index_of(item)?);
        }
        Ok(indexes)
    })
}

fn link<'js>(access: &mut Access<'_, 'js>, import: &ImportType<'_>, given: &Object<'js>) -> Outcome<Extern> {
    if let Some(index) = given.get::<_, Option<usize>>("index")? {
        return access.item(index, Some);
    }
    let value: Value<'js> = given.get("value")?;
    match import.ty() {
        ExternType::Func(ty) => Ok(function::import(access, ty, value)?.into()),
        ExternType::Global(ty) if ty.mutability() == Mutability::Const && has_type(&value, ty.content()) => {
            let initial = value::to_wasm(access, value, ty.content())?;
            Ok(Global::new(&mut access.store, ty, initial)?.into())
        }
        _ => Err(Failure::message(&format!(
            "invalid import `{}.{}`: expected a WebAssembly.Global of its type",
            import.module(),
            import.name()
        ))),
    }
}

/// Returns whether a value can be imported as a global. Unlike an argument, it is not coerced.
fn has_type(value: &Value<'_>, ty: &ValType) -> bool {
    match ty {
        ValType::I32 | ValType::F32 | ValType::F64 => value.is_number(),
        ValType::I64 => value.is_big_int(),
        ValType::V128 => false,
        ValType::Ref(_) => true,
    }
}
