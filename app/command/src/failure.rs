//! The errors of commands.

/// The error that ends a command.
#[derive(Debug)]
#[non_exhaustive]
pub struct Failure {
    /// The exit status.
    pub status: u8,
    /// The message for standard error.
    pub text: String,
}

impl Failure {
    /// Creates a failure with any exit status. An empty message is not printed.
    pub fn new(status: u8, text: impl ToString) -> Self {
        let text = text.to_string();
        Self { status, text }
    }

    /// Creates a usage error (exit status 2).
    pub fn usage(text: impl ToString) -> Self {
        Self::new(2, text)
    }

    /// Creates a runtime error (exit status 1).
    pub fn failed(text: impl ToString) -> Self {
        Self::new(1, text)
    }

    /// Creates a runtime error whose message includes the chain of causes.
    pub fn from_error(e: &dyn std::error::Error) -> Self {
        let mut text = e.to_string();
        let mut source = e.source();
        while let Some(s) = source {
            let part = s.to_string();
            if !text.contains(&part) {
                text.push_str(": ");
                text.push_str(&part);
            }
            source = s.source();
        }
        Self { status: 1, text }
    }
}
