use super::*;
use crate::connection::{TcpListener, socket::Peer};

/// Returns the URL, followed by the password for the login's database.
fn summary(login: Result<Login, LoginError>) -> String {
    match login {
        Ok(login) => {
            let database = login.database().unwrap_or(login.default_database());
            format!("{login} {}", login.password(Some(database)).unwrap_or("-"))
        }
        Err(error) => error.to_string(),
    }
}

fn parse(url: &str, environment: &Recorded) -> String {
    summary(Login::parse_in(url, environment))
}

fn local_server(product: Product, socket: &str, port: u16) -> LocalServer {
    LocalServer {
        product,
        pid: std::process::id(),
        socket_paths: vec![socket.to_owned()],
        tcp: Some(TcpListener {
            address: ([0, 0, 0, 0], port).into(),
            namespace: None,
            is_own: true,
        }),
        may_use_credentials: true,
        ..LocalServer::default()
    }
}

/// Returns the user and the password for a local server, whose default user is `owner`.
fn local(server: &LocalServer, environment: &Recorded) -> String {
    let login = Login::for_local_in(server, "owner".to_owned(), environment).unwrap();
    format!("{} {}", login.user(), login.password(login.database()).unwrap_or("-"))
}

fn in_container(mut server: LocalServer) -> LocalServer {
    server.tcp.as_mut().unwrap().namespace = Some(1);
    server
}

#[test]
fn urls_are_read_as_the_clients_read_them() {
    let environment = Recorded::new("").with_file("/tmp/.s.PGSQL.5433", 0o777, "");
    for (url, expected) in [
        (
            "postgresql://web:p%40s%2Fs+#@db:6432/my%20shop",
            "postgres://web@db:6432/my%20shop p@s/s+#",
        ),
        ("postgres://web@corp:p@ss@db", "postgres://web%40corp@db:5432/ p@ss"),
        (
            "postgresql+psycopg://[::1]/a?user=b&password=c",
            "postgres://b@[::1]:5432/a c",
        ),
        ("postgres://[2001:db8::1]:5433", "postgres://ann@[2001:db8::1]:5433/ -"),
        (
            "postgres://web@/shop?host=/run/pg&port=5433",
            "postgres://web@/shop?host=/run/pg&port=5433 -",
        ),
        (
            "postgres://%2Frun%2Fpg/shop",
            "postgres://ann@/shop?host=/run/pg&port=5432 -",
        ),
        ("postgres://:5433", "postgres://ann@/?host=/tmp&port=5433 -"),
        (
            "postgres://db?application_name=shop&gssencmode=disable",
            "postgres://ann@db:5432/ -",
        ),
        ("mysql://web:x@db/shop?charset=utf8mb4", "mysql://web@db:3306/shop x"),
        (
            "mariadb://root@localhost?socket=/tmp/my.sock",
            "mariadb://root@/?socket=/tmp/my.sock -",
        ),
    ] {
        assert_eq!(parse(url, &environment), expected);
        let login = Login::parse_in(url, &environment).unwrap();
        let shown = Login::parse_in(&login.to_string(), &environment).unwrap();
        assert_eq!((shown.address(), shown.user()), (login.address(), login.user()));
    }
    let console = Login::parse_in("postgres://db:6432/pgbouncer", &environment).unwrap();
    assert_eq!(console.product(), Product::PgBouncer);
}

#[test]
fn errors_and_debug_output_never_show_the_password() {
    let environment = Recorded::new("");
    for url in [
        "postgres://web:hunter2@db:x/shop",
        "postgres://web:12/hunter2@db/shop",
        "postgres://web:12?hunter2=a@db/shop",
        "postgres://web:hunter2",
        "postgres://web:hunter2%ff@db",
        "postgres://db?sslpassword=hunter2",
        "redis://web:hunter2@db",
    ] {
        let error = Login::parse_in(url, &environment).unwrap_err();
        assert!(!format!("{error} {error:?}").contains("hunter2"), "{error}");
    }
    let login = Login::parse_in("mysql://web:hunter2@db", &environment).unwrap();
    assert_eq!(
        format!("{login:?} {}", login.name()),
        "Login(mysql://web@db:3306/) db:3306"
    );
}

#[test]
fn settings_that_cannot_be_applied_are_refused() {
    for (url, variables, expected) in [
        (
            "postgres://a,b",
            "",
            "invalid URL: expected one host; lists are unsupported",
        ),
        (
            "postgres://",
            "PGHOST=a,b",
            "invalid PGHOST: expected one host; lists are unsupported",
        ),
        ("postgres://db:0", "", "invalid port in the URL: expected 1-65535"),
        ("postgres://db", "PGSERVICE=shop", "unsupported setting PGSERVICE"),
        ("postgres://db", "PGSSLCRL=/a", "unsupported setting PGSSLCRL"),
        (
            "postgres://db?require_auth=md5",
            "",
            "unsupported setting require_auth in the URL",
        ),
        (
            "postgres://db?target_session_attrs=primary",
            "",
            "unsupported setting target_session_attrs",
        ),
        (
            "postgres://db?sslmod=require",
            "",
            "unsupported setting sslmod in the URL",
        ),
        (
            "postgres://db",
            "PGSSLMODE=yes",
            "invalid PGSSLMODE: expected disable, ",
        ),
        ("postgres://db?sslmode=verify-ca", "", "invalid sslrootcert"),
        (
            "postgres://db?sslmode=require&sslrootcert=system",
            "",
            "invalid sslmode",
        ),
        (
            "mysql://db?tls-version=TLSv1.3",
            "",
            "unsupported setting tls-version in the URL",
        ),
        ("mysql://db?socket=/tmp/my.sock", "", "invalid host"),
    ] {
        let message = parse(url, &Recorded::new(variables));
        assert!(message.starts_with(expected), "{url}: {message}");
    }
    for (mode, text, expected) in [
        (
            0o600,
            "[client]\nssl_crl=/a",
            "unsupported setting ssl-crl in /home/ann/.my.cnf",
        ),
        (0o600, "!includedir /etc/mysql", "other than !include are unsupported"),
        (0o600, "!include /home/ann/.my.cnf", "nested too deeply"),
        (0o666, "", "world-writable"),
    ] {
        let message = parse("mysql://db", &Recorded::new("").with_file("~/.my.cnf", mode, text));
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn variables_complete_a_url_but_their_password_stays_with_their_host() {
    let environment = Recorded::new("PGHOST=db PGPORT=5433 PGUSER=web PGDATABASE=shop PGPASSWORD=x");
    assert_eq!(parse("postgres://", &environment), "postgres://web@db:5433/shop x");
    assert_eq!(
        parse("postgres://ops:y@DB:1/a", &environment),
        "postgres://ops@db:1/a y"
    );
    assert_eq!(
        parse("postgres://other", &environment),
        "postgres://web@other:5433/shop -"
    );
    assert_eq!(
        parse("mysql://db", &Recorded::new("MYSQL_PWD=x")),
        "mysql://ann@db:3306/ x"
    );
    let environment = Recorded::new("MYSQL_HOST=db MYSQL_PWD=x");
    assert_eq!(parse("mysql://other", &environment), "mysql://ann@other:3306/ -");
}

#[test]
fn first_matching_line_of_pgpass_wins() {
    let text = "\u{feff}db:5432:shop:web:a\\:b\\\\c \r\n# db:*:*:*:comment\r\n\r\nshort:line\r\n\\*:*:*:*:star\r\n\
        localhost:*:*:*:socket\r\n\\:\\:1:*:*:*:six\r\ndb:*:*:web:any:extra\r\n*:1:billing:*:last";
    let environment = Recorded::new("").with_file("~/.pgpass", 0o600, text);
    for (url, expected) in [
        ("postgres://web@db/shop", " a:b\\c "),
        ("postgres://web@db/other", " any"),
        ("postgres://ops@db/shop", " -"),
        ("postgres://?host=/run/pg", " socket"),
        ("postgres://[::1]", " six"),
        ("postgres://other:1", " last"),
        ("postgres://other:1/shop", " -"),
        ("postgres://web:own@db/shop", " own"),
    ] {
        let found = parse(url, &environment);
        assert!(found.ends_with(expected), "{url}: {found}");
    }
}

#[test]
fn pgpass_that_others_can_read_is_ignored_and_named() {
    let environment = Recorded::new("PGPASSFILE=/etc/pass").with_file("/etc/pass", 0o640, "*:*:*:*:x");
    let login = Login::parse_in("postgres://db", &environment).unwrap();
    assert_eq!(login.password(None), None);
    assert!(
        login
            .missing_password()
            .to_string()
            .ends_with("run chmod 600 /etc/pass")
    );
}

#[test]
fn option_file_is_read_as_users_write_it() {
    for (text, expected) in [
        ("[client]\nuser=web\npassword=x", "web@db:3306/ x"),
        (
            "\u{feff}[Client] # all\r\n  user = web # me\r\npassword = \"a#b 'c\" # d\r\n",
            "web@db:3306/ a#b 'c",
        ),
        (
            "[client]\npassword='a\\sb\\\\c\\d\\''\n;user=no\n#user=no",
            "ann@db:3306/ a b\\c\\d'",
        ),
        (
            "[client]\npassword=a=b#c\n[mysqld]\nuser=mysql\n[mysqldump]\npassword=no",
            "ann@db:3306/ a=b",
        ),
        (
            "[client]\nuser=a\n[mysql]\nuser=b\nloose_port=1\ndatabase=shop\nno-beep\nprompt=\\u>",
            "b@db:1/shop -",
        ),
        ("[client]\npassword", "ann@db:3306/ -"),
        ("!include ~/more.cnf\n[client]\nuser=web", "web@db:3306/ included"),
    ] {
        let environment = Recorded::new("").with_file("~/.my.cnf", 0o644, text);
        let environment = environment.with_file("~/more.cnf", 0o600, "[client]\npassword=included");
        assert_eq!(parse("mysql://db", &environment), format!("mysql://{expected}"));
    }
}

#[test]
fn option_file_applies_only_to_its_own_server_and_user() {
    let text = "[client]\nhost=db\nport=3307\nuser=web\npassword=x\nskip-ssl";
    let environment = Recorded::new("").with_file("~/.my.cnf", 0o600, text);
    assert_eq!(parse("mysql://", &environment), "mysql://web@db:3307/ x");
    assert_eq!(parse("mysql://ops@db", &environment), "mysql://ops@db:3307/ -");
    assert_eq!(parse("mysql://db:3308", &environment), "mysql://ann@db:3308/ -");
    assert_eq!(parse("mysql://?socket=/s", &environment), "mysql://ann@/?socket=/s -");
    let other = Login::parse_in("mysql://other", &environment).unwrap();
    assert_eq!((other.password(None), other.tls.mode), (None, None));

    let environment = Recorded::new("").with_file("~/.my.cnf", 0o600, "[client]\nsocket=/s");
    assert_eq!(parse("mysql://localhost", &environment), "mysql://ann@/?socket=/s -");
    assert_eq!(parse("mysql://localhost:1", &environment), "mysql://ann@localhost:1/ -");
}

#[test]
fn password_needs_verified_tls_on_a_network_unless_the_user_chose_a_mode() {
    for (url, peer, expected) in [
        ("postgres://a:x@db", Peer::Network, TlsMode::VerifyFull),
        ("postgres://a:x@db?ssl=true", Peer::Network, TlsMode::VerifyFull),
        ("postgres://a@db", Peer::Network, TlsMode::Prefer),
        ("postgres://a:x@db", Peer::Loopback, TlsMode::Prefer),
        ("postgres://a:x@db?sslmode=disable", Peer::Network, TlsMode::Disable),
        ("postgres://a:x@db?sslmode=require", Peer::UnixSocket, TlsMode::Disable),
        (
            "postgres://a@db?sslrootcert=system",
            Peer::Loopback,
            TlsMode::VerifyFull,
        ),
        ("mysql://a:x@db", Peer::Network, TlsMode::VerifyFull),
        ("mysql://a:x@db", Peer::UnixSocket, TlsMode::Disable),
        ("mysql://a@db?ssl=1", Peer::Loopback, TlsMode::Require),
        ("mysql://a:x@db?sslMode=REQUIRED", Peer::UnixSocket, TlsMode::Require),
        ("mysql://a:x@db?ssl_ca=/ca", Peer::Network, TlsMode::VerifyCa),
        (
            "mariadb://a@db?ssl-verify-server-cert=1",
            Peer::Loopback,
            TlsMode::VerifyFull,
        ),
    ] {
        let login = Login::parse_in(url, &Recorded::new("")).unwrap();
        assert_eq!(login.tls_mode(peer, login.password(None).is_some()), expected, "{url}");
    }
    let network = Peer::from_address(([192, 0, 2, 1], 5432).into());
    let mapped = Peer::from_address("[::ffff:127.0.0.1]:5432".parse().unwrap());
    assert_eq!((network, mapped), (Peer::Network, Peer::Loopback));
}

#[test]
fn server_that_qd_found_gets_no_password() {
    let environment = Recorded::new("PGPASSWORD=x MYSQL_PWD=x")
        .with_file("~/.pgpass", 0o600, "*:*:*:*:x")
        .with_file("~/.my.cnf", 0o600, "[client]\npassword=x");
    for product in [Product::Postgres, Product::PgBouncer, Product::MySql] {
        let chosen = local_server(product, "/run/socket", 1);
        assert_eq!(local(&chosen, &environment), "owner x");
        let received = serde_json::from_str(&serde_json::to_string(&chosen).unwrap()).unwrap();
        assert_eq!(local(&received, &environment), "owner -");
    }
}

#[test]
fn chosen_postgres_gets_only_credentials_for_its_address() {
    let server = local_server(Product::Postgres, "/run/postgresql/.s.PGSQL.5433", 5433);
    for (variables, expected) in [
        ("PGUSER=web PGPASSWORD=x", "web x"),
        (
            "PGUSER=web PGPASSWORD=x PGHOST=/var/run/postgresql PGPORT=5433",
            "web x",
        ),
        ("PGUSER=web PGPASSWORD=x PGHOST=db", "owner -"),
        ("PGUSER=web PGPASSWORD=x PGPORT=5432", "owner -"),
        ("PGUSER=web PGPASSWORD=x PGSERVICE=shop", "owner -"),
    ] {
        assert_eq!(local(&server, &Recorded::new(variables)), expected, "{variables}");
    }
    let text = "db:*:*:*:remote\nlocalhost:5432:*:*:neighbour\n127.0.0.1:5433:*:*:own";
    let environment = Recorded::new("").with_file("~/.pgpass", 0o600, text);
    assert_eq!(local(&server, &environment), "owner own");
    assert_eq!(local(&in_container(server), &environment), "owner -");
}

#[test]
fn chosen_mysql_gets_only_credentials_for_its_address() {
    let server = local_server(Product::MySql, "/run/mysqld/mysqld.sock", 3306);
    let file = |address| {
        let text = format!("[client]\nuser=web\npassword=x\n{address}");
        Recorded::new("").with_file("~/.my.cnf", 0o600, &text)
    };
    for (address, expected) in [
        ("", "web x"),
        ("host=localhost\nsocket=/var/run/mysqld/mysqld.sock", "web x"),
        ("host=127.0.0.1\nport=3306", "web x"),
        ("host=db", "owner -"),
        ("port=3307", "owner -"),
        ("socket=/tmp/other.sock", "owner -"),
    ] {
        assert_eq!(local(&server, &file(address)), expected, "{address}");
    }
    assert_eq!(local(&in_container(server), &file("")), "owner -");
}

#[test]
fn a_url_carries_the_tls_settings_of_the_variables_to_another_process() {
    for (url, variables, expected) in [
        ("postgres://web@db/shop", "", "postgres://web@db/shop"),
        (
            "postgres://web@db?connect_timeout=3&sslmode=verify-ca",
            "PGSSLMODE=disable PGSSLROOTCERT=/etc/a&b.pem PGSSLCERT=~/web.pem PGCHANNELBINDING=require",
            "postgres://web@db?connect_timeout=3&sslmode=verify-ca&sslrootcert=/etc/a%26b.pem\
             &sslcert=/home/ann/web.pem&channel_binding=require",
        ),
        (
            "postgres://web@db",
            "PGSSLROOTCERT=system",
            "postgres://web@db?sslmode=verify-full&sslrootcert=system",
        ),
        (
            "mysql://web@db?sslca=/ca.pem",
            "",
            "mysql://web@db?ssl-mode=VERIFY_CA&ssl-ca=/ca.pem",
        ),
    ] {
        let login = Login::parse_in(url, &Recorded::new(variables)).unwrap();
        assert_eq!(login.url_with_tls_settings(url), expected);
        assert_eq!(Login::parse_in(expected, &Recorded::new("")).unwrap(), login);
    }
}

#[test]
fn a_url_for_another_process_has_the_server_that_the_variables_selected() {
    let typed = "postgres:///shop?user=app&options=-cx%3D1";
    let login = Login::parse_in(typed, &Recorded::new("PGHOST=staging PGPORT=5433")).unwrap();
    assert_eq!(
        login.url_with_options_of(typed),
        "postgres://app@staging:5433/shop?options=-cx%3D1"
    );
}
