//! The errors of commands.

use std::{
    error::Error,
    fmt::{self, Display},
};

/// The exit status of a command whose answer is incomplete, or that cannot tell.
pub const EXIT_INCOMPLETE: u8 = 3;

/// The error that ends a command.
#[derive(Debug)]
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

    /// Fails without a message unless another program's exit status is 0.
    pub fn check_status(status: u8) -> Result<(), Self> {
        if status == 0 {
            Ok(())
        } else {
            Err(Self::new(status, ""))
        }
    }

    /// Creates a runtime error whose message includes the chain of causes.
    pub fn from_error(e: &dyn Error) -> Self {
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

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// See [`Failure::from_error`]. This conversion is why a failure is not an [`Error`] itself.
impl<E: Error> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::from_error(&error)
    }
}

/// Names the operation that failed.
pub trait ResultExt<T> {
    /// Converts the error into the runtime error `OPERATION: ERROR`.
    fn context(self, operation: impl Display) -> Result<T, Failure>;
}

impl<T, E: Display> ResultExt<T> for Result<T, E> {
    fn context(self, operation: impl Display) -> Result<T, Failure> {
        self.map_err(|error| Failure::failed(format!("{operation}: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn context_precedes_the_cause() {
        let failure = Err::<(), _>("not found").context("cannot open a").unwrap_err();
        assert_eq!((failure.status, &*failure.text), (1, "cannot open a: not found"));
    }

    #[test]
    fn errors_convert_to_runtime_failures() {
        let failure = Failure::from(std::io::Error::other("disk full"));
        assert_eq!((failure.status, failure.to_string()), (1, "disk full".to_owned()));
    }

    #[test]
    fn only_a_nonzero_status_fails() {
        assert!(Failure::check_status(0).is_ok());
        let failure = Failure::check_status(3).unwrap_err();
        assert_eq!((failure.status, &*failure.text), (3, ""));
    }
}
