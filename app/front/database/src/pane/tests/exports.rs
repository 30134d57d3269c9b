//! The formats of an export, and its literals.

use std::os::unix::fs::PermissionsExt;

use super::*;

/// Exports the listed rows, and returns the screen and the file's text.
fn export(console: &mut Console, name: &str) -> (String, String) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(name);
    let screen = console.press(&format!("E Ctrl-u {} Enter", path.display()));
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o077, 0);
    (screen, std::fs::read_to_string(&path).unwrap())
}

#[test]
fn an_export_has_literals_only_while_they_are_shown() {
    let mut console = locked_console();
    let (screen, text) = export(&mut console, "rows.json");
    assert_shows(&screen, &["without literals; L would include them"]);
    assert_eq!(serde_json::from_str::<Vec<serde_json::Value>>(&text).unwrap().len(), 9);
    assert!(!text.contains(LITERAL));
    console.press("L");
    let (screen, text) = export(&mut console, "rows.jsonl");
    assert_shows(&screen, &["with the literals"]);
    assert!(text.contains(LITERAL) && text.lines().count() == 9, "{text}");
}

#[test]
fn csv_has_each_session_once_and_no_formula() {
    let mut console = Console::new();
    console.sample(healthy(vec![active(7, "shop", "select 1", 9.0)]));
    console.sample(healthy(vec![idle(7, "shop"), idle(8, "=SUM(1,2)")]));
    let (_, text) = export(&mut console, "rows.CSV");
    let lines = Vec::from_iter(text.lines());
    assert_eq!(lines.len(), 3, "{text}");
    assert!(lines[0].split(',').any(|key| key == "client"), "{text}");
    assert!(lines[2].contains(",\"'=SUM(1,2)\","), "{text}");
}
