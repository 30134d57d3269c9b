//! Compatibility with released interfaces, routes and stored data. The fixtures are in `tests/compat`.

mod config_keys;
mod interface;
mod routes;
mod stored;

const DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/compat");

/// Returns the lines of a list as `(group, items)`, without comments.
fn read_list(name: &str) -> Vec<(String, Vec<String>)> {
    let text = std::fs::read_to_string(format!("{DIR}/{name}")).unwrap();
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|line| {
            let (group, items) = line
                .split_once(": ")
                .unwrap_or_else(|| panic!("{name}: invalid line {line}"));
            (group.to_owned(), items.split(' ').map(str::to_owned).collect())
        })
        .collect()
}
