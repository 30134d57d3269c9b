//! Syntax highlighting with the theme's roles. The grammars are bat's, from two-face.

use std::{path::Path, sync::LazyLock};

use qd_kit::Line;
use qd_ui::Role;
use syntect::parsing::{ParseState, Scope, ScopeStack, SyntaxSet};

/// Longer lines stay plain, since grammars are slow on them.
const MAX_LINE_BYTES: usize = 2000;

static GRAMMARS: LazyLock<SyntaxSet> = LazyLock::new(two_face::syntax::extra_newlines);

/// The role of each scope prefix. The first match wins.
static SCOPE_ROLES: LazyLock<Vec<(Scope, Role)>> = LazyLock::new(|| {
    [
        ("comment", Role::SyntaxComment),
        ("string", Role::SyntaxString),
        ("constant.character", Role::SyntaxString),
        ("constant", Role::SyntaxNumber),
        ("entity.name.function", Role::SyntaxFunction),
        ("support.function", Role::SyntaxFunction),
        ("variable.function", Role::SyntaxFunction),
        ("entity.name.tag", Role::SyntaxKeyword),
        ("entity.name", Role::SyntaxType),
        ("support.type", Role::SyntaxType),
        ("support.class", Role::SyntaxType),
        ("storage.type.function", Role::SyntaxKeyword),
        ("storage.type", Role::SyntaxType),
        ("storage", Role::SyntaxKeyword),
        ("keyword.operator", Role::Text),
        ("keyword", Role::SyntaxKeyword),
        ("markup.heading", Role::SyntaxKeyword),
    ]
    .into_iter()
    .filter_map(|(name, role)| Some((Scope::new(name).ok()?, role)))
    .collect()
});

/// A highlighter for the consecutive lines of one file.
pub(super) struct Highlighter {
    state: ParseState,
    stack: ScopeStack,
    failed: bool,
}

impl Highlighter {
    /// Chooses a grammar by the file's name or first line.
    pub(super) fn new(path: &Path, first_line: &str) -> Option<Self> {
        let name = path.file_name()?.to_str()?;
        let extension = path.extension().and_then(|e| e.to_str()).unwrap_or(name);
        let syntax = GRAMMARS
            .find_syntax_by_extension(name)
            .or_else(|| GRAMMARS.find_syntax_by_extension(extension))
            .or_else(|| GRAMMARS.find_syntax_by_first_line(first_line))?;
        if syntax.name == "Plain Text" {
            return None;
        }
        Some(Self {
            state: ParseState::new(syntax),
            stack: ScopeStack::new(),
            failed: false,
        })
    }

    /// Highlights the next line, which must include its line ending.
    pub(super) fn line(&mut self, line: &str) -> Line {
        let plain = |l: &str| qd_kit::line(l.trim_end_matches(['\n', '\r']), Role::Text);
        if self.failed || line.len() > MAX_LINE_BYTES {
            return plain(line);
        }
        let Ok(ops) = self.state.parse_line(line, &GRAMMARS) else {
            self.failed = true;
            return plain(line);
        };
        let mut out: Line = Vec::new();
        let mut at = 0;
        let mut push = |role: Role, text: &str| {
            let text = text.trim_end_matches(['\n', '\r']);
            if text.is_empty() {
                return;
            }
            match out.last_mut() {
                Some((t, r)) if *r == role => t.push_str(text),
                _ => out.push((text.to_owned(), role)),
            }
        };
        for (to, op) in ops {
            push(role_of(&self.stack), line.get(at..to).unwrap_or_default());
            at = to;
            if self.stack.apply(&op).is_err() {
                self.failed = true;
                break;
            }
        }
        push(role_of(&self.stack), line.get(at..).unwrap_or_default());
        out
    }
}

fn role_of(stack: &ScopeStack) -> Role {
    let of = |s: &Scope| SCOPE_ROLES.iter().find(|(m, _)| m.is_prefix_of(*s)).map(|(_, r)| *r);
    // A comment overrides the scopes inside it.
    if stack.as_slice().iter().any(|s| of(s) == Some(Role::SyntaxComment)) {
        return Role::SyntaxComment;
    }
    stack.as_slice().iter().rev().find_map(of).unwrap_or(Role::Text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_get_their_roles() {
        let mut h = Highlighter::new(Path::new("/x/a.rs"), "").unwrap();
        let line = h.line("pub fn one() -> u32 { 42 } // why\n");
        let role = |w: &str| line.iter().find(|(t, _)| t.contains(w)).map(|(_, r)| *r);
        assert_eq!(role("fn"), Some(Role::SyntaxKeyword), "{line:?}");
        assert_eq!(role("one"), Some(Role::SyntaxFunction), "{line:?}");
        assert_eq!(role("42"), Some(Role::SyntaxNumber), "{line:?}");
        assert_eq!(role("why"), Some(Role::SyntaxComment), "{line:?}");
        let whole: String = line.iter().map(|(t, _)| t.as_str()).collect();
        assert_eq!(whole, "pub fn one() -> u32 { 42 } // why");
        assert!(Highlighter::new(Path::new("/x/unknown.zzz"), "words").is_none());
        let mut h = Highlighter::new(Path::new("/x/run"), "#!/bin/sh\n").unwrap();
        assert_eq!(h.line("# why\n")[0].1, Role::SyntaxComment);
    }
}
