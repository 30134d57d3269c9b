//! A merge sort that consults its comparator as V8 does: a later item goes first if `compare(later, earlier) < 0`.
//!
//! Many comparators never return 0, as in `a > b ? 1 : -1`. QuickJS's own sort would put their ties in another order.

use rquickjs::{Coerced, Ctx, Exception, Function, Object, Result, Value, function::Func, qjs};

use crate::runtime::{Reservation, is_over_limit};

/// The number of elements after which the limits are checked while no JavaScript runs.
const CHECK_INTERVAL: u32 = 1 << 16;

pub(super) fn register(native: &Object<'_>) -> Result<()> {
    native.set("sort", Func::from(sort))
}

/// Sorts an array in place. As the language requires, `undefined` goes last, and holes after it.
fn sort<'js>(ctx: Ctx<'js>, array: Object<'js>, length: u32, compare: Function<'js>) -> Result<()> {
    let check = |index: u32| {
        if index % CHECK_INTERVAL == CHECK_INTERVAL - 1 && is_over_limit() {
            return Err(Exception::throw_internal(&ctx, "interrupted"));
        }
        Ok(())
    };
    let (mut items, mut present) = (Vec::new(), 0);
    for index in 0..length {
        check(index)?;
        let item: Value<'js> = array.get(index)?;
        present += u32::from(!item.is_undefined() || array.contains_key(index)?);
        if !item.is_undefined() {
            items.push(item);
        }
    }
    let _memory = Reservation::new(items.len() * (size_of::<Value<'js>>() + 2 * size_of::<&Value<'js>>()));
    let mut order = Vec::from_iter(&items);
    merge_sort(&mut order, &mut Vec::new(), &compare)?;
    let undefined = Value::new_undefined(ctx.clone());
    for index in 0..present {
        array.set(index, *order.get(index as usize).unwrap_or(&&undefined))?;
    }
    (present..length).try_for_each(|index| check(index).and_then(|()| array.remove(index)))
}

fn merge_sort<'a, 'js>(
    items: &mut [&'a Value<'js>],
    spare: &mut Vec<&'a Value<'js>>,
    compare: &Function<'js>,
) -> Result<()> {
    let middle = items.len() / 2;
    if middle == 0 {
        return Ok(());
    }
    merge_sort(&mut items[..middle], spare, compare)?;
    merge_sort(&mut items[middle..], spare, compare)?;
    spare.clear();
    spare.extend_from_slice(&items[..middle]);
    let (mut next, mut later) = (0, middle);
    for &earlier in spare.iter() {
        while later < items.len() && goes_first(compare, items[later], earlier)? {
            items[next] = items[later];
            (next, later) = (next + 1, later + 1);
        }
        items[next] = earlier;
        next += 1;
    }
    Ok(())
}

/// Calls the comparator without the copies that `Function::call` makes of its arguments.
#[allow(unsafe_code)]
fn goes_first<'js>(compare: &Function<'js>, later: &Value<'js>, earlier: &Value<'js>) -> Result<bool> {
    let (ctx, mut arguments) = (compare.ctx(), [later.as_raw(), earlier.as_raw()]);
    let (context, function) = (ctx.as_raw().as_ptr(), compare.as_raw());
    // SAFETY: the context is alive and locked by this thread. The call borrows its arguments, and its result is owned.
    let order = unsafe {
        let order = qjs::JS_Call(context, function, qjs::JS_UNDEFINED, 2, arguments.as_mut_ptr());
        if qjs::JS_IsException(order) {
            return Err(rquickjs::Error::Exception);
        }
        Value::from_raw(ctx.clone(), order)
    };
    match order.as_number() {
        Some(number) => Ok(number < 0.0),
        None => order.get().map(|Coerced::<f64>(number)| number < 0.0),
    }
}
