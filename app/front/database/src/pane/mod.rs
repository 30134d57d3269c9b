//! The database pane: a server's sessions, statements, replication and tables under its verdict.

mod actions;
mod alerts;
mod batch;
mod choice;
mod commands;
mod deadlock;
mod detail;
mod export;
mod graph;
mod hooks;
mod item;
mod lists;
mod marks;
mod overview;
mod problems;
mod queue;
mod sessions;
#[cfg(test)]
mod tests;
mod view;
mod view_hooks;

use qd_database::{
    connection::{Login, Target},
    local::{find_servers, resolve_target},
};
use qd_kit::{Field, FieldKind};
use qd_mux::PaneSpec;
use qd_pane::{
    OpenContext, Pane, PaneKind, PaneTemplate, Refused, TimeMode, companions::Role, incident, option, view::refused,
};

use self::view::DatabaseView;
use crate::{recording::STREAM, source::Source};

const TEMPLATE: PaneTemplate = PaneTemplate {
    name: "db",
    description: "attach to PostgreSQL, PgBouncer, MySQL or MariaDB",
    fields: &[Field::new(
        "url",
        FieldKind::Text,
        "For example postgres://app@db.example.org/shop or mysql://app@10.0.0.5, without the password \
         (default: the server of this machine)",
    )],
};

pub(crate) const KIND: PaneKind = {
    let description = "PostgreSQL or MySQL: sessions, locks, statements, replication and tables";
    let mut kind = PaneKind::threaded("db", description, open);
    kind.options = Some(&["database", incident::OPTION, "service"]);
    kind.templates = &[TEMPLATE];
    kind.time_mode = TimeMode::Follows;
    kind.history = Some(STREAM);
    kind.uses_root_view = true;
    kind.reopens_in_root_view = true;
    kind
};

/// The text that the session puts in place of a password, before it stores a pane's options or opens the pane.
const PASSWORD_MASK: &str = "***";
const PASSWORD_REFUSAL: &str =
    "`url` must not contain a password: the pane asks for it, or put it in .pgpass or .my.cnf";

fn parse_public_url(url: &str) -> Result<Login, Refused> {
    let public = Login::url_without_password(url).map_err(refused)?;
    if public != url.trim().trim_end_matches(['?', '&']) {
        return Err(PASSWORD_REFUSAL.into());
    }
    Login::parse(url).map_err(refused)
}

/// Returns the server that the options name, if they name one.
fn named_target(spec: &PaneSpec) -> Result<Option<Target>, Refused> {
    let url = option(spec, "url");
    let service = option(spec, "service");
    if url.or(service).is_some_and(|name| name.contains(PASSWORD_MASK)) {
        return Err(PASSWORD_REFUSAL.into());
    }
    // No user has chosen a companion's server, and any process can take a server's name.
    let is_companion = Role::from_spec(spec).is_some();
    match (url, service) {
        (None, None) => Ok(None),
        (Some(_), Some(_)) => Err("`url` and `service` cannot be set together".into()),
        (Some(_), None) if is_companion => Err("a companion pane cannot have a `url`".into()),
        (Some(url), None) => Ok(Some(Target::Named(parse_public_url(url)?))),
        (None, Some(service)) if service.contains("://") => {
            Err("invalid `service` option: expected the name or port of a local server; use `url` for a URL".into())
        }
        (None, Some(service)) => {
            let mut target = resolve_target(Some(service)).map_err(refused)?;
            if let Target::Local(server) = &mut target {
                server.may_use_credentials = !is_companion;
            }
            Ok(Some(target))
        }
    }
}

fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    let source = if let Some(recording) = context.replay {
        Source::replay(context, recording, spec)
    } else if let Some(target) = named_target(spec)? {
        Source::attach(context, target)?
    } else {
        match <[_; 1]>::try_from(find_servers()) {
            Ok([only]) => Source::attach(context, Target::Local(only))?,
            Err(servers) => return Ok(choice::open(context, spec, servers)),
        }
    };
    let database = option(spec, "database").map(str::to_owned);
    let mut view = DatabaseView::new(source, database, incident::are_reported(spec)?);
    view.url = option(spec, "url").map(str::to_owned);
    let mut pane = context.pane(view, spec)?;
    pane.cx.detail.is_wrapped = true;
    Ok(Box::new(pane))
}
