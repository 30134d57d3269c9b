//! Resolves the server that a user has named, or the only one that can be meant.

use std::fmt::Write;

use qd_os::text::escape_line;
use qd_services::{SelectError, Service, select};

use super::servers::{port_of, scan};
use crate::{
    connection::{LocalServer, Login, LoginError, Target},
    model::Product,
};

/// The names that select a kind of server. Of each name's kinds, the first that runs here counts.
const PRODUCT_NAMES: [(&str, &[Product]); 5] = [
    ("postgres", &[Product::Postgres]),
    ("postgresql", &[Product::Postgres]),
    ("pgbouncer", &[Product::PgBouncer]),
    ("mysql", &[Product::MySql, Product::MariaDb]),
    ("mariadb", &[Product::MariaDb]),
];
const URL_HINT: &str = "postgres://USER@HOST/DATABASE or mysql://USER@HOST";

/// The reason for which no server could be chosen. It never contains a password.
#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    /// The URL, or the client's variables and files, are invalid.
    #[error(transparent)]
    Login(#[from] LoginError),
    /// The name looks like a login, but is no URL. It is not quoted, because it may have a password.
    #[error("invalid server: expected the name or port of a local one, or a URL such as {URL_HINT}")]
    InvalidName,
    /// No name was given, and no server runs here.
    #[error("no PostgreSQL, PgBouncer, MySQL or MariaDB runs on this machine. Give a URL such as {URL_HINT}")]
    NoServer,
    /// No local server has the name.
    #[error("database server `{}` not found. {}", escape_line(.name), alternatives(.running))]
    NotFound {
        /// The name that was given.
        name: String,
        /// All servers that run here.
        running: Vec<LocalServer>,
    },
    /// Several local servers fit.
    #[error("the database server is ambiguous. {}", alternatives(.0))]
    Ambiguous(Vec<LocalServer>),
}

/// Returns the sentences that list some servers by the names that select them.
fn alternatives(servers: &[LocalServer]) -> String {
    if servers.is_empty() {
        return format!("None runs on this machine. Give a URL such as {URL_HINT}");
    }
    let mut text = "Name one of".to_owned();
    for (index, server) in servers.iter().enumerate() {
        let separator = if index == 0 { "" } else { "," };
        let argument = escape_line(server.service.trim_start_matches("port "));
        let _infallible = write!(text, "{separator} `{argument}` ({})", summary(server));
    }
    format!("{text}, or give a URL such as {URL_HINT}")
}

fn summary(server: &LocalServer) -> String {
    let name = escape_line(&server.name);
    match (&server.tcp, server.socket_paths.first()) {
        (Some(tcp), _) => format!("{name} at {}", tcp.address),
        (None, Some(path)) => format!("{name} at {}", escape_line(path)),
        (None, None) => format!("{name}, pid {}", server.pid),
    }
}

/// Returns the server for a URL, or for the name or port of a local one.
///
/// Without a name it is the one that `PGHOST` or `PGPORT` names, or else the only local server. That last one gets no
/// credentials, because any user can start a process under a server's name.
pub fn resolve_target(name: Option<&str>) -> Result<Target, TargetError> {
    if name.is_none()
        && let Some(login) = Login::from_environment()
    {
        return Ok(Target::Named(login?));
    }
    let port = std::env::var("PGPORT").ok().filter(|port| !port.is_empty());
    match name.or(port.as_deref()) {
        Some(url) if url.contains("://") => Ok(Target::Named(Login::parse(url)?)),
        Some(name) if may_have_password(name) => Err(TargetError::InvalidName),
        wanted => match choose(wanted, &scan()) {
            // As for psql, `PGPORT` may be that of a tunnel or proxy.
            Err(TargetError::NotFound { .. }) if name.is_none() => Ok(Target::Named(Login::parse("postgres://")?)),
            chosen => chosen.map(Target::Local),
        },
    }
}

/// Returns the local server that a name selects, without the right to credentials.
///
/// It accepts any of a server's names, since root may see a port for which another user knows only the program.
pub fn find_server(name: &str) -> Result<LocalServer, TargetError> {
    Ok(LocalServer {
        may_use_credentials: false,
        ..choose(Some(name), &scan())?
    })
}

/// Returns whether a name has the form of `user:password@host`, or of libpq's `key=value` pairs.
fn may_have_password(name: &str) -> bool {
    name.contains('=') || name.contains(':') && name.contains('@')
}

fn choose(name: Option<&str>, running: &[(LocalServer, Service)]) -> Result<LocalServer, TargetError> {
    let all = || Vec::from_iter(running.iter().map(|(server, _)| server.clone()));
    let mut candidates = name.map_or_else(all, |name| matching(name, running));
    let count = |product| candidates.iter().filter(|server| server.product == product).count();
    // A pooler in front of one server is a part of it.
    if count(Product::Postgres) == 1 {
        candidates.retain(|server| server.product != Product::PgBouncer);
    }
    if candidates.len() > 1 {
        return Err(TargetError::Ambiguous(if name.is_some() { candidates } else { all() }));
    }
    match (candidates.pop(), name) {
        (Some(server), _) => Ok(LocalServer {
            may_use_credentials: name.is_some(),
            ..server
        }),
        (None, Some(name)) => Err(TargetError::NotFound {
            name: name.to_owned(),
            running: all(),
        }),
        (None, None) => Err(TargetError::NoServer),
    }
}

/// Returns the servers that a name fits best.
fn matching(name: &str, running: &[(LocalServer, Service)]) -> Vec<LocalServer> {
    let having = |fits: &dyn Fn(&LocalServer, &Service) -> bool| {
        let fitting = running.iter().filter(|(server, service)| fits(server, service));
        Vec::from_iter(fitting.map(|(server, _)| server.clone()))
    };
    if let Ok(port) = name.trim_start_matches("port ").trim_start_matches(':').parse::<u16>() {
        // A port means that of this network namespace. A container's own is not the one that a password is meant for.
        let mut fitting = having(&|server, _| port_of(server) == Some(port) && !server.is_isolated());
        // Several servers can have a port in the names of their unix sockets, but only one listens on it.
        if fitting.iter().any(|server| server.tcp.is_some()) {
            fitting.retain(|server| server.tcp.is_some());
        }
        return fitting;
    }
    let pid = name.strip_prefix("pid:").and_then(|pid| pid.parse().ok());
    let exact = having(&|server, _| server.service == name || pid == Some(server.pid));
    if !exact.is_empty() {
        return exact;
    }
    let products = PRODUCT_NAMES.iter().filter(|(own, _)| own.eq_ignore_ascii_case(name));
    let mut by_product = products
        .flat_map(|(_, products)| *products)
        .map(|product| having(&|server, _| server.product == *product));
    let of_product = by_product.find(|servers| !servers.is_empty()).unwrap_or_default();
    if of_product.len() == 1 {
        return of_product;
    }
    // Of several servers of one kind, only a unit or container of exactly that name is singled out.
    if !of_product.is_empty() {
        let named = having(&|server, _| {
            let own = server.service.trim_start_matches("container:");
            own.trim_end_matches(".service") == name
        });
        return if named.is_empty() { of_product } else { named };
    }
    match select(name, running.iter().map(|(_, service)| service)) {
        Ok(chosen) => having(&|_, service| chosen.iter().any(|own| own.entity == service.entity)),
        Err(SelectError::Ambiguous(..)) => having(&|_, service| service.name_match(name).is_some()),
        Err(SelectError::NotFound(_)) => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::local::fixture::{BASE_PID, Machine};

    fn pooled_postgres() -> Machine {
        let mut machine = Machine::default();
        machine.spawn(10, 1, "postgres -D /a").listen(10, "127.0.0.1:5432");
        machine.spawn(20, 1, "pgbouncer").listen(20, "127.0.0.1:6432");
        machine
    }

    fn chosen(machine: &Machine, name: Option<&str>) -> Result<u32, String> {
        let server = choose(name, &machine.servers()).map_err(|error| error.to_string())?;
        assert_eq!(server.may_use_credentials, name.is_some());
        Ok(server.pid - BASE_PID)
    }

    #[test]
    fn a_pooler_beside_one_server_is_chosen_only_by_name() {
        let machine = pooled_postgres();
        assert_eq!(chosen(&machine, None), Ok(10));
        for name in ["pgbouncer", "6432", ":6432", "port 6432"] {
            assert_eq!(chosen(&machine, Some(name)), Ok(20), "{name}");
        }
    }

    #[test]
    fn a_product_selects_its_only_server() {
        let mut machine = pooled_postgres();
        machine.spawn(30, 1, "mariadbd").listen(30, "/run/my.sock");
        for (name, pid) in [("postgres", 10), ("postgresql", 10), ("mariadb", 30), ("mysql", 30)] {
            assert_eq!(chosen(&machine, Some(name)), Ok(pid), "{name}");
        }
        machine.spawn(40, 1, "mysqld").listen(40, "127.0.0.1:3306");
        assert_eq!(chosen(&machine, Some("mysql")), Ok(40));
    }

    #[test]
    fn units_are_selected_as_in_other_commands() {
        let mut machine = Machine::default();
        for (pid, unit) in [(10, "postgresql@15-main.service"), (20, "postgresql@18-new.service")] {
            machine.spawn(pid, 1, "postgres");
            machine.info(pid).unit = Some(unit.to_owned());
        }
        assert_eq!(chosen(&machine, Some("postgresql@18-new")), Ok(20));
        assert_eq!(chosen(&machine, Some("postgresql@15-main.service")), Ok(10));
        assert_eq!(chosen(&machine, Some(&format!("pid:{}", BASE_PID + 20))), Ok(20));
        assert!(chosen(&machine, Some("postgresql")).unwrap_err().contains("ambiguous"));
    }

    #[test]
    fn errors_list_the_names_that_work() {
        let mut machine = pooled_postgres();
        machine.spawn(30, 1, "postgres -D /b").listen(30, "/b/.s.PGSQL.5433");
        assert_eq!(chosen(&machine, Some("5433")), Ok(30));
        assert_eq!(
            chosen(&machine, Some("postgres")).unwrap_err(),
            "the database server is ambiguous. Name one of `5432` (postgres at 127.0.0.1:5432), `pid:5000030` \
             (postgres at /b/.s.PGSQL.5433), or give a URL such as postgres://USER@HOST/DATABASE or mysql://USER@HOST"
        );
        assert!(chosen(&machine, None).unwrap_err().contains("`6432` (pgbouncer at"));
        let unknown = chosen(&machine, Some("shop")).unwrap_err();
        assert!(unknown.starts_with("database server `shop` not found. Name one of `5432`"));
        assert!(chosen(&Machine::default(), None).unwrap_err().contains("Give a URL"));
    }

    #[test]
    fn a_login_without_a_scheme_is_not_quoted() {
        for name in ["app:plum@db/shop", "host=db password=plum"] {
            let error = resolve_target(Some(name)).unwrap_err().to_string();
            assert!(
                error.starts_with("invalid server") && !error.contains("plum"),
                "{error}"
            );
        }
    }

    #[test]
    fn a_port_does_not_select_a_server_in_another_network_namespace() {
        let mut running = pooled_postgres().servers();
        running[0].0.tcp.as_mut().unwrap().namespace = Some(7);
        assert!(matches!(
            choose(Some("5432"), &running),
            Err(TargetError::NotFound { .. })
        ));
        assert_eq!(choose(Some("postgres"), &running).unwrap().pid, BASE_PID + 10);
    }
}
