//! One key-value interface over TiKV-compatible clusters and etcd.

use futures::future::try_join_all;
use qd_command::Failure;
use qd_core::parse_duration;
use qd_kv_client::{Client, ReadFrom, Txn};
use qd_kv_external::etcd::{Session, Step};
use qd_kv_model::{Pair, Space, Ts};
use qd_kv_view::{CommandError, Entry};
use qd_kv_wire::dial::{Dialer, SetupError};
use qd_kv_wire::tls::Tls;

use super::args::{ClusterArgs, ReadArgs, StoreArgs, TlsArgs};

pub(super) fn etcd_failure(error: CommandError) -> Failure {
    let remedy = match error.to_string() {
        text if text.contains("space exceeded") => "; `qd kv status --etcd` shows the repair",
        text if text.contains("user name is empty") => "; authentication is required: log in with --user",
        _ => "",
    };
    Failure::failed(format!("etcd: {error}{remedy}"))
}

impl TlsArgs {
    pub(super) fn files(&self) -> Tls {
        Tls {
            ca: self.tls_ca.clone(),
            identity: self.tls_cert.clone().zip(self.tls_key.clone()),
            name: None,
        }
    }

    pub(super) fn dialer(&self) -> Result<Dialer, SetupError> {
        Dialer::new(&self.files())
    }
}

impl ClusterArgs {
    pub(super) async fn connect(&self) -> Result<Client, Failure> {
        Ok(Client::connect(&self.pd, self.tls.dialer().map_err(Failure::usage)?, None).await?)
    }
}

impl StoreArgs {
    /// Returns an etcd session if `--etcd` is set.
    pub(super) fn etcd(&self, space: Space) -> Result<Option<Session>, Failure> {
        if self.etcd.is_none() {
            return Ok(None);
        }
        if space == Space::Raw {
            return Err(Failure::usage("etcd has no raw keys; remove --raw"));
        }
        self.session().map(Some)
    }

    pub(super) fn session(&self) -> Result<Session, Failure> {
        Session::with_tunnel(self.etcd_config()?, self.tunnel()).map_err(Failure::usage)
    }

    pub(super) async fn open(&self, space: Space) -> Result<Store, Failure> {
        Ok(match (self.etcd(space)?, space) {
            (Some(session), _) => Store::Etcd(session),
            (None, Space::Txn) => Store::Txn(self.at.connect().await?),
            (None, Space::Raw) => Store::Raw(self.at.connect().await?),
        })
    }

    /// Connects and runs `work` on a new runtime.
    pub(super) fn with<T>(
        &self,
        space: Space,
        work: impl AsyncFnOnce(Store) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        super::runtime(1)?.block_on(async { work(self.open(space).await?).await })
    }
}

impl ReadArgs {
    fn client(&self, client: &Client) -> Client {
        client.reading_from(match (self.follower, &self.stale) {
            (true, _) => ReadFrom::Follower,
            (_, Some(_)) => ReadFrom::Stale,
            _ => ReadFrom::Leader,
        })
    }

    async fn begin(&self, client: &Client) -> Result<Txn, Failure> {
        let client = self.client(client);
        let ts = match (self.as_of, &self.stale) {
            (Some(ts), _) => Ts(ts),
            (_, Some(ago)) => {
                let ago = parse_duration(ago).map_err(Failure::usage)?.as_millis() as u64;
                Ts::compose(client.timestamp().await?.physical_ms().saturating_sub(ago), 0)
            }
            _ => return Ok(client.begin().await?),
        };
        Ok(client.begin_at(ts).await?)
    }
}

/// One keyspace of one cluster.
#[derive(Clone)]
pub(super) enum Store {
    Txn(Client),
    Raw(Client),
    Etcd(Session),
}

impl Store {
    pub(super) async fn get(&self, key: &[u8], read: &ReadArgs) -> Result<Option<Vec<u8>>, Failure> {
        Ok(match self {
            Self::Txn(c) => read.begin(c).await?.get(key).await?,
            Self::Raw(c) => read.client(c).raw_get(key).await?,
            Self::Etcd(s) => {
                let entry = s.get(key, read.as_of.unwrap_or(0)).await.map_err(etcd_failure)?;
                entry.map(|entry| entry.value)
            }
        })
    }

    /// Reads the latest values of the keys of `pairs` concurrently, and returns them in the same order.
    pub(super) async fn current_values(&self, pairs: &[Pair]) -> Result<Vec<Option<Vec<u8>>>, Failure> {
        if let Self::Txn(client) = self {
            let txn = client.begin().await?;
            return Ok(try_join_all(pairs.iter().map(|(key, _)| txn.get(key))).await?);
        }
        let latest = ReadArgs::default();
        try_join_all(pairs.iter().map(|(key, _)| self.get(key, &latest))).await
    }

    pub(super) async fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        limit: usize,
        read: &ReadArgs,
    ) -> Result<Vec<Pair>, Failure> {
        Ok(match self {
            Self::Txn(c) => read.begin(c).await?.scan(start, end, limit).await?,
            Self::Raw(c) => read.client(c).raw_scan(start, end, limit).await?,
            Self::Etcd(s) => {
                let entries = s.scan(start, end, limit, read.as_of.unwrap_or(0)).await;
                Vec::from_iter(entries.map_err(etcd_failure)?.into_iter().map(|e| (e.key, e.value)))
            }
        })
    }

    /// Like [`Store::scan`], with etcd's revisions and leases.
    pub(super) async fn entries(
        &self,
        start: &[u8],
        end: &[u8],
        limit: usize,
        read: &ReadArgs,
    ) -> Result<Vec<Entry>, Failure> {
        if let Self::Etcd(s) = self {
            return s
                .scan(start, end, limit, read.as_of.unwrap_or(0))
                .await
                .map_err(etcd_failure);
        }
        let pairs = self.scan(start, end, limit, read).await?;
        Ok(Vec::from_iter(
            pairs
                .into_iter()
                .map(|(key, value)| Entry::cut(key, value, 0, usize::MAX)),
        ))
    }

    /// Returns the latest timestamp or revision. Raw keys have none.
    pub(super) async fn now(&self) -> Result<Option<u64>, Failure> {
        Ok(match self {
            Self::Txn(c) => Some(c.timestamp().await?.0),
            Self::Raw(_) => None,
            Self::Etcd(s) => Some(s.revision().await.map_err(etcd_failure)?),
        })
    }

    /// Writes a key and returns the commit timestamp or revision. `ttl` is in seconds and applies only to raw keys.
    pub(super) async fn put(&self, key: Vec<u8>, value: Vec<u8>, ttl: u64) -> Result<Option<u64>, Failure> {
        Ok(match self {
            Self::Txn(c) => Some(c.put(&key, Some(&value)).await?.0),
            Self::Raw(c) => c.raw_put(&key, &value, ttl).await.map(|()| None)?,
            Self::Etcd(s) => Some(s.put(key, value).await.map_err(etcd_failure)?),
        })
    }

    pub(super) async fn put_all(&self, entries: Vec<Entry>) -> Result<(), Failure> {
        if let Self::Etcd(s) = self {
            return s.put_entries(entries).await.map(drop).map_err(etcd_failure);
        }
        let pairs = Vec::from_iter(entries.into_iter().map(|entry| (entry.key, entry.value)));
        if let Self::Raw(c) = self {
            return Ok(c.raw_put_all(&pairs).await?);
        }
        let steps = Vec::from_iter(pairs.into_iter().map(|(key, value)| Step::Put(key, value)));
        self.txn(&steps).await.map(drop)
    }

    pub(super) async fn delete(&self, key: Vec<u8>) -> Result<(), Failure> {
        match self {
            Self::Txn(c) => Ok(c.put(&key, None).await.map(drop)?),
            Self::Raw(c) => Ok(c.raw_delete(&key).await?),
            Self::Etcd(s) => s.delete(key).await.map(drop).map_err(etcd_failure),
        }
    }

    /// Compares and swaps. Returns whether the value was written, and the previous value.
    pub(super) async fn swap(
        &self,
        key: &[u8],
        expected: Option<&[u8]>,
        value: &[u8],
    ) -> Result<(bool, Option<Vec<u8>>), Failure> {
        Ok(match self {
            Self::Txn(c) => match c.swap(key, expected, Some(value)).await? {
                Ok(_) => (true, expected.map(<[u8]>::to_vec)),
                Err(found) => (false, found),
            },
            Self::Raw(c) => c.raw_swap(key, expected, value).await?,
            Self::Etcd(s) => s.swap(key, expected, value).await.map_err(etcd_failure)?,
        })
    }

    /// Runs a transaction. Returns the value of each `get`, and the commit timestamp or revision.
    pub(super) async fn txn(&self, steps: &[Step]) -> Result<(Vec<Option<Vec<u8>>>, u64), Failure> {
        let mut txn = match self {
            Self::Txn(c) => c.begin().await?,
            Self::Raw(_) => return Err(Failure::usage("raw keys have no transactions")),
            Self::Etcd(s) => return s.txn(steps).await.map_err(etcd_failure),
        };
        let mut found = Vec::new();
        for step in steps {
            match step {
                Step::Get(key) => found.push(txn.get(key).await?),
                Step::Put(key, value) => txn.set(key, Some(value)),
                Step::Delete(key) => txn.set(key, None),
            }
        }
        Ok((found, txn.commit().await?.0))
    }
}
