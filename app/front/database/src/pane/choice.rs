//! The list that a pane without options shows, unless exactly one server runs on this machine.

use std::{path::PathBuf, sync::Arc};

use qd_core::filter::FieldType::{Keyword, Number, Text};
use qd_database::connection::LocalServer;
use qd_kit::{
    ActionSpec, Column, Context, DialogHooks, Form, Line, ResourcePane, Row, Tab, View, ViewHooks, guard::Access, line,
};
use qd_mux::PaneSpec;
use qd_pane::{OpenContext, Pane, SessionHooks, choice::cover};
use qd_ui::Role;

use super::{KIND, TEMPLATE, problems::product_name};

const COLUMNS: &[Column] = &[
    Column::new("server", 24, Text, "its service").up_to(40),
    Column::new("kind", 11, Keyword, "the program"),
    Column::new("address", 22, Text, "its port or socket")
        .up_to(60)
        .keep_end(),
    Column::new("pid", 8, Number, "its process"),
];
const TABS: &[Tab] = &[Tab::table("Servers", COLUMNS)];

#[derive(Clone)]
enum Action {
    /// Opens the server of this service.
    Open(String),
    EnterUrl,
}

struct ServerList {
    servers: Vec<LocalServer>,
    /// The pane's own spec, whose other options the chosen server's pane gets.
    spec: PaneSpec,
}

pub(super) fn open(context: &OpenContext<'_>, spec: &PaneSpec, servers: Vec<LocalServer>) -> Box<dyn Pane + Send> {
    let list = ServerList {
        servers,
        spec: spec.clone(),
    };
    // The options `view` and `filter` are meant for the server's pane.
    Box::new(ResourcePane::new(list, context.time.clone(), Arc::clone(&context.wake)))
}

impl ServerList {
    fn open_server(&self, option: &str, value: &str, cx: &mut Context<Self>) {
        let mut spec = PaneSpec {
            kind: KIND.name.to_owned(),
            cwd: self.spec.cwd.clone(),
            ..PaneSpec::default()
        };
        for name in [
            "database",
            "filter",
            "view",
            PaneSpec::RECORD,
            qd_pane::incident::OPTION,
        ] {
            let value = self.spec.args.get(name);
            spec.args.extend(value.map(|value| (name.to_owned(), value.clone())));
        }
        spec.args.insert(option.to_owned(), value.to_owned());
        cx.emit(cover(spec));
    }
}

fn server_row(server: &LocalServer) -> Row<Action> {
    let port = server.tcp.map(|listener| listener.address.to_string());
    let address = port.or_else(|| server.socket_paths.first().cloned());
    Row::new(server.pid.to_string(), Action::Open(server.service.clone()))
        .text(&server.name)
        .text(product_name(server.product))
        .text(address.unwrap_or_default())
        .count(u64::from(server.pid))
}

impl View for ServerList {
    type Item = Action;
    type Action = Action;
    const KIND: &'static str = KIND.name;
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.dialog();

    fn title(&self, _: &Context<Self>) -> String {
        "store \u{25b8} choose a server".to_owned()
    }

    fn tabs(&self) -> &[Tab] {
        TABS
    }

    fn rows(&self, _: usize) -> Vec<Row<Action>> {
        let other = Row::new("url", Action::EnterUrl).text("other, by its URL\u{2026}");
        self.servers.iter().map(server_row).chain([other]).collect()
    }

    fn rows_version(&self, _: usize) -> Option<u64> {
        Some(0)
    }

    fn actions(&self, cx: &Context<Self>) -> Vec<ActionSpec<Action>> {
        let open = |action: &Action| ActionSpec::new("Enter", "open the selected server", action.clone()).hint("open");
        let by_url = ActionSpec::new("o", "open a server by its URL\u{2026}", Action::EnterUrl).hint("URL");
        cx.selected().map(open).into_iter().chain([by_url]).collect()
    }

    fn access(&self, _: &Action) -> Option<Access> {
        Some(Access::Read)
    }

    fn perform(&mut self, action: Action, cx: &mut Context<Self>) -> Result<(), String> {
        match action {
            Action::Open(service) => self.open_server("service", &service, cx),
            Action::EnterUrl => {
                let form = Form::new(TEMPLATE.description, TEMPLATE.fields, PathBuf::new());
                cx.form(form, Action::EnterUrl);
            }
        }
        Ok(())
    }

    fn summary(&self, _: &Context<Self>) -> Option<Line> {
        let text = if self.servers.is_empty() {
            "No PostgreSQL, PgBouncer, MySQL or MariaDB was found on this machine."
        } else {
            "Enter logs in to the selected server, with .pgpass or .my.cnf if you have one."
        };
        Some(line(text, Role::TextDim))
    }
}

impl DialogHooks for ServerList {
    fn submit_form(&mut self, _: &Action, form: &Form, cx: &mut Context<Self>) -> Result<(), String> {
        let url = form.value("url").filter(|url| !url.is_empty());
        self.open_server(
            "url",
            url.ok_or("enter a URL such as postgres://app@db.example.org/shop")?,
            cx,
        );
        Ok(())
    }
}

impl SessionHooks for ServerList {}
