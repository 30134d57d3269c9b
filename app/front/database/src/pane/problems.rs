//! Words for the verdict, and for the cause and remedy of a view that cannot be read.

use qd_database::{
    DatabaseError,
    connection::Target,
    model::Product,
    monitor::{is_login_error, needs_root},
    verdict::{Fault, Health, Verdict},
};
use qd_diagnosis::Detail;
use qd_kit::{Line, line};
use qd_ui::Role;

/// PostgreSQL's `invalid_password` and MySQL's `ER_ACCESS_DENIED_ERROR`.
const PASSWORD_CODES: [&str; 2] = ["28P01", "1045"];
/// The code of all of PgBouncer's errors.
const POOLER_CODE: &str = "08P01";

/// A statement with its mark, before it is wrapped.
pub(super) struct Paragraph {
    mark: char,
    text: String,
    role: Role,
}

impl Paragraph {
    pub(super) fn new(mark: char, text: impl Into<String>, role: Role) -> Self {
        Self {
            mark,
            text: text.into(),
            role,
        }
    }

    pub(super) fn plain(text: impl Into<String>) -> Self {
        Self::new(' ', text, Role::Text)
    }

    pub(super) fn wrap(&self, width: u16) -> Vec<Line> {
        let text = qd_os::text::escape_line(&self.text);
        let rows = qd_ui::wrap(&text, width.saturating_sub(2).into());
        let marks = std::iter::once(self.mark).chain(std::iter::repeat(' '));
        let marked = marks
            .zip(rows)
            .map(|(mark, row)| format!("{mark} {}", text[row].trim_end()));
        marked.map(|row| line(row, self.role)).collect()
    }
}

pub(super) fn product_name(product: Product) -> &'static str {
    match product {
        Product::Postgres => "PostgreSQL",
        Product::PgBouncer => "PgBouncer",
        Product::MySql => "MySQL",
        Product::MariaDb => "MariaDB",
    }
}

pub(super) fn mark(health: Health) -> (char, Role) {
    match health {
        Health::Unknown => ('?', Role::TextWarn),
        Health::Healthy => ('\u{2713}', Role::TextOk),
        Health::Degraded => ('!', Role::TextWarn),
        Health::Failing => ('\u{2717}', Role::TextError),
    }
}

/// Returns a fault's summary with its reason.
pub(super) fn fault_summary(fault: &Fault, name: &str) -> Paragraph {
    let clock = qd_kit::now();
    let mut text = fault.condition.summary.render(name, &clock);
    if let Some(reason) = &fault.condition.reason {
        text += &format!(": {}", reason.render(name, &clock));
    }
    let (mark, role) = if fault.is_harmful() {
        mark(fault.health)
    } else {
        ('\u{b7}', Role::Text)
    };
    Paragraph::new(mark, text, role)
}

pub(super) fn gap(sentence: &str) -> Paragraph {
    Paragraph::new('?', sentence, Role::TextWarn)
}

/// Returns each fault with its evidence and advice, and then what could not be read.
pub(super) fn verdict_paragraphs(verdict: &Verdict, name: &str) -> Vec<Paragraph> {
    let clock = qd_kit::now();
    let mut paragraphs = Vec::new();
    for fault in &verdict.faults {
        paragraphs.push(fault_summary(fault, name));
        let notes = fault.condition.evidence.iter().filter_map(|detail| match detail {
            Detail::Note(note) => Some(note),
            _ => None,
        });
        let texts = notes.chain(&fault.condition.advice);
        paragraphs.extend(texts.map(|text| Paragraph::plain(text.render(name, &clock))));
    }
    paragraphs.extend(verdict.gaps.iter().map(|sentence| gap(sentence)));
    paragraphs
}

/// Returns whether a password, or another one, could let the login succeed.
pub(super) fn needs_password(error: &DatabaseError) -> bool {
    let is_poolers_denial = error.code() == POOLER_CODE && is_login_error(error);
    *error == DatabaseError::PasswordRequired || PASSWORD_CODES.contains(&error.code()) || is_poolers_denial
}

/// Returns the ways to get past an error, the quickest first.
pub(super) fn remedies(error: &DatabaseError, target: &Target) -> Vec<String> {
    let is_denied = is_login_error(error);
    let lacks_rights = qd_database::control::is_permission_error(error);
    let (scheme, password_file) = match target.product() {
        Product::Postgres | Product::PgBouncer => ("postgres", "~/.pgpass"),
        Product::MySql | Product::MariaDb => ("mysql", "~/.my.cnf"),
    };
    let mut remedies = Vec::new();
    // The socket of another user's server may also be hidden or closed to this user.
    let is_about_access = is_denied || lacks_rights || matches!(error, DatabaseError::NoSocket | DatabaseError::Io(_));
    if is_about_access && needs_root(target) && qd_root::is_offered() {
        remedies.push("Press # for the root view, which logs in as the server's own user.".to_owned());
    }
    if let DatabaseError::Unprivileged { missing } = error {
        remedies.push(format!(
            "Have an administrator grant {missing} to this login, and press r."
        ));
    }
    match target {
        Target::Named(_) if needs_password(error) => {
            remedies.push("This pane does not get a password from a URL.".to_owned());
            remedies.push(format!(
                "Press Enter to type the password, or put it in {password_file}."
            ));
        }
        Target::Local(server) if needs_password(error) && !server.may_use_credentials => remedies.push(format!(
            "This pane sends no password. `qd db {}` logs in with {password_file}.",
            server.service.trim_start_matches("port ")
        )),
        _ => {}
    }
    if is_denied || lacks_rights {
        remedies.push(format!(
            "To log in as another user, run `qd db {scheme}://USER@HOST/DATABASE`."
        ));
    } else if matches!(
        error,
        DatabaseError::Io(_) | DatabaseError::TimedOut | DatabaseError::NoSocket
    ) {
        remedies.push("qd keeps trying; r tries now.".to_owned());
    }
    remedies
}
