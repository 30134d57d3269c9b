//! A cluster as one end of a pipe.

use std::sync::Arc;

use qd_core::inlet::{Inlet, InletError, InletFuture, InletKind, KeyPage, KeyWatch};

use crate::{Answer, Cluster, Command, Expect, Keyspace, List, Row};

/// An [`Inlet`] for the versioned keys of a cluster.
#[derive(Debug, Clone)]
pub struct StoreInlet(pub Arc<dyn Cluster>);

impl StoreInlet {
    async fn request(&self, command: Command) -> Result<Answer, InletError> {
        let pending = self.0.ask(command).map_err(InletError::engine)?;
        pending.await.map_err(InletError::engine)?.map_err(InletError::engine)
    }
}

impl Inlet for StoreInlet {
    fn kind(&self) -> InletKind {
        InletKind::Keys
    }

    fn put(&self, key: Vec<u8>, value: Vec<u8>) -> InletFuture<'_, ()> {
        let put = Command::Put {
            space: Keyspace::Versioned,
            key,
            value,
            expect: Expect::Anything,
        };
        Box::pin(async { self.request(put).await.map(drop) })
    }

    fn list(&self, prefix: Vec<u8>, limit: usize) -> InletFuture<'_, KeyPage> {
        let list = List {
            space: Keyspace::Versioned,
            prefix,
            limit,
            ..List::default()
        };
        Box::pin(async {
            let Answer::Page(page) = self.request(Command::List(list)).await? else {
                return Err(InletError::engine("cannot list keys: unexpected response"));
            };
            let entries = page.rows.into_iter().filter_map(|row| {
                let Row::Key(entry) = row else { return None };
                Some((entry.key, entry.value))
            });
            Ok(KeyPage {
                entries: entries.collect(),
                is_truncated: page.next.is_some(),
            })
        })
    }

    fn watch(&self, prefix: Vec<u8>) -> InletFuture<'_, Box<dyn KeyWatch>> {
        let space = Keyspace::Versioned;
        Box::pin(async move {
            match self.request(Command::Watch { space, prefix }).await? {
                Answer::Watching(stream) => Ok(Box::new(stream.changes) as Box<dyn KeyWatch>),
                _ => Err(InletError::Unsupported),
            }
        })
    }
}
