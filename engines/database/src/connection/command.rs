//! The command that opens `psql`, `mysql` or `mariadb` with the login that qd uses.

use std::{
    fmt,
    path::{Path, PathBuf},
};

use qd_inspect::ProcessDir;
use tokio_postgres::config::ChannelBinding;

use super::{
    Identity, LocalServer, Login, ServerAddress, Target, is_mysql,
    login::{Environment, Process, PublicKey, split_socket_path},
    socket::Peer,
    tls::TlsMode,
};
use crate::{DatabaseError, Result, model::Product};

/// The system's CAs in Debian and in Red Hat. `psql` before 16 and `mysql` need them as a file.
const CA_BUNDLES: [&str; 2] = ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"];
const NO_FILE: &str = "/nonexistent";

/// An interactive client, ready to run.
#[derive(Clone, PartialEq, Eq)]
pub struct ClientCommand {
    /// The program, which is looked up in `PATH`.
    pub program: String,
    /// Its arguments, which contain no password.
    pub arguments: Vec<String>,
    /// The variables to add. They carry the password, so they must not be shown, stored or recorded.
    pub environment: Vec<(String, String)>,
}

impl fmt::Debug for ClientCommand {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ClientCommand({} {:?})", self.program, self.arguments)
    }
}

impl ClientCommand {
    /// Makes another program run this command.
    fn inside(mut self, program: &str, mut arguments: Vec<String>) -> Self {
        arguments.extend([
            "--".to_owned(),
            std::mem::replace(&mut self.program, program.to_owned()),
        ]);
        arguments.append(&mut self.arguments);
        Self { arguments, ..self }
    }
}

impl Target {
    /// Returns the command for the server's own client, in `database` or else in the target's.
    pub fn client_command(&self, database: Option<&str>) -> Result<ClientCommand> {
        match self {
            Self::Local(server) => local_command(server, database),
            Self::Named(login) => {
                let peer = match login.address() {
                    ServerAddress::Unix(_) => Peer::UnixSocket,
                    address if address.is_local() => Peer::Loopback,
                    ServerAddress::Tcp { .. } => Peer::Network,
                };
                Ok(Invocation::new(login, login.address(), peer, database, &Process).command())
            }
        }
    }
}

fn local_command(server: &LocalServer, database: Option<&str>) -> Result<ClientCommand> {
    let login = Login::for_local(server)?;
    let process = ProcessDir::new(server.pid);
    let is_postgres = !is_mysql(server.product);
    let has_password = login.password(choose_database(&login, database)).is_some();
    let listener = server.tcp.filter(|listener| listener.is_own);
    // Peer authentication on PostgreSQL's unix socket would not even ask for the password.
    let prefers_tcp = is_postgres && has_password && listener.is_some();
    let Some(path) = server.unix_sockets().first().copied().filter(|_| !prefers_tcp) else {
        let listener = listener.ok_or(DatabaseError::NoSocket)?;
        let address = ServerAddress::Tcp {
            host: listener.destination().ip().to_string(),
            port: listener.address.port(),
        };
        let command = Invocation::new(&login, &address, Peer::Loopback, database, &Process).command();
        return Ok(match listener.namespace {
            Some(_) => command.inside("nsenter", vec![format!("--net={}", process.path("ns/net"))]),
            None => command,
        });
    };
    let address = ServerAddress::Unix(match process.foreign_namespace("mnt") {
        Some(_) => process.root_path(path).into(),
        None => path.into(),
    });
    let command = Invocation::new(&login, &address, Peer::UnixSocket, database, &Process).command();
    let uid = Identity::Owner.uid(server);
    if !is_postgres || has_password || uid == Identity::Caller.uid(server) {
        return Ok(command);
    }
    // The last group is the primary one.
    let group = process.credentials().and_then(|user| user.groups.last().copied());
    let arguments = vec![
        format!("--reuid={uid}"),
        format!("--regid={}", group.ok_or(DatabaseError::NoSocket)?),
        "--clear-groups".to_owned(),
        // The server's user could read root's variables.
        "--reset-env".to_owned(),
    ];
    Ok(command.inside("setpriv", arguments))
}

fn choose_database<'a>(login: &'a Login, requested: Option<&'a str>) -> Option<&'a str> {
    let requested = requested.filter(|name| !name.is_empty());
    match login.product() {
        // A session's database is one of its pools, and not the console.
        Product::PgBouncer => login.database(),
        Product::Postgres => requested.or(login.database()).or(Some(login.default_database())),
        Product::MySql | Product::MariaDb => requested.or(login.database()),
    }
}

/// The settings to pass to a client. They are complete, so that its own defaults cannot lead it elsewhere.
struct Invocation<'a> {
    login: &'a Login,
    address: &'a ServerAddress,
    database: Option<&'a str>,
    password: Option<&'a str>,
    tls: TlsMode,
    environment: &'a dyn Environment,
}

impl<'a> Invocation<'a> {
    fn new(
        login: &'a Login,
        address: &'a ServerAddress,
        peer: Peer,
        database: Option<&'a str>,
        environment: &'a dyn Environment,
    ) -> Self {
        let database = choose_database(login, database);
        let password = login.password(database);
        Self {
            login,
            address,
            database,
            password,
            tls: login.tls_mode(peer, password.is_some()),
            environment,
        }
    }

    fn command(&self) -> ClientCommand {
        let mut environment = Vec::new();
        let (program, arguments, variable) = if is_mysql(self.login.product()) {
            let (program, is_mariadb) = self.find_mysql_client();
            // MySQL's client reads `.mylogin.cnf` even with `--no-defaults`.
            environment.push(("MYSQL_TEST_LOGIN_FILE".to_owned(), NO_FILE.to_owned()));
            (program, self.mysql_arguments(is_mariadb), "MYSQL_PWD")
        } else {
            let mut arguments = vec![self.connection_string()];
            // The TLS mode was chosen for a login without a password, so psql must not ask for one.
            arguments.extend(self.password.is_none().then(|| "--no-password".to_owned()));
            ("psql", arguments, "PGPASSWORD")
        };
        // An empty value hides an inherited password, which is for another server.
        environment.push((variable.to_owned(), self.password.unwrap_or_default().to_owned()));
        ClientCommand {
            program: program.to_owned(),
            arguments,
            environment,
        }
    }

    fn ca(&self) -> Option<String> {
        if let Some(path) = &self.login.tls.ca {
            return Some(path.display().to_string());
        }
        let mut bundles = CA_BUNDLES.into_iter();
        let bundle = bundles.find(|path| self.environment.exists(Path::new(path)));
        let bundle = self.environment.variable("SSL_CERT_FILE").or(bundle.map(str::to_owned));
        bundle.filter(|_| self.tls == TlsMode::VerifyFull)
    }

    /// Returns libpq's `name=value` form. A database's name on its own could itself be taken for that form.
    fn connection_string(&self) -> String {
        let login = self.login;
        let (host, port) = match self.address {
            ServerAddress::Tcp { host, port } => (host.clone(), Some(*port)),
            ServerAddress::Unix(path) => {
                let path = path.to_string_lossy();
                let parts = split_socket_path(&path);
                parts.map_or((path.to_string(), None), |(directory, port)| {
                    (directory.to_owned(), Some(port))
                })
            }
        };
        let binding = (login.channel_binding == ChannelBinding::Require).then(|| "require".to_owned());
        let parameters = [
            ("host", Some(host)),
            ("hostaddr", Some(String::new())),
            ("port", port.map(|port| port.to_string())),
            ("user", Some(login.user().to_owned())),
            ("dbname", self.database.map(str::to_owned)),
            // qd has already taken from `.pgpass` all that is meant for this server.
            ("passfile", Some(NO_FILE.to_owned())),
            // Otherwise the file of `PGSERVICE` could supply one.
            ("password", self.password.is_none().then(String::new)),
            ("sslmode", Some(self.tls.as_postgres().to_owned())),
            ("sslrootcert", self.ca()),
            ("sslcert", path_text(login.tls.certificate.as_ref())),
            ("sslkey", path_text(login.tls.key.as_ref())),
            ("channel_binding", binding),
            ("options", login.options.clone()),
        ];
        let pairs = parameters.into_iter().filter_map(|(name, value)| {
            let escaped = value?.replace('\\', "\\\\").replace('\'', "\\'");
            Some(format!("{name}='{escaped}'"))
        });
        Vec::from_iter(pairs).join(" ")
    }

    /// Returns the installed client that suits the server best, and whether it is MariaDB's.
    fn find_mysql_client(&self) -> (&'static str, bool) {
        let search_path = self.environment.variable("PATH").unwrap_or_default();
        let directory_with = |program: &str| {
            std::env::split_paths(&search_path).find(|directory| self.environment.exists(&directory.join(program)))
        };
        let (mysql, mariadb) = (directory_with("mysql"), directory_with("mariadb"));
        // MariaDB's packages install `mysql` as a link beside `mariadb`.
        let has_real_mysql = mysql.is_some() && mysql != mariadb;
        let prefers_mariadb = self.login.product() == Product::MariaDb;
        let uses_mariadb = if has_real_mysql {
            prefers_mariadb && mariadb.is_some()
        } else {
            prefers_mariadb || mariadb.is_some()
        };
        (if uses_mariadb { "mariadb" } else { "mysql" }, uses_mariadb)
    }

    fn mysql_arguments(&self, is_mariadb: bool) -> Vec<String> {
        let login = self.login;
        // A password in an option file would take the place of the variable's, whatever host it is meant for.
        let mut arguments = vec!["--no-defaults".to_owned(), "--default-character-set=utf8mb4".to_owned()];
        arguments.extend(match self.address {
            ServerAddress::Tcp { host, port } => [
                "--protocol=TCP".to_owned(),
                format!("--host={host}"),
                format!("--port={port}"),
            ],
            ServerAddress::Unix(path) => [
                "--protocol=SOCKET".to_owned(),
                "--host=localhost".to_owned(),
                format!("--socket={}", path.display()),
            ],
        });
        let options = [
            ("user", Some(login.user().to_owned())),
            ("database", self.database.map(str::to_owned)),
            ("ssl-ca", self.ca()),
            ("ssl-cert", path_text(login.tls.certificate.as_ref())),
            ("ssl-key", path_text(login.tls.key.as_ref())),
        ];
        let options = options.into_iter();
        arguments.extend(options.filter_map(|(name, value)| Some(format!("--{name}={}", value?))));
        if is_mariadb {
            arguments.extend(mariadb_tls_options(self.tls).iter().map(|option| (*option).to_owned()));
            return arguments;
        }
        arguments.push(format!("--ssl-mode={}", self.tls.as_mysql()));
        arguments.extend(login.allows_cleartext.then(|| "--enable-cleartext-plugin".to_owned()));
        arguments.extend(login.public_key.as_ref().map(|key| match key {
            PublicKey::File(path) => format!("--server-public-key-path={}", path.display()),
            PublicKey::FromServer => "--get-server-public-key".to_owned(),
        }));
        arguments
    }
}

/// Returns the options of MariaDB's client, which insists on TLS only if it also verifies the certificate.
fn mariadb_tls_options(mode: TlsMode) -> &'static [&'static str] {
    match mode {
        TlsMode::Disable => &["--skip-ssl"],
        TlsMode::Prefer => &["--ssl", "--skip-ssl-verify-server-cert"],
        TlsMode::Require | TlsMode::VerifyCa | TlsMode::VerifyFull => &["--ssl", "--ssl-verify-server-cert"],
    }
}

fn path_text(path: Option<&PathBuf>) -> Option<String> {
    path.map(|path| path.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::login::Recorded;

    fn remote_command(url: &str, database: Option<&str>, installed: &[&str]) -> ClientCommand {
        let mut environment = Recorded::new("PATH=/opt/bin:/usr/bin").with_file(CA_BUNDLES[0], 0o644, "");
        for program in installed {
            environment = environment.with_file(program, 0o755, "");
        }
        let login = Login::parse_in(url, &environment).unwrap();
        Invocation::new(&login, login.address(), Peer::Network, database, &environment).command()
    }

    #[test]
    fn psql_gets_the_password_by_variable_under_verified_tls() {
        let command = remote_command("postgres://web:hunter2@db.example/shop", Some("a' host='b"), &[]);
        assert_eq!(
            command.arguments,
            [
                "host='db.example' hostaddr='' port='5432' user='web' dbname='a\\' host=\\'b' passfile='/nonexistent' \
            sslmode='verify-full' sslrootcert='/etc/ssl/certs/ca-certificates.crt'"
            ]
        );
        assert_eq!(command.environment, [("PGPASSWORD".to_owned(), "hunter2".to_owned())]);
        assert!(!format!("{command:?}").contains("hunter2"));
    }

    #[test]
    fn a_client_without_a_password_finds_none_in_its_own_files() {
        let psql = remote_command("postgres://web@db.example", None, &[]);
        assert!(
            psql.arguments[0].contains("passfile='/nonexistent' password=''"),
            "{psql:?}"
        );
        let mysql = remote_command("mysql://web@db.example", None, &[]);
        let variables = Vec::from_iter(mysql.environment.iter().map(|(name, value)| format!("{name}={value}")));
        assert_eq!(variables, ["MYSQL_TEST_LOGIN_FILE=/nonexistent", "MYSQL_PWD="]);
    }

    #[test]
    fn tls_options_suit_the_installed_client() {
        let url = "mysql://web:hunter2@db.example/shop";
        for (installed, program, option) in [
            (&["/usr/bin/mysql"][..], "mysql", "--ssl-mode=VERIFY_IDENTITY"),
            (
                &["/usr/bin/mysql", "/usr/bin/mariadb"],
                "mariadb",
                "--ssl-verify-server-cert",
            ),
            (
                &["/opt/bin/mysql", "/usr/bin/mariadb"],
                "mysql",
                "--ssl-mode=VERIFY_IDENTITY",
            ),
        ] {
            let command = remote_command(url, None, installed);
            assert_eq!(
                (&*command.program, &**command.arguments.last().unwrap()),
                (program, option)
            );
            assert_eq!(command.arguments[0], "--no-defaults");
            assert!(!command.arguments.concat().contains("hunter2"));
        }
    }

    #[test]
    fn root_runs_psql_as_the_local_servers_user() {
        let server = LocalServer {
            pid: std::process::id(),
            uid: Some(4242),
            socket_paths: vec!["/run/postgresql/.s.PGSQL.5433".to_owned()],
            ..LocalServer::default()
        };
        let command = Target::Local(server).client_command(None).unwrap();
        let line = format!("{} {}", command.program, command.arguments.join(" "));
        assert!(
            line.contains("psql host='/run/postgresql' hostaddr='' port='5433'"),
            "{line}"
        );
        assert_eq!(line.starts_with("setpriv --reuid=4242 "), qd_root::is_root());
    }
}
