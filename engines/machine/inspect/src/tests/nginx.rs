use crate::config::nginx::Config;

/// Lists each directive as `FILE:LINE BLOCK/…/NAME ARGUMENT|…`.
fn outline(config: &Config) -> Vec<String> {
    let lines = config.directives().iter().map(|directive| {
        let blocks = config.blocks_around(directive);
        let path = blocks.fold(directive.name.clone(), |path, block| format!("{}/{path}", block.name));
        let line = format!(
            "{}:{} {path} {}",
            directive.file,
            directive.line,
            directive.arguments.join("|")
        );
        line.trim_end().to_owned()
    });
    lines.collect()
}

#[test]
fn quotes_comments_and_variables_do_not_end_a_directive() {
    let text = r#"server { # listen 1;
    return 200 "a; } # \"b\"";
    rewrite ^/a\.b$ /${name}#top;
    if ($a = 'x') { deny
        all; }
    content_by_lua_block { if #t > 0 then f({ "}" }) end -- it's }
    }
}
user www;"#;
    let expected = [
        "a:1 server",
        r#"a:2 server/return 200|a; } # "b""#,
        r"a:3 server/rewrite ^/a\.b$|/${name}#top",
        "a:4 server/if ($a|=|x|)",
        "a:4 server/if/deny all",
        "a:6 server/content_by_lua_block",
        "a:9 user www",
    ];
    let config = Config::parse("a", text);
    assert_eq!(outline(&config), expected);
    assert_eq!(config.named("deny").next().unwrap().last_line, 5);
    assert_eq!(config.inside(&config.directives()[0]).len(), 5);
}

#[test]
fn included_files_are_read_in_the_including_block() {
    let config = Config::from_files([
        ("/n/main", "http { include sites/*; }"),
        ("/n/sites/b", "server { include /n/tls; }"),
        ("/n/sites/a", "server { include tls; include main; }"),
        ("/n/tls", "\nssl on;"),
        ("/n/sites/old/c", "unused;"),
    ]);
    let mut lines = outline(&config);
    lines.retain(|line| !line.contains("include"));
    let expected = [
        "/n/main:1 http",
        "/n/sites/a:1 http/server",
        "/n/tls:2 http/server/ssl on",
        "/n/sites/b:1 http/server",
        "/n/tls:2 http/server/ssl on",
        "/n/sites/old/c:1 unused",
    ];
    assert_eq!(lines, expected);
}

#[test]
fn invalid_text_gives_the_directives_that_it_has() {
    let config = Config::parse("a", "} server { listen 80 } http { root \"/srv");
    assert_eq!(
        outline(&config),
        ["a:1 server", "a:1 server/listen 80", "a:1 http", "a:1 http/root /srv"]
    );
}
