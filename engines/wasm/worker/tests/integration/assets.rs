//! Static assets. The expected responses are those of Miniflare 4.

use std::os::unix::fs::symlink;

use serde_json::{Value, json};

use crate::harness::{Client, Dir, responding, until};

/// A path, and its result for each `html_handling`: a file, `>` and a location, or a status.
const HTML_HANDLING: &str = "\
    /                 index.html        index.html        index.html        404
    /index            >/                >/                >/                404
    /index.html       >/                >/                >/                index.html
    /page             page.html         >/page/           page.html         404
    /page/            >/page            page.html         >/page            404
    /page.html        >/page            >/page/           >/page            page.html
    /page/index       >/page            >/page/           >/page            404
    /page/index.html  >/page            >/page/           >/page            404
    /dir              >/dir/            >/dir/            dir/index.html    404
    /dir/             dir/index.html    dir/index.html    >/dir             404
    /dir.html         >/dir/            >/dir/            >/dir             404
    /dir/index        >/dir/            >/dir/            >/dir             404
    /dir/index.html   >/dir/            >/dir/            >/dir             dir/index.html
    /both             both.html         >/both/           both.html         404
    /both/            both/index.html   both/index.html   >/both            404
    /both.html        >/both            both.html         >/both            both.html
    /both/index       >/both/           >/both/           >/both            404
    /both/index.html  >/both/           >/both/           both/index.html   both/index.html
    /raw              raw               raw               raw               raw
    /raw/             404               raw.html          404               404
    /raw.html         raw.html          >/raw/            raw.html          raw.html
    /bin/index        bin/index         bin/index         bin/index         bin/index
    /none             404               404               404               404";
const NAVIGATE: &[(&str, &str)] = &[("Sec-Fetch-Mode", "navigate")];

/// Creates a project whose assets contain their own names, and a script `a.js` that responds with `worker`.
fn project(mut config: Value, files: &str) -> Dir {
    config["assets"]["directory"] = "public".into();
    let dir = Dir::new(&[
        ("wrangler.json", &config.to_string()),
        ("a.js", &responding("'worker'")),
    ]);
    files
        .split(' ')
        .for_each(|name| dir.write(&format!("public/{name}"), name));
    dir
}

/// Describes a response as in [`HTML_HANDLING`]. Other statuses come first.
fn outcome(client: &Client, method: &str, path: &str, headers: &[(&str, &str)]) -> String {
    let reply = client
        .send(method, path, headers)
        .unwrap_or_else(|_| panic!("{}", client.log()));
    match (reply.status, reply.header("location")) {
        (200, _) => reply.text.clone(),
        (307, Some(location)) => format!(">{location}"),
        (status, location) => format!("{status} {}", location.unwrap_or(&reply.text))
            .trim()
            .to_owned(),
    }
}

fn check(client: &Client, cases: &[(&str, &str)]) {
    for (path, expected) in cases {
        assert_eq!(outcome(client, "GET", path, &[]), *expected, "{path}");
    }
}

#[test]
fn html_handling_selects_the_canonical_path() {
    let files = "index.html page.html dir/index.html both.html both/index.html raw raw.html bin/index bin/index.html";
    for (mode, column) in [
        "auto-trailing-slash",
        "force-trailing-slash",
        "drop-trailing-slash",
        "none",
    ]
    .iter()
    .zip(1..)
    {
        let dir = project(json!({"assets": {"html_handling": mode}}), files);
        let client = dir.start("", None);
        for row in HTML_HANDLING
            .lines()
            .map(|line| Vec::from_iter(line.split_whitespace()))
        {
            assert_eq!(outcome(&client, "GET", row[0], &[]), row[column], "{mode} {}", row[0]);
        }
    }
}

#[test]
fn paths_are_redirected_to_their_encoded_form() {
    let dir = project(json!({"assets": {}}), "[id].txt é.html 100%.txt a/b.txt");
    let cases = [
        ("/[id].txt?q=1", ">/%5Bid%5D.txt?q=1"),
        ("/%5Bid%5D.txt", "[id].txt"),
        ("/%c3%a9.html", ">/%C3%A9"),
        ("/%C3%A9", "é.html"),
        ("/100%.txt", ">/100%25.txt"),
        ("//a//b.txt", ">/a/b.txt"),
        ("/a%2Fb.txt", ">/a/b.txt"),
        ("/a/b.txt/", "404"),
        ("/a", "404"),
    ];
    check(&dir.start("", None), &cases);
}

#[test]
fn the_nearest_404_page_is_served() {
    let dir = project(
        json!({"assets": {"not_found_handling": "404-page"}}),
        "404.html docs/404.html",
    );
    let cases = [
        ("/docs/a/b", "404 docs/404.html"),
        ("/docs", "404 404.html"),
        ("/404", "404.html"),
    ];
    check(&dir.start("", None), &cases);
}

#[test]
fn only_a_navigation_gets_the_fallback_page_before_the_worker() {
    for (date, flags, expected) in [
        ("2025-04-01", json!([]), "index.html"),
        ("2025-03-31", json!([]), "worker"),
        (
            "2025-03-31",
            json!(["assets_navigation_prefers_asset_serving"]),
            "index.html",
        ),
        ("2025-04-01", json!(["assets_navigation_has_no_effect"]), "worker"),
    ] {
        let assets = json!({"not_found_handling": "single-page-application"});
        let config =
            json!({"main": "a.js", "compatibility_date": date, "compatibility_flags": flags, "assets": assets});
        let dir = project(config, "index.html");
        let client = dir.start("", None);
        assert_eq!(outcome(&client, "GET", "/app", NAVIGATE), expected, "{date} {flags}");
        check(&client, &[("/app", "worker"), ("/", "index.html")]);
        assert_eq!(outcome(&client, "POST", "/app", &[]), "worker");
        assert_eq!(outcome(&client, "POST", "/", &[]), "405");
    }
}

#[test]
fn run_worker_first_overrides_the_files() {
    let start = |first: Value| {
        let assets = json!({"not_found_handling": "single-page-application", "run_worker_first": first});
        project(
            json!({"main": "a.js", "assets": assets}),
            "index.html api/a.txt api/docs/b.txt",
        )
    };
    check(&start(true.into()).start("", None), &[("/", "worker")]);
    let cases = [
        ("/api/a.txt", "worker"),
        ("/x/y.md", "worker"),
        ("/api/docs/b.txt", "api/docs/b.txt"),
        ("/api/docs/c", "index.html"),
        ("/api", "index.html"),
    ];
    check(
        &start(json!(["/api/*", "!/api/docs/*", "/*.md"])).start("", None),
        &cases,
    );
    assert!(start(json!(["api"])).error("", None).contains("invalid pattern `api`"));
    assert!(start(json!(["!/a"])).error("", None).contains("at least one pattern"));
}

#[test]
fn responses_have_a_type_and_are_revalidated() {
    let dir = project(json!({"assets": {}}), "a.JS b.svg c.unknown");
    let client = dir.start("", None);
    let get = |path, headers: &[_]| client.send("GET", path, headers).unwrap();
    let first = get("/a.JS", &[]);
    assert_eq!(first.header("content-type"), Some("text/javascript; charset=utf-8"));
    assert_eq!(
        first.header("cache-control"),
        Some("public, max-age=0, must-revalidate")
    );
    assert_eq!(get("/b.svg", &[]).header("content-type"), Some("image/svg+xml"));
    assert_eq!(get("/c.unknown", &[]).header("content-type"), None);
    assert_eq!(get("/a.JS", &[("Authorization", "x")]).header("cache-control"), None);
    let head = client.send("HEAD", "/a.JS", &[]).unwrap();
    assert_eq!((head.text.as_str(), head.header("content-length")), ("", Some("4")));
    let weak = format!("W/{}", first.header("etag").unwrap());
    for tag in [&weak[2..], &weak] {
        assert_eq!(outcome(&client, "GET", "/a.JS", &[("If-None-Match", tag)]), "304");
    }
    let large = String::from_iter((0..100_000).map(|n| format!("{n},")));
    dir.write("public/a.JS", &large);
    assert!(outcome(&client, "GET", "/a.JS", &[("If-None-Match", &weak)]) == large);
}

#[test]
fn redirects_apply_before_files() {
    let dir = project(json!({"assets": {}}), "old.txt shell.html");
    let rules = "# comment\n/old.txt /new 301 # note\n/q /to?own=1#top\n/blog/:year/:slug /posts/:slug/:year 308\n\
                 /ext/* https://example.com/:splat\n/up/* /:splat\n/app/* /shell 200\n/gone/* /missing 200\n\
                 /* /index.html 200\n/bad /x 404\n";
    dir.write("public/_redirects", rules);
    let client = dir.start("", None);
    let cases = [
        ("/old.txt?a=1", "301 /new?a=1"),
        ("/q?a=1", "302 /to?own=1#top"),
        ("/blog/2024/hi", "308 /posts/hi/2024"),
        ("/blog/2024/hi/more", "404"),
        ("/ext/a/b?c", "302 https://example.com/a/b?c"),
        ("/up//example.com", "302 /example.com"),
        ("/app/x", "shell.html"),
        ("/gone/x", "404"),
        ("/bad", "404"),
        ("/_redirects", "404"),
    ];
    check(&client, &cases);
    for warning in [
        "_redirects:9:1: the line is ignored: its destination",
        "_redirects:10:1: the line is ignored: invalid status",
    ] {
        assert!(client.log().contains(warning), "{}", client.log());
    }
    dir.write("public/_redirects", "/old.txt /newer");
    until("the new rules", || {
        outcome(&client, "GET", "/old.txt", &[]) == "302 /newer"
    });
}

#[test]
fn header_rules_replace_add_and_remove() {
    let dir = project(json!({"main": "a.js", "assets": {}}), "a.txt img/b.png");
    let rules = "/*\n  X-All: 1\n  X-Tag: all\n/img/:name\n  ! X-All\n  X-Tag: :name\n  Cache-Control: max-age=9\n\
                 https://:host/a.txt\n  X-Host: :host\n/*\n";
    dir.write("public/_headers", rules);
    let client = dir.start("", None);
    let fields = |path| {
        let reply = client.send("GET", path, &[]).unwrap();
        ["x-all", "x-tag", "x-host", "cache-control"].map(|name| reply.values(name).join(", "))
    };
    assert_eq!(fields("/a.txt")[..3], ["1", "all", "test"]);
    assert_eq!(fields("/img/b.png"), ["", "all, b.png", "", "max-age=9"]);
    assert_eq!(fields("/worker"), [""; 4]);
}

#[test]
fn ignored_private_and_outside_files_are_not_served() {
    let dir = project(json!({"assets": {}}), "a.txt a.map keep.map _worker.js/index.js");
    dir.write("public/.assetsignore", "_worker.js\n*.map\n!keep.map\n");
    for (target, link) in [
        ("../a.js", "out.js"),
        ("..", "up"),
        ("a.txt", "in.txt"),
        ("a.map", "map.txt"),
    ] {
        symlink(target, dir.path("public").join(link)).unwrap();
    }
    let client = dir.start("", None);
    check(&client, &[("/keep.map", "keep.map"), ("/in.txt", "a.txt")]);
    let hidden = "/a.map /map.txt /_worker.js/index.js /.assetsignore /out.js /up/a.js /../a.js /..%2Fa.js /a.txt%00";
    hidden.split(' ').for_each(|path| check(&client, &[(path, "404")]));
    assert!(client.log().contains("/out.js is not served"), "{}", client.log());

    let config = r#"{"assets": {"directory": "."}}"#;
    let dir = Dir::new(&[
        ("wrangler.json", config),
        (".dev.vars", "A=1"),
        (".qd/state/a", ""),
        ("b", "b"),
    ]);
    check(
        &dir.start("", None),
        &[("/b", "b"), ("/.dev.vars", "404"), ("/.qd/state/a", "404")],
    );
}

#[test]
fn the_binding_applies_every_option_but_never_calls_the_worker() {
    let assets = json!({"binding": "ASSETS", "run_worker_first": true, "not_found_handling": "404-page"});
    let dir = project(json!({"main": "a.js", "assets": assets}), "page.html 404.html");
    let script = "export default { async fetch(request, env) {
        if (!request.url.endsWith('/follow')) return env.ASSETS.fetch(request);
        const response = await env.ASSETS.fetch('https://assets.local/page.html');
        return new Response(`${response.url} ${await response.text()}`);
    } };";
    dir.write("a.js", script);
    let cases = [
        ("/page", "page.html"),
        ("/page.html", ">/page"),
        ("/other", "404 404.html"),
        ("/follow", "https://assets.local/page page.html"),
    ];
    check(&dir.start("", None), &cases);
}

#[test]
fn a_missing_directory_is_refused_until_it_exists() {
    let dir = Dir::new(&[("wrangler.toml", "assets.binding = 'A'")]);
    assert!(
        dir.error("", None)
            .starts_with("wrangler.toml:1:1: `assets` has no `directory`")
    );
    dir.write("wrangler.toml", "assets.directory = 'dist'");
    assert!(dir.error("", None).contains("cannot serve dist: directory not found"));
    let client = dir.start("", None);
    until("the failure", || client.log().contains("load failed"));
    dir.write("dist/index.html", "built");
    client.wait_for("built");
}
