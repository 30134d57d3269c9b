//! The native functions of a D1 database.

use std::rc::Weak;

use qd_worker_model::NetworkError;
use rquickjs::{Array, Ctx, Exception, FromJs, Function, IntoJs, Object, Result, Value, convert::List, function::Func};

use super::queue::{Outcome, QueryQueue, Work};
use crate::runtime::{Binary, Reservation, Text, is_over_limit, scope};
use crate::storage::{Query, QueryResult, Value as SqlValue};

/// Returns the object that `d1.js` calls. Its functions pass the results, or the message of an error, to a callback.
pub(super) fn natives<'js>(ctx: &Ctx<'js>, queue: Weak<QueryQueue>) -> Result<Object<'js>> {
    let natives = Object::new(ctx.clone())?;
    let shared = Weak::clone(&queue);
    let batch = move |ctx: Ctx<'js>, statements: Array<'js>, callback: Function<'js>| {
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
                return Err(Exception::throw_internal(&ctx, "interrupted"));
            }
            queries.push(Query { sql, params });
        }
        let work: Work = Box::new(move |database, budget| {
            let _memory = reservations;
            database.batch(&queries, budget)
        });
        submit(&shared, work, callback)
    };
    natives.set("batch", Func::from(batch))?;
    let exec = move |Text(sql): Text, callback: Function<'js>| {
        let memory = Reservation::new(sql.len());
        let work: Work = Box::new(move |database, budget| {
            let _memory = memory;
            database.exec(&sql, budget)
        });
        submit(&queue, work, callback)
    };
    natives.set("exec", Func::from(exec))?;
    Ok(natives)
}

fn submit(queue: &Weak<QueryQueue>, work: Work, callback: Function<'_>) -> Result<()> {
    let ctx = callback.ctx().clone();
    // This fails outside a request, where nothing would receive the results.
    scope::outbound(&ctx)?;
    let queue = queue.upgrade().filter(|_| !is_over_limit());
    let queue = queue.ok_or_else(|| Exception::throw_internal(&ctx, "interrupted"))?;
    let failure = |error| Exception::throw_message(&ctx, &format!("cannot start the database's thread: {error}"));
    let outcome = queue.submit(work).map_err(failure)?;
    let stopped = |_| NetworkError("the database's thread stopped".into());
    scope::spawn(callback, async move { outcome.await.map_err(stopped) }).map(drop)
}

impl<'js> IntoJs<'js> for Outcome {
    fn into_js(self, ctx: &Ctx<'js>) -> Result<Value<'js>> {
        // The database's thread cannot record an overrun of the memory limit, and a new reservation does.
        drop((Reservation::new(0), self.memory));
        match self.results {
            Ok(results) => Vec::from_iter(results.into_iter().map(convert)).into_js(ctx),
            Err(message) => message.into_js(ctx),
        }
    }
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
