//! The namespaces that a table or a check covers.

use crate::Error;

/// The namespaces to list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Scope {
    /// The context's namespace. The engine replaces it by its name.
    #[default]
    Context,
    /// All namespaces.
    All,
    /// One namespace.
    Namespace(String),
}

impl Scope {
    /// Parses a namespace's name, or `all`.
    pub fn parse(text: &str) -> Result<Scope, Error> {
        let is_valid = text.len() <= 63 && text.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '-'));
        match text {
            "" => Ok(Scope::Context),
            "all" => Ok(Scope::All),
            _ if is_valid => Ok(Scope::Namespace(text.to_owned())),
            _ => Err(Error::Unavailable(format!(
                "invalid namespace `{}`: expected up to 63 lower-case letters, digits or hyphens",
                text.escape_debug()
            ))),
        }
    }

    /// Returns the namespace's name, or an empty text for the other scopes.
    pub fn name(&self) -> &str {
        if let Scope::Namespace(name) = self { name } else { "" }
    }
}
