//! SQLite's math functions, which D1 has and the bundled library is built without.

use std::{
    f64::consts::PI,
    ffi::{CStr, c_int},
};

use rusqlite::{Connection, ffi};

/// A name, the number of arguments, and the implementation.
type MathFunction = (&'static CStr, c_int, fn(f64, f64) -> f64);

/// These come first in [`FUNCTIONS`], and return an integer unchanged.
const ROUNDING_FUNCTIONS: usize = 4;

#[rustfmt::skip]
static FUNCTIONS: [MathFunction; 30] = [
    (c"ceil", 1, |x, _| x.ceil()), (c"ceiling", 1, |x, _| x.ceil()), (c"floor", 1, |x, _| x.floor()),
    (c"trunc", 1, |x, _| x.trunc()), (c"sqrt", 1, |x, _| x.sqrt()), (c"exp", 1, |x, _| x.exp()),
    (c"pow", 2, f64::powf), (c"power", 2, f64::powf), (c"mod", 2, |x, y| x % y), (c"pi", 0, |_, _| PI),
    (c"ln", 1, |x, _| positive(x).ln()), (c"log", 1, |x, _| positive(x).log10()),
    (c"log10", 1, |x, _| positive(x).log10()), (c"log2", 1, |x, _| positive(x).log2()),
    (c"log", 2, |base, x| positive(x).ln() / positive(base.ln())),
    (c"sin", 1, |x, _| x.sin()), (c"cos", 1, |x, _| x.cos()), (c"tan", 1, |x, _| x.tan()),
    (c"asin", 1, |x, _| x.asin()), (c"acos", 1, |x, _| x.acos()), (c"atan", 1, |x, _| x.atan()),
    (c"sinh", 1, |x, _| x.sinh()), (c"cosh", 1, |x, _| x.cosh()), (c"tanh", 1, |x, _| x.tanh()),
    (c"asinh", 1, |x, _| x.asinh()), (c"acosh", 1, |x, _| x.acosh()), (c"atanh", 1, |x, _| x.atanh()),
    (c"atan2", 2, f64::atan2), (c"degrees", 1, |x, _| x.to_degrees()), (c"radians", 1, |x, _| x.to_radians()),
];

/// Returns NaN, which SQLite stores as `NULL`, outside the domain of a logarithm.
fn positive(x: f64) -> f64 {
    if x > 0.0 { x } else { f64::NAN }
}

#[allow(unsafe_code)]
pub(crate) fn register(connection: &Connection) -> rusqlite::Result<()> {
    let flags = ffi::SQLITE_UTF8 | ffi::SQLITE_DETERMINISTIC | ffi::SQLITE_INNOCUOUS;
    for (index, (name, arity, _)) in FUNCTIONS.iter().enumerate() {
        let data = std::ptr::without_provenance_mut(index);
        // SAFETY: The connection is open, the name ends with NUL, and the user data is never dereferenced.
        let code = unsafe {
            ffi::sqlite3_create_function_v2(
                connection.handle(),
                name.as_ptr(),
                *arity,
                flags,
                data,
                Some(call),
                None,
                None,
                None,
            )
        };
        if code != ffi::SQLITE_OK {
            return Err(rusqlite::Error::SqliteFailure(ffi::Error::new(code), None));
        }
    }
    Ok(())
}

/// Leaves the result `NULL` unless all arguments are numbers.
#[allow(unsafe_code)]
unsafe extern "C" fn call(context: *mut ffi::sqlite3_context, count: c_int, values: *mut *mut ffi::sqlite3_value) {
    // SAFETY: SQLite passes a valid context and `count` valid values.
    unsafe {
        let index = ffi::sqlite3_user_data(context).addr();
        let mut arguments = [0.0; 2];
        for (position, argument) in arguments.iter_mut().enumerate().take(count as usize) {
            let value = *values.add(position);
            match ffi::sqlite3_value_numeric_type(value) {
                ffi::SQLITE_INTEGER if index < ROUNDING_FUNCTIONS => return ffi::sqlite3_result_value(context, value),
                ffi::SQLITE_INTEGER | ffi::SQLITE_FLOAT => *argument = ffi::sqlite3_value_double(value),
                _ => return,
            }
        }
        ffi::sqlite3_result_double(context, FUNCTIONS[index].2(arguments[0], arguments[1]));
    }
}
