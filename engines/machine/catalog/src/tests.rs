use std::{fs, path::Path};

use qd_core::Severity::{self, Error, Info, Warn};
use qd_host_model::{ProcessInfo, evidence::ErrorClass};

use super::*;
use crate::{
    load::{Loader, MAX_FILE_BYTES, MAX_FILES, load_as_root, load_as_user},
    parse::Origin,
};

const GUIDE: &str = include_str!("../../../../assets/guide/programs.md");

fn with_file(text: &str) -> &'static Catalog {
    let mut loader = Loader::new();
    loader.add_text(text, Path::new("/a.kdl"), Origin::User).unwrap();
    Box::leak(Box::new(loader.finish()))
}

/// Returns the catalogue with the files that the guide shows.
fn with_guide() -> &'static Catalog {
    let blocks = GUIDE.split("```kdl\n").skip(1);
    with_file(&String::from_iter(blocks.map(|rest| rest.split("```").next().unwrap())))
}

fn meaning(catalog: &'static Catalog, writer: &str, level: Option<Severity>, text: &str) -> Meaning {
    catalog.read_entry(catalog.by_name(writer), level, text).meaning
}

fn texts(problems: &[FileProblem]) -> Vec<String> {
    problems.iter().map(ToString::to_string).collect()
}

fn name(program: Option<&Program>) -> &str {
    program.map_or("", |program| &program.name)
}

#[test]
fn every_built_in_file_loads_and_its_examples_hold() {
    let catalog = Catalog::current();
    assert_eq!(texts(catalog.problems()), [""; 0]);
    assert_eq!(texts(&catalog.check_all_examples()), [""; 0]);
    for similar in catalog.programs().flat_map(|program| &program.similar) {
        assert_eq!(name(catalog.by_name(similar)), similar);
    }
    for owner in catalog.messages.iter().filter_map(|message| message.owner.as_ref()) {
        assert_eq!(name(catalog.by_name(owner)), owner);
    }
}

#[test]
fn a_message_applies_only_to_its_own_program() {
    let has = |writer, text, tag| meaning(Catalog::current(), writer, Some(Info), text).has(tag);
    let deferred = "4F1: to=<a@example.org>, status=deferred (mailbox busy)";
    assert!(has("postfix/smtp", deferred, Tag::Failure));
    assert!(!has("shop", deferred, Tag::Failure) && !has("nginx", deferred, Tag::Failure));
    // A distinctive message also applies where the writer is unknown, but not in another server's log.
    let crash = "Worker (pid:7) was sent SIGKILL!";
    assert!(has("gunicorn", crash, Tag::Crash) && has("shop", crash, Tag::Crash) && has("python3", crash, Tag::Crash));
    assert!(!has("postgres", crash, Tag::Crash));
}

#[test]
fn no_routine_word_hides_an_error() {
    for text in [
        "shard 3 is upgrading, refusing writes",
        "shard 3 is up, but refuses writes",
        "cannot connect from this pool",
        "the deprecated API was removed",
        "no longer listening on :80",
        "the cache is starting up",
        "unexpected EOF in the order",
        "payment declined, detail: card",
    ] {
        let found = meaning(Catalog::current(), "shop", Some(Error), text);
        assert!(found.has(Tag::Failure) && found.has(Tag::Trouble), "{text}");
    }
}

#[test]
fn routine_lines_are_no_trouble_whether_or_not_their_writer_is_known() {
    for (writer, level, text) in [
        ("postfix", None, "connect from unknown[192.0.2.9]"),
        ("postfix", None, "lost connection after CONNECT from unknown[192.0.2.9]"),
        ("redis", Some(Warn), "Server initialized"),
        (
            "redis",
            Some(Warn),
            "WARNING Memory overcommit must be enabled! A save may fail",
        ),
        (
            "haproxy",
            Some(Warn),
            "Server shop/a is UP, reason: Layer4 check passed",
        ),
        (
            "sshd",
            Some(Error),
            "kex_exchange_identification: Connection closed by remote host",
        ),
        (
            "sshd",
            None,
            "Disconnected from invalid user bob 192.0.2.9 port 40112 [preauth]",
        ),
        (
            "postgres",
            Some(Info),
            "statement: select * from failed_jobs where error is null",
        ),
        (
            "apache2",
            Some(Error),
            "AH01071: Got error 'PHP message: PHP Notice: Undefined index: a'",
        ),
        (
            "nginx",
            Some(Error),
            "FastCGI sent in stderr: \"PHP message: PHP Deprecated: a\" while reading",
        ),
    ] {
        for writer in [writer, ""] {
            assert!(
                !meaning(Catalog::current(), writer, level, text).has(Tag::Trouble),
                "{writer}: {text}"
            );
        }
    }
}

#[test]
fn an_attempt_to_take_a_lock_is_no_failure() {
    let classify = |text| meaning(Catalog::current(), "", None, text);
    assert!(!classify("Attempting to acquire lock 1407 on /run/job.lock").has(Tag::Failure));
    assert_eq!(
        classify("Couldn't acquire lock /run/job.lock").class,
        ErrorClass::Locked
    );
}

#[test]
fn a_clients_request_adds_no_meaning() {
    let text = "open() failed (13: Permission denied), client: 192.0.2.1, request: \"GET /a/ /favicon.ico deploy\"";
    let found = meaning(Catalog::current(), "nginx", Some(Error), text);
    assert!(found.class == ErrorClass::Denied && found.has(Tag::Trouble) && !found.has(Tag::Deployment));
}

#[test]
fn a_users_messages_decide_at_any_level_and_before_the_built_in_ones() {
    let catalog = with_guide();
    assert_eq!(texts(&catalog.check_examples()), [""; 0]);
    let held = meaning(
        catalog,
        "ledger",
        Some(Info),
        "posting 3 held back: login failed at the vault",
    );
    assert!(held.has(Tag::Failure) && !held.has(Tag::ClientFault));
    assert!(!meaning(catalog, "ledger", Some(Error), "the mirror lags: timed out").has(Tag::Failure));
    assert!(!meaning(catalog, "ledger", Some(Info), "posting 4 overbooked").has(Tag::Success));
    assert!(!meaning(catalog, "shop", Some(Info), "order 3 held back").has(Tag::Failure));
    assert!(!meaning(catalog, "nginx", Some(Error), "no live upstreams for legacy-feed").has(Tag::Failure));
    assert!(meaning(catalog, "nginx", Some(Error), "no live upstreams").has(Tag::Generic));
    let replaced = with_file("program \"postgres\" replace=#true { port 5433 }");
    assert_eq!(replaced.by_name("postgres").unwrap().ports, [5433]);
    assert_eq!(replaced.by_executable("postmaster"), None);
}

#[test]
fn a_process_is_known_by_its_name_directory_script_or_unit() {
    let catalog = with_file("program \"ledger\" { script \"bin/ledgerd.py\"; unit \"books.service\" }");
    for (process_name, command, unit, expected) in [
        ("php-fpm8.2", "php-fpm: pool www", None, "php-fpm"),
        ("clickhouse-serv", "", None, "clickhouse"),
        ("master", "/usr/lib/postfix/sbin/master -w", None, "postfix"),
        ("master", "/usr/lib/cyrus/master", None, ""),
        ("python3", "python3 -u /srv/bin/ledgerd.py", None, "ledger"),
        ("ledgerd.py", "/usr/bin/python3 /srv/bin/ledgerd.py", None, "ledger"),
        ("python3", "python3 lint.py bin/ledgerd.py", None, "python"),
        ("vim", "vim bin/ledgerd.py", None, ""),
        ("sh", "sh -c nginx", None, "shell"),
        ("python3", "python3 -m uvicorn shop:app", None, "uvicorn"),
        ("gunicorn", "gunicorn books:app", Some("books@eu.service"), "ledger"),
    ] {
        let process = ProcessInfo {
            name: process_name.to_owned(),
            command: Some(command.split(' ').map(str::to_owned).collect()),
            unit: unit.map(str::to_owned),
            ..ProcessInfo::default()
        };
        assert_eq!(name(catalog.by_process(&process)), expected, "{command}");
    }
}

#[test]
fn units_tags_and_files_name_their_program() {
    let catalog = Catalog::current();
    for (given, expected) in [
        ("postgresql@15-main.service", "postgresql"),
        ("php8.2-fpm.service", "php-fpm"),
        ("postfix/submission/smtpd", "postfix"),
        ("CRON", "cron"),
        ("redis-exporter", ""),
    ] {
        assert_eq!(name(catalog.by_name(given)), expected, "{given}");
    }
    for (path, expected) in [
        ("/var/log/postgresql/pgbouncer.log.1", "pgbouncer"),
        ("/var/log/postgresql/postgresql-15-main.log", "postgresql"),
        ("/opt/run/haproxy.log", "haproxy"),
        ("/var/log/supervisor/shop-stderr.log", ""),
    ] {
        assert_eq!(name(catalog.by_log(path)), expected, "{path}");
    }
}

#[test]
fn a_mistake_is_reported_with_its_line() {
    for (setting, expected) in [
        ("message \"a b\" means=\"failure\"", "`message` needs example="),
        ("message \"a b\" means=\"bad\" example=\"a b\"", "invalid meaning `bad`"),
        (
            "message \"a b\" means=\"success failure\" example=\"a b\"",
            "only one of",
        ),
        ("message \"*a*\" means=\"failure\" example=\"a\"", "invalid phrase `a`"),
        (
            "message \"a b\" means=\"stop\" exmple=\"a\" example=\"a b\"",
            "property `exmple`",
        ),
        (
            "message \"a b\" next=\"raise {setting}\" example=\"a b\"",
            "need setting=",
        ),
        ("log \"a.log\"", "invalid path `a.log`"),
        ("log \"/**/a.log\"", "without `**`"),
        ("log /var/a.log", "double quotes"),
        ("port 0", "invalid port `0`"),
        ("kind \"containers\"", "unsupported kind"),
        ("proces \"a\"", "unknown setting `proces`"),
        ("process \"a", "unclosed string"),
        ("process \"a\" { b }", "takes no block"),
    ] {
        let text = format!("// a\nprogram \"a\" {{\n    {setting}\n}}\n");
        let error = Loader::default()
            .add_text(&text, Path::new("/a.kdl"), Origin::User)
            .unwrap_err();
        assert!(
            error.line == 3 && error.message.contains(expected),
            "{setting}: {error}"
        );
    }
}

#[test]
fn a_file_cannot_make_qd_connect_to_a_process() {
    let text = "program \"docker\" { process \"shop\" }";
    let error = Loader::new()
        .add_text(text, Path::new("/a.kdl"), Origin::User)
        .unwrap_err();
    assert!(error.message.starts_with("cannot add processes"), "{error}");
}

#[test]
fn an_example_must_match_and_keep_its_meaning() {
    let catalog = with_file(
        r#"program "a" {
            message "done" means="success" example="undone"
            message "held" means="failure" example="held, then done"
        }"#,
    );
    let problems = texts(&catalog.check_examples());
    assert_eq!(problems[0], "/a.kdl, line 2: the example does not match");
    assert!(problems[1].starts_with("/a.kdl, line 3: the example does not mean `failure`"));
}

#[test]
fn a_bad_file_does_not_keep_the_others_from_loading() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    fs::write(path("a.kdl"), "program \"half\" {}\nprogram {").unwrap();
    fs::write(path("b.kdl"), " ".repeat(MAX_FILE_BYTES as usize + 1)).unwrap();
    rustix::fs::mknodat(
        rustix::fs::CWD,
        path("c.kdl"),
        rustix::fs::FileType::Fifo,
        rustix::fs::Mode::RWXU,
        0,
    )
    .unwrap();
    fs::write(path("d.kdl"), "program \"good\" {}").unwrap();
    fs::write(path("notes.txt"), "{").unwrap();
    for number in 0..MAX_FILES {
        fs::write(path(&format!("e{number}.kdl")), "").unwrap();
    }
    let catalog = load_as_user(&path("missing"), Some(directory.path().to_owned()));
    assert!(catalog.by_name("good").is_some() && catalog.by_name("half").is_none());
    let problems = texts(catalog.problems());
    let expected = [
        "a.kdl is not loaded: line 2: unclosed",
        "larger than 64 KiB",
        "not a regular file",
        "first 100 files",
    ];
    assert_eq!(problems.len(), expected.len(), "{problems:?}");
    for (problem, expected) in problems.iter().zip(expected) {
        assert!(problem.contains(expected), "{problem}");
    }
    assert!(catalog.left_out_by_root().is_some());
}

#[test]
fn root_reports_the_files_that_another_user_could_have_written() {
    use std::os::unix::fs::PermissionsExt;
    let [system, own, empty] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    for directory in [&system, &own] {
        fs::write(directory.path().join("a.kdl"), "program \"ledger\" {}").unwrap();
    }
    fs::set_permissions(system.path(), fs::Permissions::from_mode(0o775)).unwrap();
    let catalog = load_as_root(system.path(), [own.path().to_owned(), empty.path().to_owned()]);
    assert_eq!(catalog.by_name("ledger"), None);
    let [writable, left_out] = &texts(catalog.problems())[..] else {
        panic!("{:?}", catalog.problems())
    };
    assert!(writable.contains("another user than root can write"), "{writable}");
    assert!(
        left_out.ends_with("root loads only the files in /etc/quarterdeck/programs"),
        "{left_out}"
    );
}
