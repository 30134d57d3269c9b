//! Decides which data a Redis server would start without. It does no I/O.

use qd_core::Bytes;
use qd_redis_rules::Fields;

use super::{Amount, Cause, Loss, Remedy, redis_config::RedisConfig};

/// A running server beside its next start.
pub(super) struct Comparison<'a> {
    /// Its reply to `INFO`.
    pub(super) info: &'a Fields,
    pub(super) current: &'a RedisConfig,
    pub(super) next: &'a RedisConfig,
    /// Whether its snapshot exists.
    pub(super) has_snapshot: bool,
    pub(super) has_append_only_file: bool,
    /// Whether its directory is deleted with its container.
    pub(super) loses_directory: bool,
}

impl Comparison<'_> {
    fn count(&self, name: &str) -> u64 {
        self.info.number(name).unwrap_or(0)
    }

    fn has_failed(&self, status: &str) -> bool {
        self.info.text(status) == "err"
    }

    fn all_keys(&self, cause: Cause, remedy: Option<Remedy>) -> Loss {
        let keys = self
            .info
            .numbered("db")
            .into_iter()
            .filter_map(|(_, database)| database.number("keys"));
        Loss {
            amount: Amount::Keys(keys.sum(), Bytes(self.count("used_memory"))),
            cause,
            remedy,
        }
    }

    fn other_file(&self, path: fn(&RedisConfig) -> String) -> Option<Loss> {
        let (current, next) = (path(self.current), path(self.next));
        (current != next).then(|| self.all_keys(Cause::OtherFile { current, next }, None))
    }

    fn append_only_loss(&self) -> Option<Loss> {
        // Until its first file is complete, the server reports that file as on, but with no size.
        let is_unfinished = self.count("aof_rewrite_in_progress") + self.count("aof_rewrite_scheduled") > 0
            && self.count("aof_base_size") == 0
            && self.count("aof_current_size") == 0;
        if let Some(loss) = self.other_file(RedisConfig::append_only_path) {
            Some(loss)
        } else if !self.current.is_append_only() || is_unfinished {
            Some(self.all_keys(Cause::NoAppendOnlyFile, Some(Remedy::WriteAppendOnlyFile)))
        } else if !self.has_append_only_file {
            Some(self.all_keys(
                Cause::Deleted(self.current.append_only_path()),
                Some(Remedy::RewriteAppendOnlyFile),
            ))
        } else {
            self.has_failed("aof_last_write_status").then(|| Loss {
                amount: Amount::Described("its latest writes".to_owned()),
                cause: Cause::WriteFails(self.current.append_only_path()),
                remedy: None,
            })
        }
    }

    fn snapshot_loss(&self) -> Option<Loss> {
        if let Some(loss) = self.other_file(RedisConfig::snapshot_path) {
            return Some(loss);
        }
        let (cause, remedy) = if self.has_failed("rdb_last_bgsave_status") {
            (Cause::WriteFails(self.current.snapshot_path()), None)
        } else if self.current.get("save").is_empty() {
            (Cause::NotStored("save \"\"".to_owned()), Some(Remedy::WriteSnapshot))
        } else {
            return None;
        };
        // After a start from an append-only file, the count of changes says nothing about an older snapshot.
        let is_snapshot_known = self.has_snapshot && (!self.current.is_append_only() || self.count("rdb_saves") > 0);
        match self.count("rdb_changes_since_last_save") {
            _ if !is_snapshot_known => Some(self.all_keys(cause, remedy)),
            0 => None,
            changes => Some(Loss {
                amount: Amount::Changes(changes),
                cause,
                remedy,
            }),
        }
    }

    fn eviction(&self) -> Option<Loss> {
        let is_lower = |limit: &Bytes| self.current.max_memory().is_none_or(|current| *limit < current);
        let evicts = self.next.get("maxmemory-policy") != "noeviction";
        let limit = self.next.max_memory().filter(|limit| evicts && is_lower(limit))?;
        Some(Loss {
            amount: Amount::Memory(Bytes(self.count("used_memory").checked_sub(limit.0)?)),
            cause: Cause::Evicts(limit),
            remedy: None,
        })
    }

    pub(super) fn loss(&self) -> Option<Loss> {
        // An empty server lists no database.
        let last_database = u64::from(self.info.numbered("db").into_iter().map(|(number, _)| number).max()?);
        let master = self.next.get("replicaof");
        if !master.is_empty() && self.info.text("role") == "master" {
            return Some(self.all_keys(Cause::BecomesReplica(master.replace(' ', ":")), None));
        }
        // A replica gets its data again. A cluster stores its replicas' masters outside the configuration.
        let stays_replica = !master.is_empty() || self.count("cluster_enabled") == 1;
        if stays_replica && self.info.text("master_link_status") == "up" {
            return None;
        }
        if self
            .next
            .get("databases")
            .parse()
            .is_ok_and(|count: u64| count <= last_database)
        {
            return Some(self.all_keys(Cause::TooFewDatabases(last_database), None));
        } else if self.loses_directory {
            return Some(self.all_keys(Cause::NoVolume(self.current.get("dir").to_owned()), None));
        }
        let stored = if self.next.is_append_only() {
            self.append_only_loss()
        } else {
            self.snapshot_loss()
        };
        stored.or_else(|| self.eviction())
    }

    /// Returns the protective settings that the server has, and that its configuration would turn off.
    pub(super) fn dropped_settings(&self) -> Vec<String> {
        let is_off = |config: &RedisConfig, name| ["", "no", "0"].contains(&config.get(name));
        let mut names = vec!["appendonly", "maxmemory", "requirepass", "save"];
        names.extend((self.count("cluster_enabled") == 0).then_some("replicaof"));
        names.retain(|name| !is_off(self.current, name) && is_off(self.next, name));
        names.into_iter().map(str::to_owned).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INFO: &str = "role:master\nused_memory:4096\ndb0:keys=2\ndb3:keys=1\nrdb_changes_since_last_save:5";

    fn config(settings: &str) -> RedisConfig {
        let mut config = RedisConfig::new("/data");
        let pairs = settings.split(", ").filter_map(|setting| setting.split_once('='));
        pairs.for_each(|(name, value)| config.set(name, value));
        config
    }

    fn judge<T>(info: &str, current: &str, next: &str, read: impl Fn(&Comparison<'_>) -> T) -> T {
        read(&Comparison {
            info: &Fields::from_info(info),
            current: &config(current),
            next: &config(next),
            has_snapshot: true,
            has_append_only_file: true,
            loses_directory: false,
        })
    }

    fn loss(info: &str, current: &str, next: &str) -> Option<Loss> {
        judge(info, current, next, |comparison| comparison.loss())
    }

    #[test]
    fn a_server_that_starts_from_what_it_writes_loses_nothing() {
        for (current, next) in [
            ("", ""),
            ("", "save="),
            ("save=, appendonly=yes", "save=, appendonly=yes"),
            ("appendonly=yes", ""),
            ("", "maxmemory=1k"),
        ] {
            assert_eq!(loss(INFO, current, next), None, "{current} -> {next}");
        }
        assert_eq!(loss("role:master", "save=", "appendonly=yes"), None);
        let replica = format!("{INFO}\nrole:slave\nmaster_link_status:up");
        assert_eq!(loss(&replica, "save=, replicaof=db 1", "save=, replicaof=db 1"), None);
    }

    #[test]
    fn each_loss_has_its_amount_and_only_a_remedy_that_works() {
        let all = || Amount::Keys(3, Bytes(4096));
        for (current, next, amount, remedy) in [
            ("", "appendonly=yes", all(), Some(Remedy::WriteAppendOnlyFile)),
            ("", "appendonly=yes, dir=/new", all(), None),
            ("save=", "", Amount::Changes(5), Some(Remedy::WriteSnapshot)),
            ("save=, appendonly=yes", "", all(), Some(Remedy::WriteSnapshot)),
            ("", "dbfilename=new.rdb", all(), None),
            ("", "replicaof=db 1", all(), None),
            ("", "databases=2", all(), None),
            (
                "",
                "maxmemory=1kb, maxmemory-policy=allkeys-lru",
                Amount::Memory(Bytes(3072)),
                None,
            ),
        ] {
            let found = loss(INFO, current, next).map(|loss| (loss.amount, loss.remedy));
            assert_eq!(found, Some((amount, remedy)), "{current} -> {next}");
        }
        let failing = loss(&format!("{INFO}\nrdb_last_bgsave_status:err"), "", "").unwrap();
        assert_eq!(failing.cause, Cause::WriteFails("/data/dump.rdb".to_owned()));
    }

    #[test]
    fn a_password_that_only_the_running_server_has_is_named() {
        let dropped = judge(INFO, "requirepass=x, maxmemory=9", "maxmemory=5", |own| {
            own.dropped_settings()
        });
        assert_eq!(dropped, ["requirepass"]);
    }
}
