//! `qd worker d1`.

use qd_command::{Failure, output};
use qd_worker::{
    D1Binding, Project, Settings,
    storage::{Database, QueryResult},
};
use serde_json::{Map, Value, json};

use super::args::{D1Command, DatabaseArgs, MigrationsCommand};

pub(super) fn run(command: &D1Command) -> Result<(), Failure> {
    let (D1Command::Execute { database: args, .. }
    | D1Command::Migrations(MigrationsCommand::List(args) | MigrationsCommand::Apply(args))) = command;
    let (mut database, binding) = open(args)?;
    let (dir, table) = (&binding.migrations_dir, &binding.migrations_table);
    match command {
        D1Command::Execute { command, file, .. } => {
            let results = match file {
                Some(file) => database.execute_file(file),
                None => database.execute(command.as_deref().unwrap_or_default()),
            };
            print_results(&results.map_err(Failure::failed)?, args.json);
        }
        D1Command::Migrations(verb) => {
            if matches!(verb, MigrationsCommand::Apply(_)) {
                let migrations = database.migrations(dir, table).map_err(Failure::failed)?;
                for migration in migrations.iter().filter(|migration| migration.applied_at.is_none()) {
                    let is_applied = database.apply_migration(dir, table, &migration.name);
                    if is_applied.map_err(Failure::failed)? {
                        output::print_stderr(&format!("applied {}", migration.name));
                    }
                }
            }
            let migrations = database.migrations(dir, table).map_err(Failure::failed)?;
            if args.json {
                output::print_json(&json!(migrations));
            } else {
                let rows = migrations
                    .iter()
                    .map(|m| vec![output::cell(&json!(m.name)), output::cell(&json!(m.applied_at))]);
                output::print_table(&["MIGRATION", "APPLIED (UTC)"], &Vec::from_iter(rows));
            }
        }
    }
    Ok(())
}

fn open(args: &DatabaseArgs) -> Result<(Database, D1Binding), Failure> {
    let mut settings = Settings::new(&args.config);
    (settings.env, settings.state_dir) = (args.env.clone(), args.persist_to.clone());
    let project = Project::read(&settings).map_err(Failure::failed)?;
    let name = &args.database;
    let is_named = |d1: &&D1Binding| d1.binding == *name || d1.name.as_ref() == Some(name);
    let Some(binding) = project.databases.iter().find(is_named) else {
        let known = Vec::from_iter(project.databases.iter().map(|d1| d1.binding.as_str())).join(", ");
        return Err(Failure::failed(format!(
            "D1 database `{name}` not found: the project has [{known}]"
        )));
    };
    let database = project.open_database(binding).map_err(Failure::failed)?;
    Ok((database, binding.clone()))
}

/// Prints a table for each statement that returns rows, or wrangler's JSON.
fn print_results(results: &[QueryResult], as_json: bool) {
    if as_json {
        let results = results.iter().map(|result| {
            let object =
                |row: &Vec<_>| Map::from_iter(result.columns.iter().cloned().zip(row.iter().map(|cell| json!(cell))));
            json!({"results": Vec::from_iter(result.rows.iter().map(object)), "success": true, "meta": result.meta})
        });
        return output::print_json(&Value::from_iter(results));
    }
    for result in results.iter().filter(|result| !result.columns.is_empty()) {
        let header = Vec::from_iter(result.columns.iter().map(|name| output::cell(&json!(name))));
        let rows = result
            .rows
            .iter()
            .map(|row| Vec::from_iter(row.iter().map(|cell| output::cell(&json!(cell)))));
        output::print_data(&output::table(&header, &Vec::from_iter(rows), 0..0));
    }
    let changes: u64 = results.iter().map(|result| result.meta.changes).sum();
    output::print_stderr(&format!("statements: {}, rows changed: {changes}", results.len()));
}
