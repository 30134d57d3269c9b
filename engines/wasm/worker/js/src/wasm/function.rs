//! Calls from JavaScript to WebAssembly and back.

use rquickjs::{Function, IntoJs, Object, Result, Value, function::Rest};
use wasmtime::{AsContextMut, Extern, Func, FuncType, Val};

use super::{
    exception::Outcome,
    limiter::LimitError,
    store::{Access, ITEM_BYTES, enter, reenter},
    value::{self, Reference},
};
use crate::runtime::{is_over_limit, scope};

/// Calls an exported function. Several results are returned as an array.
pub(super) fn call<'js>(host: Object<'js>, index: usize, arguments: Vec<Value<'js>>) -> Result<Value<'js>> {
    enter(&host, "TypeError", |access| {
        // QuickJS checks the limits once in thousands of calls, which is too rare for slow ones.
        if is_over_limit() {
            return Err(wasmtime::Error::from(LimitError).into());
        }
        let function = access.item(index, Extern::into_func)?;
        let ty = function.ty(&access.store);
        let parameters = value::all_to_wasm(access, arguments, ty.params())?;
        let mut results = vec![Val::I32(0); ty.results().len()];
        // A long call must not delay the responses that are ready.
        scope::flush();
        function.call(&mut access.store, &parameters, &mut results)?;
        match results.as_slice() {
            [] => Ok(Value::new_undefined(access.ctx())),
            [result] => value::to_js(access, result),
            results => Ok(value::all_to_js(access, results)?.into_js(host.ctx())?),
        }
    })
}

/// Returns the number of a function's parameters.
pub(super) fn arity(host: Object<'_>, index: usize) -> Result<usize> {
    let ty = type_of(&host, index)?;
    let count = ty.params().len();
    Ok(count)
}

fn type_of(host: &Object<'_>, index: usize) -> Result<FuncType> {
    enter(host, "TypeError", |access| {
        Ok(access.item(index, Extern::into_func)?.ty(&access.store))
    })
}

/// Adds a function that calls `callee`, which is the function at `index` of another store. Returns its index.
pub(super) fn copy<'js>(host: Object<'js>, origin: Object<'js>, index: usize, callee: Value<'js>) -> Result<usize> {
    let ty = type_of(&origin, index)?;
    enter(&host, "TypeError", |access| {
        let function = import(access, ty, callee)?;
        access.index_of(function)
    })
}

/// Returns a WebAssembly function that calls a JavaScript one.
pub(super) fn import<'js>(access: &mut Access<'_, 'js>, ty: FuncType, callee: Value<'js>) -> Outcome<Func> {
    access.store.data_mut().limiter.charge(ITEM_BYTES)?;
    let callee = Reference::new(access, callee)?;
    let signature = ty.clone();
    let function = Func::new(&mut access.store, ty, move |mut caller, parameters, results| {
        reenter(caller.as_context_mut(), |access| {
            call_import(access, &callee, &signature, parameters, results)
        })
    });
    Ok(function)
}

fn call_import<'js>(
    access: &mut Access<'_, 'js>,
    callee: &Reference,
    ty: &FuncType,
    parameters: &[Val],
    results: &mut [Val],
) -> Outcome<()> {
    access.update_host()?;
    let callee: Function<'js> = callee.get(&access.host)?;
    let arguments = value::all_to_js(access, parameters)?;
    let returned: Value<'js> = access.run_script(|| callee.call((Rest(arguments),)))?;
    let values: Vec<Value<'js>> = match results.len() {
        0 | 1 => vec![returned],
        count => access.call_host("toResults", (returned, count))?,
    };
    for (result, value) in results
        .iter_mut()
        .zip(value::all_to_wasm(access, values, ty.results())?)
    {
        *result = value;
    }
    Ok(())
}
