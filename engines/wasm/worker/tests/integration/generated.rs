//! Projects that a framework has built, and the bindings that they use.

use std::fs;

use qd_worker::Project;
use qd_worker_model::HandlerError;
use serde_json::json;

use crate::harness::{Dir, SHOW_ENV};

#[test]
fn a_generated_file_applies_with_the_projects_own_secrets_and_data() {
    let generated = json!({
        "configPath": "/old/wrangler.toml", "topLevelName": "app", "definedEnvironments": ["a", "b"],
        "targetEnvironment": "a", "main": "index.js", "no_bundle": true, "assets": {"directory": "../client"},
        "rules": [{"type": "ESModule", "globs": ["**/*.js"]}], "vars": {"MODE": "built"}, "triggers": {},
        "durable_objects": {"bindings": []}, "queues": {"producers": [], "consumers": []}, "services": [],
        "r2_buckets": [], "cloudchamber": {}, "logfwdr": {"bindings": []}, "compatibility_flags": ["nodejs_compat"],
    });
    let dir = Dir::new(&[
        ("wrangler.toml", "main = 'src/index.ts'"),
        (".dev.vars", "KEY=1"),
        (
            ".wrangler/deploy/config.json",
            r#"{"configPath": "../../dist/app/wrangler.json", "auxiliaryWorkers": []}"#,
        ),
        ("dist/app/wrangler.json", &generated.to_string()),
        ("dist/app/index.js", SHOW_ENV),
        ("dist/client/a.txt", "asset"),
    ]);
    let client = dir.start("", None);
    assert_eq!(client.json(), json!({"MODE": "built", "KEY": "1"}));
    assert_eq!(client.get("/a.txt"), "asset");
    let project = Project::read(&dir.settings("", Some("a"))).unwrap();
    assert_eq!(
        (project.state_dir, project.warnings),
        (dir.path(".qd/state"), Vec::new())
    );
    assert!(dir.error("", Some("b")).contains("was not built for `b`"));
    assert!(dir.error("wrangler.toml", None).contains("cannot load src/index.ts"));

    fs::remove_dir_all(dir.path("dist")).unwrap();
    assert!(
        dir.error("", None)
            .starts_with("dist/app/wrangler.json not found: build the project again")
    );
    let source = Project::read_source(&dir.settings("", None)).unwrap();
    assert_eq!(source.main, Some(dir.path("src/index.ts")));
}

#[test]
fn a_worker_can_bind_itself_but_no_remote_one() {
    let config = "name = 'app'\nmain = 'a.js'\nassets.directory = 'public'\n\
                  services = [{ binding = 'SELF', service = 'app' }]\n\
                  [env.good]\nservices = [{ binding = 'SELF', service = 'app-good' }]\n\
                  [env.bad]\nservices = [{ binding = 'SELF', service = 'app', remote = true }]";
    let script = "export default { async fetch(request, env) {
        const path = new URL(request.url).pathname;
        if (path === '/echo') return new Response(await request.text());
        if (path === '/post') return env.SELF.fetch('http://self/echo', { method: 'POST', body: 'sent' });
        return env.SELF.fetch(path === '/file' ? 'http://self/a.txt' : request);
    } };";
    let dir = Dir::new(&[("wrangler.toml", config), ("a.js", script), ("public/a.txt", "asset")]);
    let client = dir.start("", Some("good"));
    assert_eq!(client.try_get("/endless"), Err(HandlerError::Exception));
    assert_eq!(
        (client.get("/post"), client.get("/file")),
        ("sent".into(), "asset".into())
    );
    assert_eq!(
        dir.error("", Some("bad")),
        "wrangler.toml:8:25: `remote` of `SELF` in `services` is unsupported"
    );
}

#[test]
fn a_named_entrypoint_has_rpc_and_its_props() {
    let config = "name = 'app'\nmain = 'a.js'\n\
                  services = [{ binding = 'MATH', service = 'app', entrypoint = 'Sums', props = { base = 10 } }]";
    let script = "import { WorkerEntrypoint } from 'cloudflare:workers';
        export class Sums extends WorkerEntrypoint {
            add(a, b) { return { sum: this.ctx.props.base + a + b }; }
            fetch(request) { return new Response(request.url); }
        }
        export default { async fetch(request, { MATH }) {
            return Response.json([await MATH.add(1, 2), await (await MATH.fetch('http://sums/a')).text()]);
        } };";
    let dir = Dir::new(&[("wrangler.toml", config), ("a.js", script)]);
    assert_eq!(dir.start("", None).json(), json!([{"sum": 13}, "http://sums/a"]));
    dir.write("a.js", SHOW_ENV);
    let error = dir.error("", None);
    assert!(error.contains("`Sums` in `services` is not exported"), "{error}");
}

#[test]
fn version_metadata_has_an_id_and_the_time_of_loading() {
    let dir = Dir::new(&[
        ("wrangler.toml", "main = 'a.js'\nversion_metadata.binding = 'V'"),
        ("a.js", SHOW_ENV),
    ]);
    let version = dir.start("", None).json()["V"].take();
    assert!(
        uuid::Uuid::parse_str(version["id"].as_str().unwrap()).is_ok(),
        "{version}"
    );
    assert!(
        version["timestamp"]
            .as_str()
            .unwrap()
            .parse::<jiff::Timestamp>()
            .is_ok(),
        "{version}"
    );
    assert_eq!(version["tag"], "");
}
