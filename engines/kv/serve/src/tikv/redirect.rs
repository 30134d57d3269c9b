//! Serves raw requests that were sent to a region of transactional keys.
//!
//! `GetRegion` does not identify the kind of client. A raw key that happens to be a valid encoded key, such as a letter
//! followed by the 64-bit number 255, gets the transactional region. The client then sends it every raw key of that
//! range. Such a request is divided among the regions that hold its keys, and the responses are merged as if the
//! client's view were correct.

use qd_kv::multi_raft::Refusal;
use qd_kv::{Route, ServiceError};
use qd_kv_model::{Range, Space};
use qd_kv_wire::{Call, Regional, kv};

use super::{RequestContext, RpcResult};
use crate::Frontend;
use crate::convert::{ErrorResponse, RAW_VIEW, peer, stored_region, txn_range_if_different};

/// A request for raw keys.
pub(super) trait RawCall: Call<Reply: Regional + ErrorResponse> + Clone {
    fn context(&mut self) -> &mut RequestContext;

    /// Removes the keys outside a region's range. Returns whether any are left.
    fn restrict(&mut self, range: Range<'_>) -> bool;

    /// Ends a scan where the client believes that its region ends, because it continues from there.
    fn stop_at(&mut self, _view: Range<'_>) {}

    fn is_reverse(&self) -> bool {
        false
    }

    /// Adds one region's response to the total. Returns whether the other regions are still needed.
    fn accumulate(&mut self, total: &mut Self::Reply, part: Self::Reply) -> bool;
}

/// Intersects the range from `start` to `end` with another. Returns whether anything is left.
fn clip(start: &mut Vec<u8>, end: &mut Vec<u8>, range: Range<'_>) -> bool {
    if start.as_slice() < range.start {
        *start = range.start.to_vec();
    }
    if end.is_empty() || !range.end.is_empty() && range.end < end.as_slice() {
        *end = range.end.to_vec();
    }
    end.is_empty() || start < end
}

/// Like [`clip`], for a scan, which names its upper end first if it goes backward.
fn clip_scan(first: &mut Vec<u8>, last: &mut Vec<u8>, is_reverse: bool, range: Range<'_>) -> bool {
    if is_reverse {
        clip(last, first, range)
    } else {
        clip(first, last, range)
    }
}

/// Returns the side of a view towards which a scan moves.
fn far_side(view: Range<'_>, is_reverse: bool) -> Range<'_> {
    if is_reverse {
        Range::new(view.start, b"")
    } else {
        Range::new(b"", view.end)
    }
}

macro_rules! raw_call {
    ($request:ident, |$r:ident, $range:ident| $restrict:expr, |$total:ident, $part:ident| $merge:expr $(, $more:item)*) => {
        impl RawCall for kv::$request {
            fn context(&mut self) -> &mut RequestContext {
                &mut self.context
            }

            fn restrict(&mut self, $range: Range<'_>) -> bool {
                let $r = self;
                $restrict
            }

            fn accumulate(&mut self, $total: &mut Self::Reply, $part: Self::Reply) -> bool {
                #[allow(unused_variables, reason = "only a scan changes its request")]
                let $r = self;
                $merge
            }

            $($more)*
        }
    };
}

macro_rules! single_key {
    ($($request:ident)*) => {$(
        raw_call!($request, |r, range| range.contains(&r.key), |total, part| {
            *total = part;
            false
        });
    )*};
}

single_key!(RawGetRequest RawGetKeyTtlRequest RawPutRequest RawDeleteRequest RawCasRequest);

raw_call!(
    RawBatchGetRequest,
    |r, range| {
        r.keys.retain(|key| range.contains(key));
        !r.keys.is_empty()
    },
    |total, part| {
        total.pairs.extend(part.pairs);
        true
    }
);

raw_call!(
    RawBatchPutRequest,
    |r, range| {
        if r.ttls.len() == r.pairs.len() {
            let mut keys = r.pairs.iter().map(|pair| &pair.key);
            r.ttls.retain(|_| keys.next().is_some_and(|key| range.contains(key)));
        }
        r.pairs.retain(|pair| range.contains(&pair.key));
        !r.pairs.is_empty()
    },
    |total, part| {
        *total = part;
        total.error.is_empty()
    }
);

raw_call!(
    RawBatchDeleteRequest,
    |r, range| {
        r.keys.retain(|key| range.contains(key));
        !r.keys.is_empty()
    },
    |total, part| {
        *total = part;
        total.error.is_empty()
    }
);

raw_call!(
    RawDeleteRangeRequest,
    |r, range| clip(&mut r.start_key, &mut r.end_key, range),
    |total, part| {
        *total = part;
        total.error.is_empty()
    }
);

raw_call!(
    RawScanRequest,
    |r, range| clip_scan(&mut r.start_key, &mut r.end_key, r.reverse, range),
    |total, part| {
        r.limit -= part.kvs.len() as u32;
        total.kvs.extend(part.kvs);
        r.limit > 0
    },
    fn stop_at(&mut self, view: Range<'_>) {
        self.restrict(far_side(view, self.reverse));
    },
    fn is_reverse(&self) -> bool {
        self.reverse
    }
);

raw_call!(
    RawBatchScanRequest,
    |r, range| {
        r.ranges
            .retain_mut(|own| clip_scan(&mut own.start_key, &mut own.end_key, r.reverse, range));
        !r.ranges.is_empty()
    },
    |total, part| {
        total.kvs.extend(part.kvs);
        true
    },
    fn stop_at(&mut self, view: Range<'_>) {
        self.restrict(far_side(view, self.reverse));
    },
    fn is_reverse(&self) -> bool {
        self.reverse
    }
);

raw_call!(
    RawChecksumRequest,
    |r, range| {
        r.ranges
            .retain_mut(|own| clip(&mut own.start_key, &mut own.end_key, range));
        !r.ranges.is_empty()
    },
    |total, part| {
        total.checksum ^= part.checksum;
        total.total_kvs += part.total_kvs;
        total.total_bytes += part.total_bytes;
        total.error = part.error;
        total.error.is_empty()
    },
    fn stop_at(&mut self, view: Range<'_>) {
        self.restrict(far_side(view, false));
    }
);

/// Returns the context that addresses a region's leader with its raw range.
fn raw_context(route: &Route) -> RequestContext {
    let leader = route.leader.map(|leader| peer(&leader)).unwrap_or_default();
    Some(kv::Context {
        region_id: route.region.id,
        region_epoch: stored_region(&route.region).region_epoch,
        peer: Some(qd_kv_wire::meta::Peer {
            id: leader.id | RAW_VIEW,
            ..leader
        }),
        ..kv::Context::default()
    })
}

impl Frontend {
    /// Returns the transactional range of a request's region, if that is the range which the client knows.
    fn mistaken_view(&self, context: &RequestContext) -> Option<(Vec<u8>, Vec<u8>)> {
        context.as_ref()?.peer.filter(|peer| peer.id & RAW_VIEW == 0)?;
        let (service, place) = self.at(context).ok()?;
        let replicas = service.member().replicas();
        let region = &replicas.get(place.region)?.region;
        // With an outdated epoch the request is refused, and the client looks the key up again.
        txn_range_if_different(region).filter(|_| place.epoch.is_none_or(|epoch| epoch.version == region.epoch.version))
    }

    /// Serves a raw request with `handle`, at the regions that hold its keys.
    pub(super) async fn serve_raw<C: RawCall, W>(
        self,
        mut request: C,
        handle: fn(Frontend, C) -> W,
    ) -> RpcResult<C::Reply>
    where
        W: Future<Output = RpcResult<C::Reply>>,
    {
        match self.mistaken_view(request.context()) {
            None => handle(self, request).await,
            // Boxed, so that the future of an ordinary request stays small.
            Some(view) => Box::pin(self.redirect(request, view, handle)).await,
        }
    }

    /// Divides a request that was sent to a region's transactional range.
    async fn redirect<C: RawCall, W>(
        self,
        mut request: C,
        (start, end): (Vec<u8>, Vec<u8>),
        handle: fn(Frontend, C) -> W,
    ) -> RpcResult<C::Reply>
    where
        W: Future<Output = RpcResult<C::Reply>>,
    {
        request.stop_at(Range::new(&start, &end));
        let retry = || self.error_response(ServiceError::Refused(Refusal::NotReady(qd_kv::ROOT)), Space::Raw);
        let routes = self.cluster().routes().into_iter();
        let mut routes: Vec<_> = routes
            .filter_map(|route| Some((Space::Raw.range(&route.region)?, route)))
            .collect();
        let starts = routes.iter().map(|((start, _), _)| start.as_slice()).chain([&[][..]]);
        let ends = [&[][..]]
            .into_iter()
            .chain(routes.iter().map(|((_, end), _)| end.as_slice()));
        if routes.is_empty() || !starts.eq(ends) {
            return retry();
        }
        if request.is_reverse() {
            routes.reverse();
        }
        let mut total = C::Reply::default();
        for ((start, end), route) in routes {
            let mut part = request.clone();
            if !part.restrict(Range::new(&start, &end)) {
                continue;
            }
            *part.context() = raw_context(&route);
            let mut response = match (self.cluster().leader(route.region.id), &self.0.others) {
                (Some(_), _) => Box::pin(handle(self.clone(), part)).await?,
                (None, Some(others)) => match others.call_leader(&route, |_| part).await {
                    Ok(response) => response,
                    // A repeated compare-and-swap could find its own write.
                    Err(timeout @ Refusal::Timeout(_)) => return Err(tonic::Status::unavailable(timeout.to_string())),
                    Err(_) => return retry(),
                },
                (None, None) => return retry(),
            };
            if response.take_region_error().is_some() {
                return retry();
            }
            if !request.accumulate(&mut total, response) {
                break;
            }
        }
        Ok(total)
    }
}
