//! The rules for connections: those that are rejected, and those whose buffers fill.

use crate::{
    BufferLimit, Fault, Fields, Observation,
    rules::{NEARLY_FULL_PERCENT, percent},
};

/// Twice the default soft limit of a subscriber's buffer. Ordinary replies are far smaller.
const MAX_OUTPUT_BUFFER_BYTES: u64 = 16 << 20;
/// One subscription may be a new subscriber's.
const MIN_RESUBSCRIPTIONS: u64 = 2;

/// The counters of closed connections, each with the setting that closes them. The last two exist from Redis 7.4.
const DISCONNECTIONS: [(&str, &str); 3] = [
    ("evicted_clients", "maxmemory-clients"),
    (
        "client_output_buffer_limit_disconnections",
        "client-output-buffer-limit",
    ),
    ("client_query_buffer_limit_disconnections", "client-query-buffer-limit"),
];

/// The connections that a server closed at one limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Disconnections {
    /// The limit's setting.
    pub setting: &'static str,
    /// Their number between the two samples.
    pub recent: u64,
    /// Their number since its start.
    pub total: u64,
}

impl Observation {
    /// Returns the lower of the hard and soft limits on the output buffers of a class: `normal`, `slave` or `pubsub`.
    pub(crate) fn buffer_limit(&self, class: &'static str) -> Option<BufferLimit> {
        let words = self.info.text("client-output-buffer-limit").split(' ');
        let is_class = |word: &&str| *word == class || class == "slave" && *word == "replica";
        let limits = words.skip_while(|word| !is_class(word)).skip(1).take(2);
        let bytes = limits
            .filter_map(|word| word.parse().ok())
            .filter(|bytes| *bytes > 0)
            .min()?;
        Some(BufferLimit { class, bytes })
    }

    /// Returns the line of `CLIENT LIST` with the largest output buffer, leaving out replicas and empty buffers.
    pub fn slowest_reader(&self) -> Option<&Fields> {
        let clients = self.client_lists.iter().flatten();
        let readers = clients.filter(|client| !client.text("flags").contains('S') && client.number("omem") > Some(0));
        readers.max_by_key(|client| client.number("omem"))
    }

    fn client_count(&self) -> u64 {
        let kinds = ["connected_clients", "connected_slaves", "cluster_connections"];
        let counts = kinds.into_iter().filter_map(|kind| self.info.number(kind));
        counts.fold(0, u64::saturating_add)
    }

    pub(crate) fn many_clients(&self) -> Option<Fault<'_>> {
        let (count, limit) = (self.client_count(), self.info.number("maxclients")?);
        // Without earlier rejections, the observer has only taken the last slot itself.
        let earlier = self.earlier_info.as_ref();
        let rejected = match earlier.and_then(|info| info.number("rejected_connections")) {
            Some(1..) => self.increase("rejected_connections"),
            _ => 0,
        };
        // Rejections alone prove nothing, since protected mode counts its refusals there too.
        (percent(count, limit)? >= NEARLY_FULL_PERCENT).then_some(Fault::ManyClients { count, limit, rejected })
    }

    pub(crate) fn rejected_connections(&self) -> Option<Fault<'_>> {
        let count = self.increase("rejected_connections");
        (count > 0).then_some(Fault::RejectedConnections { count })
    }

    /// Returns the limits at which it has closed connections since its start.
    pub fn disconnections(&self) -> impl Iterator<Item = Disconnections> {
        DISCONNECTIONS.into_iter().filter_map(|(counter, setting)| {
            Some(Disconnections {
                setting,
                recent: self.increase(counter),
                total: self.above(counter, 0)?,
            })
        })
    }

    pub(crate) fn disconnected(&self) -> Option<Fault<'_>> {
        let closed = self.disconnections().find(|closed| closed.recent > 0)?;
        Some(Fault::Disconnected {
            setting: closed.setting,
            count: closed.recent,
        })
    }

    pub(crate) fn slow_client(&self) -> Option<Fault<'_>> {
        let listed = self.slowest_reader();
        let peak = self.info.number("client_recent_max_output_buffer").unwrap_or(0);
        // From Redis 7.0, replicas share a buffer with the backlog, and `mem_clients_slaves` has only the excess.
        let shared_bytes = self.info.number("mem_total_replication_buffers");
        let replica_bytes = self.info.number("mem_clients_slaves").max(shared_bytes);
        // The peak of the last seconds includes replicas, and clients that have been disconnected since.
        let is_replica_peak = replica_bytes >= Some(peak / 2) || self.full_syncs().is_some();
        let held = listed.and_then(|client| client.number("omem")).unwrap_or(0);
        let bytes = if is_replica_peak { held } else { held.max(peak) };
        let client = listed.filter(|_| held >= bytes / 4);
        let is_subscriber = client.map_or(self.calls("publish") > 0, |client| client.text("flags").contains('P'));
        let limit = self.buffer_limit(if is_subscriber { "pubsub" } else { "normal" });
        // The buffer is sampled, and its client is disconnected at the limit, so the peak stays below it.
        let nears_limit = limit.is_some_and(|limit| bytes >= limit.bytes / 2);
        (bytes > MAX_OUTPUT_BUFFER_BYTES || nears_limit).then_some(Fault::SlowClient { bytes, limit, client })
    }

    /// Infers that subscribers are disconnected between two samples of their buffers, which no counter shows before 7.4.
    pub(crate) fn resubscriptions(&self) -> Option<Fault<'_>> {
        let limit = self.buffer_limit("pubsub")?;
        let count = self.calls("subscribe").saturating_add(self.calls("psubscribe"));
        let has_left_in_order = self.calls("unsubscribe") > 0 || self.calls("punsubscribe") > 0;
        let is_flooded = self.commands().max_by_key(|cost| cost.calls)?.name == "publish"
            && self.increase("total_net_input_bytes") / count.max(1) > limit.bytes;
        let has_counter = self.info.get(DISCONNECTIONS[1].0).is_some();
        let is_replaced = count >= MIN_RESUBSCRIPTIONS && self.increase("connected_clients") < count;
        (is_replaced && is_flooded && !has_left_in_order && !has_counter)
            .then_some(Fault::Resubscribing { count, limit })
    }

    pub(crate) fn large_request(&self) -> Option<Fault<'_>> {
        let limit = self.info.number("client-query-buffer-limit")?;
        let bytes = self.above("client_recent_max_input_buffer", limit / 2)?;
        Some(Fault::LargeRequest { bytes, limit })
    }
}
