//! Wrangler files, secrets and state.

use qd_worker::Project;
use serde_json::json;

use crate::harness::{Client, Dir, SHOW_ENV, responding, until};

const TOML: &str = r#"name = "shop"
main = "src/index.js"
compatibility_date = "2025-07-01"
routes = ["example.com/*"]

[vars]
MODE = "top"
LIMITS = { max = 3, tags = ["a"] }

[env.staging.vars]
MODE = "staging"

[env.bare]
name = "bare"
"#;

fn warnings(dir: &Dir, env: Option<&str>) -> Vec<String> {
    let project = Project::read(&dir.settings("", env)).unwrap();
    project.warnings.iter().map(|warning| dir.relative(warning)).collect()
}

#[test]
fn an_environment_inherits_main_but_not_vars() {
    let dir = Dir::new(&[("wrangler.toml", TOML), ("src/index.js", SHOW_ENV)]);
    for path in ["", "wrangler.toml", "src", "src/index.js"] {
        assert_eq!(
            dir.start(path, None).json(),
            json!({"MODE": "top", "LIMITS": {"max": 3, "tags": ["a"]}})
        );
    }
    assert_eq!(dir.start("", Some("staging")).json(), json!({"MODE": "staging"}));
    assert_eq!(dir.start("", Some("bare")).json(), json!({}));
    let routes =
        "wrangler.toml:4:1: settings for deployment and for wrangler are unsupported and have no effect: `routes`";
    assert_eq!(warnings(&dir, None), [routes]);
    assert_eq!(
        warnings(&dir, Some("bare")),
        [routes, "wrangler.toml:6:2: `vars` is not inherited by `env.bare`"]
    );
    assert!(
        dir.error("", Some("prod"))
            .ends_with("environment `prod` not found: the file has staging, bare")
    );
}

#[test]
fn another_script_does_not_get_the_projects_variables() {
    let dir = Dir::new(&[
        ("wrangler.toml", TOML),
        (".dev.vars", "KEY=1"),
        ("src/index.js", ""),
        ("tools/x.js", SHOW_ENV),
    ]);
    let client = dir.start("tools/x.js", None);
    assert_eq!(client.json(), json!({}));
    assert!(client.log().contains("wrangler.toml is not used"), "{}", client.log());
}

#[test]
fn jsonc_keeps_strings_and_positions() {
    let text = "/* é\n */ {\"main\": \"a.js\", // \"x\",\n\"vars\": {\"URL\": \"http://a/*b*/\\\",]\", \"L\": [1, /**/ ],},\n}";
    let dir = Dir::new(&[
        ("wrangler.jsonc", text),
        ("wrangler.toml", "invalid"),
        ("a.js", SHOW_ENV),
    ]);
    assert_eq!(
        dir.start("", None).json(),
        json!({"URL": "http://a/*b*/\",]", "L": [1]})
    );
    dir.write("wrangler.jsonc", "/* é\né */ {\"main\": 3}");
    assert!(
        dir.error("", None).starts_with("wrangler.jsonc:2:15: "),
        "{}",
        dir.error("", None)
    );
    for broken in ["{/* open", "{\"a\\", "", "[]", "/", "{\"vars\": {,,}}"] {
        dir.write("wrangler.jsonc", broken);
        assert!(dir.error("", None).starts_with("wrangler.jsonc:"), "{broken}");
    }
}

#[test]
fn unsupported_bindings_are_refused_by_name() {
    let text = "main = 'a.js'\nqueues = { producers = [] }\n[[r2_buckets]]\nbinding = 'B'\n[[vectorize]]\n\
                binding = 'D'\n[env.plain]\n";
    let dir = Dir::new(&[("wrangler.toml", text), ("a.js", SHOW_ENV)]);
    assert_eq!(
        dir.error("", None),
        "wrangler.toml:3:3: `r2_buckets` (R2) is unsupported\n\
         wrangler.toml:5:3: `vectorize` is unsupported"
    );
    assert_eq!(dir.start("", Some("plain")).json(), json!({}));
}

#[test]
fn ignored_settings_are_reported_and_a_build_command_is_not_run() {
    let text = "main = 'out.js'\nkv_namespace = [1]\ncompatibility_flags = ['url_original']\n\
                build.command = 'touch out.js'\ntriggers.crons = ['* * * * *']\n";
    let dir = Dir::new(&[("wrangler.toml", text)]);
    let warnings = warnings(&dir, None).join("\n");
    for expected in [
        "2:1: unknown key `kv_namespace`",
        "did you mean `kv_namespaces`",
        "`url_original`",
        "`build.command`",
        "`triggers.crons`",
    ] {
        assert!(warnings.contains(expected), "{expected}: {warnings}");
    }
    assert_eq!(
        dir.error("", None),
        "wrangler.toml:1:8: cannot load out.js: file not found; run the project's `build.command` first"
    );
    assert!(!dir.path("out.js").exists());
}

#[test]
fn invalid_projects_are_explained() {
    let dir = Dir::new(&[("a.py", "")]);
    assert!(
        dir.error("missing.js", None)
            .starts_with("cannot read missing.js: No such file")
    );
    assert!(dir.error("a.py", None).contains("unsupported file type"));
    dir.write("wrangler.toml", "name = 'x'");
    assert!(dir.error("", None).contains("has no `main`"));
    dir.write("wrangler.toml", "vars.A = '1'\nkv_namespaces = [{ binding = 'A' }]");
    assert_eq!(
        dir.error("", None),
        "wrangler.toml:2:30: the binding name `A` is already in use"
    );
}

#[test]
fn secrets_follow_wranglers_precedence() {
    let dir = Dir::new(&[
        ("wrangler.toml", "main = 'a.js'\nvars = { A = 'toml', B = 'toml' }"),
        ("a.js", SHOW_ENV),
        (".env", "A=env\nC=${A}-$NONE${NONE:-x}\\$A"),
        (".env.test.local", "D=local"),
    ]);
    assert_eq!(
        dir.start("", Some("test")).json(),
        json!({"A": "env", "B": "toml", "C": "env-x$A", "D": "local"})
    );
    dir.write(
        ".dev.vars",
        "# note\r\nexport A = \"1\\n#2\" # note\r\nB=$A # note\nE=\nF='a\nb'\nhunter2\nG: x=y",
    );
    assert_eq!(
        dir.start("", Some("test")).json(),
        json!({"A": "1\n#2", "B": "$A", "E": "", "F": "a\nb", "G": "x=y"})
    );
    assert_eq!(
        warnings(&dir, None),
        [".dev.vars:7:1: the line is ignored: expected NAME=VALUE"]
    );
    dir.write(".dev.vars.test", "A=test\nB=test");
    let mut settings = dir.settings("", Some("test"));
    settings.vars.insert("B".to_owned(), "flag".to_owned());
    assert_eq!(Client::start(settings).json(), json!({"A": "test", "B": "flag"}));
}

#[test]
fn secrets_stay_out_of_the_log() {
    let dir = Dir::new(&[
        ("a.js", &responding("console.log('is', env.KEY, env)")),
        (".dev.vars", "KEY=correct-horse"),
    ]);
    let client = dir.start("a.js", None);
    client.get("/");
    until("the message", || client.log().contains("is [secret]"));
    assert!(!client.log().contains("horse"));
}

#[test]
fn data_persists_and_pending_migrations_are_reported() {
    let text = "main = 'a.js'\nkv_namespaces = [{ binding = 'KV', id = 'k' }]\n\
                d1_databases = [{ binding = 'DB', database_name = 'shop', database_id = '' }]";
    let script = responding(
        "await env.KV.get('n') ?? await env.KV.put('n', String(await env.DB.prepare('SELECT n FROM t').first('n')))",
    );
    let dir = Dir::new(&[
        ("wrangler.toml", text),
        ("a.js", &script),
        ("migrations/1.sql", "CREATE TABLE t AS SELECT 7 n"),
    ]);
    let project = qd_worker::check(&dir.settings("", None)).unwrap();
    assert_eq!(project.bindings(), [("KV", "kv"), ("DB", "d1")]);
    assert!(!dir.path(".qd").exists());
    let client = dir.start("", None);
    assert!(client.try_get("/").is_err());
    assert!(
        client.log().contains("`DB` has pending migrations (1)"),
        "{}",
        client.log()
    );
    let d1 = &project.databases[0];
    project
        .open_database(d1)
        .unwrap()
        .apply_migration(&d1.migrations_dir, &d1.migrations_table, "1.sql")
        .unwrap();
    assert_eq!(client.get("/"), "");
    assert_eq!(dir.start("", None).get("/"), "7");
    for file in [".qd/.gitignore", ".qd/state/kv/k.sqlite", ".qd/state/d1/DB.sqlite"] {
        assert!(dir.path(file).exists(), "{file}");
    }
}
