//! The native functions of a D1 database.

use std::rc::Rc;

use qd_worker_storage::{Database, Query, QueryResult, Value as SqlValue};
use rquickjs::{Array, Ctx, FromJs, IntoJs, Object, Result, Value, convert::List, function::Func};

use super::{StorageResult, Store};
use crate::runtime::{Binary, Reservation, Text, is_over_limit};

/// Returns the object that `d1.js` calls. Its functions return the message of an error instead of throwing it.
pub(super) fn natives<'js>(ctx: &Ctx<'js>, store: Rc<Store<Database>>) -> Result<Object<'js>> {
    let natives = Object::new(ctx.clone())?;
    let shared = Rc::clone(&store);
    let batch = move |ctx: Ctx<'js>, statements: Array<'js>| {
        let (mut queries, mut reservations) = (Vec::new(), Vec::new());
        for statement in statements.iter() {
            let List((Text(sql), values)): List<(Text, Array<'js>)> = statement?;
            // A batch can repeat one large statement or parameter, and each is a copy.
            reservations.push(Reservation::new(sql.len()));
            let mut params = Vec::new();
            for value in values.iter().take_while(|_| !is_over_limit()) {
                let (param, size) = parameter(&ctx, value?)?;
                reservations.push(Reservation::new(size_of::<SqlValue>() + size));
                params.push(param);
            }
            if is_over_limit() {
                return qd_worker_storage::Error::OverBudget.to_string().into_js(&ctx);
            }
            queries.push(Query { sql, params });
        }
        let results = shared.with(|database| database.batch(&queries, is_over_budget));
        outcome(
            &ctx,
            results.map(|results| Vec::from_iter(results.into_iter().map(convert))),
        )
    };
    natives.set("batch", Func::from(batch))?;
    let exec = move |ctx: Ctx<'js>, sql: Text| {
        let summary = |results: Vec<QueryResult>| {
            List((
                results.len(),
                results.iter().map(|result| result.meta.duration).sum::<f64>(),
            ))
        };
        outcome(
            &ctx,
            store
                .with(|database| database.exec(&sql.0, is_over_budget))
                .map(summary),
        )
    };
    natives.set("exec", Func::from(exec))?;
    Ok(natives)
}

fn is_over_budget(bytes: usize) -> bool {
    let _reservation = Reservation::new(bytes);
    is_over_limit()
}

fn outcome<'js>(ctx: &Ctx<'js>, result: StorageResult<impl IntoJs<'js>>) -> Result<Value<'js>> {
    result.map_or_else(|error| error.to_string().into_js(ctx), |value| value.into_js(ctx))
}

/// Returns a parameter and the size of its data. As in D1, every number is bound as a `REAL`.
fn parameter<'js>(ctx: &Ctx<'js>, value: Value<'js>) -> Result<(SqlValue, usize)> {
    if value.is_string() {
        Text::from_js(ctx, value)
            .map(|Text(text)| (text.len(), text))
            .map(|(size, text)| (SqlValue::Text(text), size))
    } else if value.is_object() {
        Binary::from_js(ctx, value)
            .map(|Binary(data)| (data.len(), data))
            .map(|(size, data)| (SqlValue::Blob(data), size))
    } else {
        Ok((value.as_number().map_or(SqlValue::Null, SqlValue::Real), 0))
    }
}

fn convert<'js>(result: QueryResult) -> impl IntoJs<'js> {
    let rows = Vec::from_iter(
        result
            .rows
            .into_iter()
            .map(|row| Vec::from_iter(row.into_iter().map(SqlCell))),
    );
    let meta = result.meta;
    let meta = (
        meta.duration,
        meta.changes as f64,
        meta.last_row_id as f64,
        meta.changed_db,
        meta.size_after as f64,
    );
    List((result.columns, rows, List(meta)))
}

/// A value of a row, which converts as if it had passed through D1's JSON protocol.
struct SqlCell(SqlValue);

impl<'js> IntoJs<'js> for SqlCell {
    fn into_js(self, ctx: &Ctx<'js>) -> Result<Value<'js>> {
        match self.0 {
            SqlValue::Integer(number) => Ok(Value::new_number(ctx.clone(), number as f64)),
            SqlValue::Real(number) if number.is_finite() => Ok(Value::new_number(ctx.clone(), number)),
            SqlValue::Real(_) | SqlValue::Null => Ok(Value::new_null(ctx.clone())),
            SqlValue::Text(text) => text.into_js(ctx),
            SqlValue::Blob(bytes) => bytes.into_js(ctx),
        }
    }
}
