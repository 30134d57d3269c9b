//! The native functions of `Memory`, `Table` and `Global`. Each `create` function returns the new item's index.

use rquickjs::{ArrayBuffer, Object, Result, Value, function::Func};
use wasmtime::{
    Extern, Global, GlobalType, Memory, MemoryTypeBuilder, Mutability, Ref, RefType, Table, TableType, Val, ValType,
};

use super::{
    exception::{Failure, Outcome},
    store::{Access, enter},
    value,
};

pub(super) fn register(native: &Object<'_>) -> Result<()> {
    native.set("createMemory", Func::from(create_memory))?;
    native.set("memoryBuffer", Func::from(memory_buffer))?;
    native.set("memorySize", Func::from(memory_size))?;
    native.set("growMemory", Func::from(grow_memory))?;
    native.set("createTable", Func::from(create_table))?;
    native.set("tableSize", Func::from(table_size))?;
    native.set("getElement", Func::from(get_element))?;
    native.set("setElement", Func::from(set_element))?;
    native.set("growTable", Func::from(grow_table))?;
    native.set("createGlobal", Func::from(create_global))?;
    native.set("isMutable", Func::from(is_mutable))?;
    native.set("getGlobal", Func::from(get_global))?;
    native.set("setGlobal", Func::from(set_global))
}

fn create_memory(host: Object<'_>, pages: u32, maximum: Option<u32>) -> Result<usize> {
    enter(&host, "RangeError", |access| {
        let ty = MemoryTypeBuilder::new()
            .min(pages.into())
            .max(maximum.map(u64::from))
            .build()?;
        let memory = Memory::new(&mut access.store, ty)?;
        access.index_of(memory)
    })
}

fn memory_buffer(host: Object<'_>, index: usize) -> Result<ArrayBuffer<'_>> {
    enter(&host, "TypeError", |access| {
        Ok(access.buffer(access.item(index, Extern::into_memory)?)?)
    })
}

/// Returns the size in bytes.
fn memory_size(host: Object<'_>, index: usize) -> Result<usize> {
    enter(&host, "TypeError", |access| {
        Ok(access.item(index, Extern::into_memory)?.data_size(&access.store))
    })
}

/// Returns the previous size in pages.
fn grow_memory(host: Object<'_>, index: usize, pages: u32) -> Result<u64> {
    enter(&host, "RangeError", |access| {
        let memory = access.item(index, Extern::into_memory)?;
        Ok(memory.grow(&mut access.store, pages.into())?)
    })
}

fn to_element<'js>(access: &mut Access<'_, 'js>, element: Value<'js>, ty: &RefType) -> Outcome<Ref> {
    let element = value::to_wasm_or_default(access, element, &ValType::Ref(ty.clone()))?;
    element.ref_().ok_or_else(|| Failure::message("expected a reference"))
}

fn create_table<'js>(
    host: Object<'js>,
    ty: String,
    size: u32,
    maximum: Option<u32>,
    element: Value<'js>,
) -> Result<usize> {
    enter(&host, "TypeError", |access| {
        let ValType::Ref(ty) = value::parse_type(&ty)? else {
            return Err(Failure::message("invalid element type: expected anyfunc or externref"));
        };
        let element = to_element(access, element, &ty)?;
        let table = Table::new(&mut access.store, TableType::new(ty, size, maximum)?, element)?;
        access.index_of(table)
    })
}

fn table_size(host: Object<'_>, index: usize) -> Result<u64> {
    enter(&host, "TypeError", |access| {
        Ok(access.item(index, Extern::into_table)?.size(&access.store))
    })
}

fn get_element(host: Object<'_>, index: usize, position: u32) -> Result<Value<'_>> {
    enter(&host, "RangeError", |access| {
        let table = access.item(index, Extern::into_table)?;
        let element = table.get(&mut access.store, position.into());
        let element = element.ok_or_else(|| Failure::message("table index out of bounds"))?;
        value::to_js(access, &Val::from(element))
    })
}

fn set_element<'js>(host: Object<'js>, index: usize, position: u32, element: Value<'js>) -> Result<()> {
    enter(&host, "RangeError", |access| {
        let table = access.item(index, Extern::into_table)?;
        let ty = table.ty(&access.store);
        let element = to_element(access, element, ty.element())?;
        Ok(table.set(&mut access.store, position.into(), element)?)
    })
}

/// Returns the previous size.
fn grow_table<'js>(host: Object<'js>, index: usize, count: u32, element: Value<'js>) -> Result<u64> {
    enter(&host, "RangeError", |access| {
        let table = access.item(index, Extern::into_table)?;
        let ty = table.ty(&access.store);
        let element = to_element(access, element, ty.element())?;
        Ok(table.grow(&mut access.store, count.into(), element)?)
    })
}

fn create_global<'js>(host: Object<'js>, ty: String, is_mutable: bool, initial: Value<'js>) -> Result<usize> {
    enter(&host, "TypeError", |access| {
        let ty = value::parse_type(&ty)?;
        let initial = value::to_wasm_or_default(access, initial, &ty)?;
        let mutability = if is_mutable { Mutability::Var } else { Mutability::Const };
        let global = Global::new(&mut access.store, GlobalType::new(ty, mutability), initial)?;
        access.index_of(global)
    })
}

fn is_mutable(host: Object<'_>, index: usize) -> Result<bool> {
    enter(&host, "TypeError", |access| {
        let ty = access.item(index, Extern::into_global)?.ty(&access.store);
        Ok(ty.mutability() == Mutability::Var)
    })
}

fn get_global(host: Object<'_>, index: usize) -> Result<Value<'_>> {
    enter(&host, "TypeError", |access| {
        let current = access.item(index, Extern::into_global)?.get(&mut access.store);
        value::to_js(access, &current)
    })
}

fn set_global<'js>(host: Object<'js>, index: usize, new: Value<'js>) -> Result<()> {
    enter(&host, "TypeError", |access| {
        let global = access.item(index, Extern::into_global)?;
        let ty = global.ty(&access.store);
        let new = value::to_wasm(access, new, ty.content())?;
        Ok(global.set(&mut access.store, new)?)
    })
}
