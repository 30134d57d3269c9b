//! Asks the server for the plan of a session's statement, without running that statement.
//!
//! MySQL and MariaDB explain a connection by its ID. PostgreSQL must be sent the client's text, which is untrusted.

use qd_inspect::sql::Dialect;
use serde::{Deserialize, Serialize};

use super::only_row;
use crate::{
    Result,
    connection::Client,
    model::{Product, Session},
    row::Row,
    statement::Statement,
};

/// The reader cuts a statement after 2,048 bytes, which may be inside a character.
const MIN_TRUNCATED_BYTES: usize = 2045;
const PLANNED_VERBS: [&str; 8] = [
    "select", "insert", "update", "delete", "merge", "with", "values", "table",
];
/// The first release with `GENERIC_PLAN`, as `server_version_num`.
const GENERIC_PLAN_VERSION: f64 = 160_000.0;
const SYSTEM_PATH: &str = "pg_catalog, pg_temp";
const UNDEFINED_TABLE: &str = "42P01";
const UNDEFINED_PARAMETER: &str = "42P02";
const INVALID_CURSOR_DEFINITION: &str = "42P11";

/// Describes the text `$1` and the role `$2`, in the session's database.
///
/// The server cuts a text at a whole character, of up to four bytes, and does not mark that. The session's own
/// `search_path` cannot be read, so the one that it started with stands in.
const PRECONDITIONS: &str = "SELECT current_setting('server_version_num') AS version, \
    octet_length($1::text) >= pg_size_bytes(current_setting('track_activity_query_size')) - 4 AS truncated, \
    pg_has_role(r.oid, 'MEMBER') AS member, \
    NOT r.rolsuper AND r.rolname <> session_user AS confined, \
    NOT pg_is_in_recovery() AND has_database_privilege(r.oid, current_database(), 'TEMP') AS confinable, \
    r.rolsuper AND EXISTS (SELECT FROM pg_shdepend JOIN pg_roles o ON o.oid = refobjid, pg_database d \
    WHERE deptype = 'o' AND NOT o.rolsuper AND datname = current_database() \
    AND (dbid = d.oid OR classid = 'pg_database'::regclass AND objid = d.oid)) AS exposed, \
    coalesce((SELECT substr(setting, 13) FROM pg_db_role_setting, unnest(setconfig) setting \
    WHERE starts_with(setting, 'search_path=') AND setrole IN (0, r.oid) \
    AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())) \
    ORDER BY setrole DESC, setdatabase DESC LIMIT 1), \
    (SELECT boot_val FROM pg_settings WHERE name = 'search_path')) AS path \
    FROM pg_roles r WHERE rolname = $2";

/// Runs `$1` as the role `$2` with the search path `$3`, in a read-only transaction that is rolled back.
///
/// The text is only ever a value, and `FOR … EXECUTE` opens a cursor, which refuses more than one statement. The
/// extended protocol would too, but it demands values for the parameters of a `GENERIC_PLAN`.
macro_rules! plan {
    ($begin:literal, $before_body:literal, $after_body:literal) => {
        concat!(
            $begin,
            "SELECT FROM set_config('qd.statement', $1, true) s, set_config('qd.path', $3, true) p; \
             SELECT FROM set_config('role', $2, true); ",
            $before_body,
            "'DECLARE statement text := current_setting(''qd.statement''); line text; plan text := ''''; BEGIN \
             PERFORM set_config(''search_path'', current_setting(''qd.path''), true); \
             FOR line IN EXECUTE statement LOOP plan := pg_catalog.concat(plan, line, pg_catalog.chr(10)); END LOOP; \
             PERFORM pg_catalog.set_config(''qd.plan'', plan, true); END'; ",
            $after_body,
            "SHOW qd.plan; ROLLBACK"
        )
    };
}

/// The plan for a role that has all of the login's rights anyway.
const PLAN: &str = plan!("BEGIN READ ONLY; ", "DO ", "");
/// The planner evaluates the role's own code, which could undo `SET ROLE`. The server forbids that inside a
/// `SECURITY DEFINER` function, so this creates a temporary one.
const CONFINED_PLAN: &str = plan!(
    "BEGIN READ WRITE; ",
    "CREATE FUNCTION pg_temp.qd_plan() RETURNS void SECURITY DEFINER LANGUAGE plpgsql AS ",
    "SET TRANSACTION READ ONLY; SELECT FROM pg_temp.qd_plan(); "
);

const RUNNING_STATEMENT: &str = "SELECT LEFT(info, 2048) AS query FROM information_schema.PROCESSLIST WHERE id = $1";
/// `ER_NO_SUCH_THREAD`, and MySQL's `ER_EXPLAIN_NOT_SUPPORTED` and MariaDB's `ER_TARGET_NOT_EXPLAINABLE`.
const NO_PLAN_CODES: [&str; 3] = ["1094", "3012", "1933"];
/// The details of one step of a MySQL plan, with their labels.
const STEP_COLUMNS: [(&str, &str); 6] = [
    ("type", "access"),
    ("possible_keys", "possible keys"),
    ("key", "key"),
    ("ref", "compared to"),
    ("rows", "rows"),
    ("filtered", "filtered %"),
];

/// The reason for which a statement is not explained.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ExplainRefusal {
    /// The session has no statement, or its text is not at hand.
    #[error("the text of its statement is not known")]
    NoText,
    /// The server or the reader has cut the text, so it would be another statement.
    #[error("its statement is truncated by track_activity_query_size, or longer than 2 KiB")]
    Truncated,
    /// It is a command such as `VACUUM`.
    #[error("only queries and changes of rows have a plan")]
    NoPlan,
    /// The client has sent several statements at once.
    #[error("its text has several statements")]
    SeveralStatements,
    /// It has parameters, whose values the server does not report.
    #[error("a statement with parameters can be explained only on PostgreSQL 16 and later")]
    HasParameters,
    /// The login may not become the session's role.
    #[error("a statement is planned only as its own role, and this login is not a member of {0}")]
    NotMember(String),
    /// The server is a standby, or the role may not create the temporary function that confines its code.
    #[error("the planner could run code of {0} with this login's rights; log in as {0} to explain it")]
    Unconfined(String),
    /// It is a superuser's, and needs a search path on which other roles could have planted code.
    #[error("other roles own objects here, so a superuser's statement is planned only if it names its tables' schemas")]
    Unqualified,
    /// MySQL has a plan only while the statement runs.
    #[error("the server has a plan only for a query or change of rows that is still running")]
    NotRunning,
}

/// Returns the lines of a statement's plan. They and the errors may have literals, so both are only for the screen.
///
/// On PostgreSQL it takes a second, brief connection, and plans as the session's role.
pub fn explain(client: &mut Client, session: &Session) -> Result<Vec<String>> {
    match super::dialect(client)? {
        Dialect::Postgres => explain_text(client, session),
        Dialect::Mysql => explain_connection(client, session),
    }
}

fn explain_text(client: &Client, session: &Session) -> Result<Vec<String>> {
    let text = plannable_text(session)?;
    // Nothing that the statement's functions leave behind in a session outlives this one.
    let mut client = client.connect_to(&session.database)?;
    let facts = only_row(client.query_with(PRECONDITIONS, &[text, &session.user])?)?;
    let statement = explain_statement(text, &session.user, &facts)?;
    let plan = if facts.is_on("confined") { CONFINED_PLAN } else { PLAN };
    // The session may have set a safe path. On another one, an ordinary role's objects could shadow the system's.
    let is_exposed = facts.is_on("exposed");
    let path = if is_exposed { SYSTEM_PATH } else { facts.text("path") };
    match client.query_with(plan, &[&statement, &session.user, path]) {
        Ok(rows) => {
            let plan = only_row(rows.into_iter().filter(|row| row.has("qd.plan")).collect())?;
            Ok(plan.text("qd.plan").lines().map(str::to_owned).collect())
        }
        Err(error) if is_exposed && error.code() == UNDEFINED_TABLE => Err(ExplainRefusal::Unqualified.into()),
        Err(error) if error.code() == UNDEFINED_PARAMETER => Err(ExplainRefusal::HasParameters.into()),
        Err(error) if error.code() == INVALID_CURSOR_DEFINITION => Err(ExplainRefusal::SeveralStatements.into()),
        Err(error) => Err(error),
    }
}

fn plannable_text(session: &Session) -> std::result::Result<&str, ExplainRefusal> {
    // A text in another encoding has lost characters.
    let is_intact = |text: &&str| !text.trim().is_empty() && !text.contains(char::REPLACEMENT_CHARACTER);
    let text = session.literal_text.as_deref().filter(is_intact);
    let text = text.ok_or(ExplainRefusal::NoText)?;
    let statement = Statement::new(text, Dialect::Postgres);
    let mut words = statement.as_str().split(|c: char| !c.is_ascii_alphabetic());
    let verb = words.find(|word| !word.is_empty()).unwrap_or_default();
    if !PLANNED_VERBS.iter().any(|known| known.eq_ignore_ascii_case(verb)) {
        Err(ExplainRefusal::NoPlan)
    } else if text.len() >= MIN_TRUNCATED_BYTES {
        Err(ExplainRefusal::Truncated)
    } else {
        Ok(text)
    }
}

/// Returns the `EXPLAIN` for a text, if the row of [`PRECONDITIONS`] allows it.
fn explain_statement(text: &str, role: &str, facts: &Row) -> std::result::Result<String, ExplainRefusal> {
    let role = crate::row::quoted(role);
    if facts.text("truncated") != "f" {
        return Err(ExplainRefusal::Truncated);
    } else if !facts.is_on("member") {
        return Err(ExplainRefusal::NotMember(role));
    } else if facts.is_on("confined") && !facts.is_on("confinable") {
        return Err(ExplainRefusal::Unconfined(role));
    }
    let generic = if facts.number("version") >= GENERIC_PLAN_VERSION {
        ", GENERIC_PLAN"
    } else {
        ""
    };
    // After a list of options, the grammar accepts no further one from the text.
    Ok(format!("EXPLAIN (ANALYZE false{generic}) {text}"))
}

fn explain_connection(client: &mut Client, session: &Session) -> Result<Vec<String>> {
    let id = session.id;
    let statement = match client.server().product {
        _ if !session.is_active => return Err(ExplainRefusal::NotRunning.into()),
        Product::MariaDb => format!("SHOW EXPLAIN FOR {id}"),
        _ => format!("EXPLAIN FORMAT=TRADITIONAL FOR CONNECTION {id}"),
    };
    let steps = match client.execute_unchecked(&statement) {
        Err(error) if NO_PLAN_CODES.contains(&error.code()) => Vec::new(),
        other => other?,
    };
    // The connection may have moved on to another statement, whose plan would mislead.
    let running = client.query_with(RUNNING_STATEMENT, &[&id.to_string()])?;
    let is_shown = |row: &Row| Statement::new(row.text("query"), Dialect::Mysql) == session.statement;
    if steps.is_empty() || !running.iter().any(is_shown) {
        return Err(ExplainRefusal::NotRunning.into());
    }
    Ok(steps.iter().flat_map(step_lines).collect())
}

fn step_lines(step: &Row) -> Vec<String> {
    let title = ["id", "select_type", "table"]
        .into_iter()
        .filter_map(|name| step.get(name));
    let details = STEP_COLUMNS.into_iter().filter(|(name, _)| step.has(name));
    let mut lines = vec![Vec::from_iter(title).join(" ")];
    lines.extend(details.map(|(name, label)| {
        let value = step.text(name);
        let meaning = match (name, value) {
            ("type", "ALL") => " (full scan)",
            ("type", "index") => " (full index scan)",
            _ => "",
        };
        format!("  {label}: {value}{meaning}")
    }));
    lines.extend(step.has("extra").then(|| format!("  {}", step.text("extra"))));
    lines
}

#[cfg(test)]
mod tests {
    use super::{ExplainRefusal::*, *};

    #[test]
    fn only_a_whole_query_or_change_of_rows_is_planned() {
        let long = format!("select {}", "é".repeat(1020));
        for (text, refusal) in [
            (Some("/* shop */ (SELECT 1)"), None),
            (Some("update t set a = 1;"), None),
            (Some("analyze delete from t"), Some(NoPlan)),
            (Some("(analyze) delete from t"), Some(NoPlan)),
            (Some("execute plan(1)"), Some(NoPlan)),
            (Some("create table t as select 1"), Some(NoPlan)),
            (Some(&long), Some(Truncated)),
            (Some(" "), Some(NoText)),
            (Some("select '\u{fffd}'"), Some(NoText)),
            (None, Some(NoText)),
        ] {
            let session = Session {
                literal_text: text.map(Into::into),
                ..Session::default()
            };
            assert_eq!(plannable_text(&session).err(), refusal, "{text:?}");
        }
    }

    #[test]
    fn a_statement_is_planned_only_as_its_own_role_and_never_analyzed() {
        let statement = |facts: &str| {
            let facts = Row::parse(&format!("truncated=f member=t version=150018 {facts}"), ' ');
            explain_statement("table t", "app", &facts)
        };
        assert_eq!(statement("").unwrap(), "EXPLAIN (ANALYZE false) table t");
        assert_eq!(
            statement("version=160000").unwrap(),
            "EXPLAIN (ANALYZE false, GENERIC_PLAN) table t"
        );
        assert_eq!(statement("truncated=t"), Err(Truncated));
        assert_eq!(statement("member=f"), Err(NotMember("app".to_owned())));
        assert_eq!(statement("confined=t confinable=f"), Err(Unconfined("app".to_owned())));
    }

    #[test]
    fn a_step_of_a_mysql_plan_omits_what_is_null() {
        let step = Row::parse(
            "id=1|select_type=SIMPLE|table=orders|type=ALL|rows=9|Extra=Using where",
            '|',
        );
        assert_eq!(
            step_lines(&step),
            [
                "1 SIMPLE orders",
                "  access: ALL (full scan)",
                "  rows: 9",
                "  Using where"
            ]
        );
    }
}
