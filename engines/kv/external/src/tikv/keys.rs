//! Keys: listing, reading, and writing by compare-and-set.

use qd_kv_client::{Client, ClientError, Txn};
use qd_kv_model::Ts;
use qd_kv_view::{Action, Answer, Command, CommandError, Entry, Expect, Keyspace, List, Listing, Page, Reply};

/// Maximum bytes of a value in a listing.
const MAX_LISTED_VALUE: usize = 1024;

fn failed(e: ClientError) -> CommandError {
    match e {
        ClientError::Unknown(why) => CommandError::Unknown(why),
        ClientError::Late { .. } | ClientError::NoCluster { .. } => CommandError::Unavailable(e.to_string()),
        _ => CommandError::Refused(e.to_string()),
    }
}

pub(crate) async fn answer(client: &Client, command: Command) -> Reply {
    match command {
        Command::List(wanted) => list(client, wanted).await.map(Answer::Page).map_err(failed),
        Command::Get { space, key, at } => {
            let value = match snapshot(client, space, at).await.map_err(failed)? {
                Some(txn) => txn.get(&key).await,
                None => client.raw_get(&key).await,
            };
            Ok(Answer::Entry(
                value.map_err(failed)?.map(|v| Entry::cut(key, v, 0, usize::MAX)),
            ))
        }
        Command::Put {
            space,
            key,
            value,
            expect,
        } => write(client, space, key, Some(&value), expect).await,
        Command::Delete { space, key, expect } => write(client, space, key, None, expect).await,
        Command::Act(Action::Split { region, key }) => {
            client.split(&key).await.map_err(failed)?;
            Ok(Answer::Done(format!("region {region} is split")))
        }
        _ => Err(CommandError::Refused(
            "unsupported by TiKV's client protocol".to_owned(),
        )),
    }
}

/// Begins the transaction to read in. Raw keys need none.
async fn snapshot(client: &Client, space: Keyspace, at: Option<u64>) -> Result<Option<Txn>, ClientError> {
    match (space, at) {
        (Keyspace::Raw, _) => Ok(None),
        (_, Some(ts)) => client.begin_at(Ts(ts)).await.map(Some),
        (_, None) => client.begin().await.map(Some),
    }
}

async fn list(client: &Client, wanted: List) -> Result<Page, ClientError> {
    let txn = snapshot(client, wanted.space, wanted.at).await?;
    let mut listing = Listing::new(wanted);
    while let Some(scan) = listing.scan() {
        let pairs = match &txn {
            Some(txn) => txn.scan(&scan.from, &scan.to, scan.limit).await?,
            None => client.raw_scan(&scan.from, &scan.to, scan.limit).await?,
        };
        listing.take(
            pairs
                .into_iter()
                .map(|(k, v)| Entry::cut(k, v, 0, MAX_LISTED_VALUE))
                .collect(),
        );
    }
    Ok(listing.finish(txn.map_or(0, |t| t.start().0)))
}

async fn write(client: &Client, space: Keyspace, key: Vec<u8>, value: Option<&[u8]>, expect: Expect) -> Reply {
    let written = match (space, expect.value()?, value) {
        (Keyspace::Versioned, None, _) => client.put(&key, value).await.map(Ok),
        (Keyspace::Versioned, Some(expected), _) => client.swap(&key, expected.as_deref(), value).await,
        (Keyspace::Raw, None, Some(value)) => client.raw_put(&key, value, 0).await.map(|()| Ok(Ts::ZERO)),
        (Keyspace::Raw, None, None) => client.raw_delete(&key).await.map(|()| Ok(Ts::ZERO)),
        (Keyspace::Raw, Some(expected), Some(value)) => client
            .raw_swap(&key, expected.as_deref(), value)
            .await
            .map(|(done, found)| if done { Ok(Ts::ZERO) } else { Err(found) }),
        (Keyspace::Raw, Some(_), None) => {
            let why = "TiKV cannot compare and delete a raw key; `qd kv delete --raw` deletes it unconditionally";
            return Err(CommandError::Refused(why.to_owned()));
        }
    };
    match written.map_err(failed)? {
        Ok(ts) => Ok(Answer::Written(ts.0)),
        Err(found) => Err(CommandError::Changed(
            found.map(|v| Box::new(Entry::cut(key, v, 0, usize::MAX))),
        )),
    }
}
