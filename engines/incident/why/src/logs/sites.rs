//! Finds a web server's site for a URL, and the lines of its configuration that apply to it.

use std::collections::BTreeSet;

use qd_diagnosis::text;
use qd_inspect::{
    ProcessDir,
    config::nginx::{Config, Directive},
};
use qd_os::text::shell_quote;
use url::Url;

use crate::{
    path::Hop,
    services::ConfigFile,
    suspect::{Harm, Strength, Suspect},
};

const MAIN_FILES: [&str; 3] = ["/nginx.conf", "/apache2.conf", "/httpd.conf"];
const SITE_DIRECTORIES: [&str; 3] = ["sites-enabled", "conf.d", "sites-available"];
const MAX_SITES: usize = 200;
const MAX_FILE_BYTES: u64 = 128 << 10;

/// Parses a service's files as nginx does. Those in another syntax give no directive that has a meaning here.
pub(crate) fn nginx_config(files: &[ConfigFile]) -> Config {
    Config::from_files(
        files
            .iter()
            .map(|file| (file.path.as_str(), file.text.trim_start_matches('\u{feff}'))),
    )
}

/// Returns the names of each `server_name` among some directives. `_` is the customary name of a default server.
fn nginx_names(directives: &[Directive]) -> impl Iterator<Item = &[String]> {
    let named = directives.iter().filter(|directive| directive.name == "server_name");
    named
        .map(|directive| &directive.arguments[..])
        .filter(|names| *names != ["_"])
}

/// Returns the names of each `server_name` of nginx, and of each `ServerName` or `ServerAlias` of Apache.
fn site_names(files: &[ConfigFile]) -> BTreeSet<Vec<String>> {
    let apache = files.iter().flat_map(|file| file.text.lines()).filter_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        matches!(words.next()?, "ServerName" | "ServerAlias").then(|| Vec::from_iter(words.map(str::to_owned)))
    });
    let config = nginx_config(files);
    nginx_names(config.directives())
        .map(<[String]>::to_vec)
        .chain(apache)
        .collect()
}

/// Returns whether a site may have a host's name. Wildcards and regexes are assumed to match.
fn is_named(names: &[String], host: &str) -> bool {
    names
        .iter()
        .any(|name| name == host || name.starts_with(['*', '.', '~']))
}

/// Returns a suspect if a web server has no site for the URL's name, so that its default one responds.
pub(crate) fn missing_site(entry: &Hop, url: &Url, is_refused: bool) -> Option<Suspect> {
    let (service, files, host) = (
        entry.service.as_ref()?,
        &entry.settings.files,
        url.domain().filter(|it| it.contains('.'))?,
    );
    let sites = site_names(files);
    let main = files
        .iter()
        .find(|it| MAIN_FILES.iter().any(|name| it.path.ends_with(name)))?;
    let process = service
        .main()
        .filter(|_| qd_root::is_root() && !sites.iter().any(|names| is_named(names, host)))?;
    let root = main.path.rsplit_once('/')?.0.trim_end_matches("/conf");
    let unused = disabled_site(&ProcessDir::new(process.id.pid), root, host);
    let has_named_sites = !sites.is_empty();
    let strength = match (&unused, is_refused) {
        (Some(_), true) => Strength::Confirmed,
        (Some(_), false) => Strength::Likely,
        (None, true) if has_named_sites => Strength::Likely,
        (None, _) => has_named_sites.then_some(Strength::Possible)?,
    };
    let summary = text!("{subject} has no site for {}, so its default server responds", host);
    let mut suspect = Suspect::for_service("no-site", service, Harm::Failure, strength, summary);
    suspect.condition.reason = unused.map(|path| text!("{} is not enabled", path));
    Some(suspect.with_advice(text!(
        "Next: `grep -RiE 'server_?(name|alias)' {}`.",
        &*shell_quote(root)
    )))
}

/// Returns a file below the directory of a server's configuration that has a site with exactly this name.
fn disabled_site(server: &ProcessDir, directory: &str, host: &str) -> Option<String> {
    let root = server.root().ok()?;
    let list = |name| root.list(format!("{directory}/{name}"), MAX_SITES);
    SITE_DIRECTORIES.into_iter().flat_map(list).find_map(|path| {
        let mut file = ConfigFile::default();
        file.path.push_str(path.to_str()?);
        file.text = qd_inspect::fields::lossy(server.read_file(&file.path, MAX_FILE_BYTES).ok()?);
        let sites = site_names(std::slice::from_ref(&file));
        sites.iter().flatten().any(|name| name == host).then_some(file.path)
    })
}

/// Returns false if a line is only in blocks for other sites or paths. A file may be included in several.
pub(super) fn applies_to(config: &Config, file: &str, line: usize, url: &Url) -> bool {
    let is_on_line =
        |directive: &Directive| &*directive.file == file && (directive.line..=directive.last_line).contains(&line);
    let matches_url = |block: &Directive| {
        let arguments = Vec::from_iter(block.arguments.iter().map(String::as_str));
        match (block.name.as_str(), &arguments[..]) {
            ("server", []) => {
                let mut sites = nginx_names(config.inside(block)).peekable();
                let is_default = sites.peek().is_none();
                is_default || url.domain().is_none_or(|host| sites.any(|names| is_named(names, host)))
            }
            ("location", ["=", path]) => url.path() == *path,
            ("location", [path] | ["^~", path]) => url.path().starts_with(*path),
            _ => true,
        }
    };
    let applies = |directive: &Directive| {
        let own = Some(directive).filter(|directive| directive.is_block);
        own.into_iter().chain(config.blocks_around(directive)).all(matches_url)
    };
    // The last of several directives on a line is in the most blocks, as in `location /a { return 403; }`.
    let runs = config
        .directives()
        .chunk_by(|first, next| is_on_line(first) && is_on_line(next));
    let mut occurrences = runs
        .filter_map(<[Directive]>::last)
        .filter(|last| is_on_line(last))
        .peekable();
    occurrences.peek().is_none() || occurrences.any(applies)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_applies_only_within_its_site_and_location() {
        let url = Url::parse("http://a.test/cart/1").unwrap();
        for (text, expected) in [
            (
                "server { server_name b.test; } server { server_name a.test; location /cart { if ($a) {\ndeny all;",
                true,
            ),
            ("server { server_name b.test; location / {\ndeny all;", false),
            ("server {\ndeny all;\nserver_name b.test; }", false),
            ("server { location /admin { # }\ndeny all;", false),
            ("server {\nlocation /admin { deny all; }", false),
            ("server { location /admin { }\ndeny all;", true),
            ("<VirtualHost *:80>\nRequire all denied", true),
        ] {
            assert_eq!(applies_to(&Config::parse("a", text), "a", 2, &url), expected, "{text}");
        }
    }

    #[test]
    fn an_included_line_applies_where_it_is_included() {
        let main = "server { server_name a.test; } server { server_name b.test; include deny; }";
        let config = Config::from_files([("/n/main", main), ("/n/deny", "deny all;")]);
        let applies = |url| applies_to(&config, "/n/deny", 1, &Url::parse(url).unwrap());
        assert_eq!(["http://a.test/", "http://b.test/"].map(applies), [false, true]);
    }
}
