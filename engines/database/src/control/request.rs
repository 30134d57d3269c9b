//! The request to end a session's statement or the session itself.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use crate::{
    DatabaseError, Result,
    model::{Product, Session, SessionStamp},
    reader::stamps::StampExpressions,
};

/// A token needs no quotes in a shell.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b':');
const SEPARATOR: &str = "_";

/// The way in which a session's work is ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Ending {
    /// The running statement fails, and the session stays connected.
    Cancel,
    /// The connection is closed, and its transaction is rolled back.
    Terminate,
}

impl Ending {
    /// Returns the verb, which is also the subcommand of `qd db`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cancel => "cancel",
            Self::Terminate => "terminate",
        }
    }

    /// Fails if this cannot be done to a session whatever the login's rights, so that no question needs to be asked.
    pub fn check(self, product: Product, session: &Session) -> Result<()> {
        if product == Product::PgBouncer {
            Err(DatabaseError::UnsupportedByPooler)
        } else if self == Self::Cancel && !session.is_active {
            Err(DatabaseError::NothingToCancel)
        } else {
            Ok(())
        }
    }
}

/// The error for a text that [`EndRequest::token`] did not return.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid token: expected the `token` that `qd db sessions --json` prints")]
pub struct TokenError;

/// A request to end a session's work, which applies only while that session is as it was shown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndRequest {
    /// The action.
    pub ending: Ending,
    /// PostgreSQL's pid or MySQL's connection ID.
    pub id: u64,
    /// The session's stamp when it was shown.
    pub stamp: SessionStamp,
}

impl EndRequest {
    /// Creates the request for a session that is shown.
    pub fn from_session(ending: Ending, session: &Session) -> Self {
        Self {
            ending,
            id: session.id,
            stamp: session.stamp.clone(),
        }
    }

    /// Creates the request for a session that another process has shown.
    pub fn from_token(ending: Ending, id: u64, token: &str) -> std::result::Result<Self, TokenError> {
        let parts = token.split(SEPARATOR).map(|part| {
            let text = percent_decode_str(part).decode_utf8().map_err(|_| TokenError)?;
            Ok((!text.is_empty()).then(|| text.into_owned()))
        });
        let parts = parts.collect::<std::result::Result<Vec<_>, TokenError>>()?;
        let Ok([Some(session), transaction, statement]) = <[_; 3]>::try_from(parts) else {
            return Err(TokenError);
        };
        let stamp = SessionStamp {
            session,
            transaction,
            statement,
        };
        Ok(Self { ending, id, stamp })
    }

    /// Returns the stamp as one word. It is the same for a cancel and a terminate.
    pub fn token(&self) -> String {
        let stamp = &self.stamp;
        let parts = [
            Some(&stamp.session),
            stamp.transaction.as_ref(),
            stamp.statement.as_ref(),
        ];
        let encoded = parts.map(|part| utf8_percent_encode(part.map_or("", String::as_str), ESCAPED).to_string());
        encoded.join(SEPARATOR)
    }

    /// Returns whether the request is about one statement. On MySQL, one that uses no InnoDB table has no transaction.
    fn compares_statement(&self) -> bool {
        self.ending == Ending::Cancel || self.stamp.transaction.is_none()
    }

    /// Returns each expression that the server must evaluate, with its expected value.
    pub(super) fn conditions(&self, expressions: &StampExpressions) -> Vec<(&'static str, Option<&str>)> {
        let mut conditions = vec![
            (expressions.session, Some(self.stamp.session.as_str())),
            (expressions.transaction, self.stamp.transaction.as_deref()),
        ];
        if self.compares_statement() {
            conditions.push((expressions.statement, self.stamp.statement.as_deref()));
        }
        conditions
    }

    /// Returns whether a session is the one that was shown, whatever it does now.
    pub(super) fn is_same_session(&self, session: &Session) -> bool {
        session.id == self.id && session.stamp.session == self.stamp.session
    }

    /// Returns whether a session is still in the transaction that was shown, and also in the statement if that matters.
    pub fn matches(&self, session: &Session) -> bool {
        let can_end = session.is_active || self.ending == Ending::Terminate;
        let is_same_statement = can_end && session.stamp.statement == self.stamp.statement;
        self.is_same_session(session)
            && session.stamp.transaction == self.stamp.transaction
            && (!self.compares_statement() || is_same_statement)
    }
}
