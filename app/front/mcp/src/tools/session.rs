//! The tool over `qd records`. It reads only incidents and notes, and never a shell's output.

use qd_command::{Failure, session};

use super::{LIMIT, SINCE, Tool, UNTIL, with_options};
use crate::{
    call::{Plan, Query},
    child::Command,
    parameters::Arguments,
    settings::Settings,
};

const RECORDS: &str = "source=session (event=note OR event=incident-began OR event=incident-ended)";

pub(super) const NOTES: Tool = Tool {
    name: "session_notes",
    description: "Returns the incidents that the user's console has recorded, and the user's own notes, the newest \
        first, by default of the last 24 hours. Use it to learn what the user has already seen and tried.",
    parameters: &[SINCE, UNTIL, LIMIT],
    narrow: "set since and until",
    may_send: false,
    is_offered: |settings| settings.reads_session,
    plan,
};

fn plan(arguments: &Arguments, settings: &Settings) -> Result<Plan, Failure> {
    let name = match &settings.session {
        Some(name) => name.clone(),
        None => session::only_session(&session::sockets())?,
    };
    let command = Command::default()
        .option("session", Some(&name))
        .args(["records", "--json", "--limit=0"]);
    Ok(Plan::Run(Query {
        command: with_options(command, arguments, &["since", "until"]).option("filter", Some(RECORDS)),
        is_reversed: true,
        ..Query::default()
    }))
}
