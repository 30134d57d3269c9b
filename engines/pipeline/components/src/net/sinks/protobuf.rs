//! Posts protobuf messages that consist of repeated fields. Concatenating such messages merges them, so each event is
//! encoded as a whole request.

use ::http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use bytes::Bytes;
use qd_pipeline_codecs::Compression;
use qd_pipeline_model::BoxFuture;
use reqwest::Url;
use serde_json::Value as Json;

use super::http::{PreparedRequest, compressed};
use crate::net::{
    http::{Acknowledgement, Client, RetryStrategy},
    request::{Service, Verdict},
};

/// A service that posts protobuf requests, partitioned by tenant.
pub(super) struct ProtobufService {
    pub(super) client: Client,
    pub(super) url: Url,
    pub(super) headers: HeaderMap,
    pub(super) compression: Compression,
    pub(super) retry: RetryStrategy,
    pub(super) acknowledgement: Acknowledgement,
    /// Implements [`Service::timestamp`].
    pub(super) timestamp: fn(&[u8]) -> Option<i64>,
}

impl ProtobufService {
    /// Returns a check that sends a request without events.
    pub(super) fn healthcheck(&self, tenant: Option<String>) -> BoxFuture<'static, Result<(), String>> {
        let (client, request) = (self.client.clone(), self.prepare(&tenant, &[]));
        Box::pin(async move {
            let answer = client.send(request?.request()).await?;
            // Some receivers reject an empty request as invalid, which still shows that they are up.
            if answer.status.is_success() || answer.status.as_u16() == 400 {
                Ok(())
            } else {
                Err(format!("the receiver returned {}", answer.summary()))
            }
        })
    }
}

impl Service for ProtobufService {
    type Key = Option<String>;
    type Entry = Bytes;
    type Request = PreparedRequest;

    fn prepare(&self, tenant: &Option<String>, entries: &[Bytes]) -> Result<PreparedRequest, String> {
        let mut headers = self.headers.clone();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
        if let Some(encoding) = self.compression.content_encoding() {
            headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static(encoding));
        }
        if let Some(tenant) = tenant {
            let value = HeaderValue::try_from(tenant.as_str()).map_err(|_| "the tenant has control characters")?;
            headers.insert(HeaderName::from_static("x-scope-orgid"), value);
        }
        Ok(PreparedRequest {
            url: self.url.clone(),
            method: Method::POST,
            headers,
            body: compressed(self.compression, entries.concat())?,
        })
    }

    fn save(&self, tenant: &Option<String>, entry: &Bytes) -> (Bytes, Option<Json>) {
        (entry.clone(), tenant.clone().map(Json::from))
    }

    fn restore(&self, event: Bytes, destination: Option<Json>) -> Option<(Option<String>, Bytes)> {
        Some((serde_json::from_value(destination.unwrap_or_default()).ok()?, event))
    }

    fn timestamp(&self, entry: &Bytes) -> Option<i64> {
        (self.timestamp)(entry)
    }

    fn body_len(&self, request: &PreparedRequest) -> usize {
        request.body.len()
    }

    fn send<'a>(&'a self, request: &'a PreparedRequest) -> BoxFuture<'a, Verdict> {
        Box::pin(async move {
            match self.client.send(request.request()).await {
                Ok(answer) => self.retry.verdict(&answer, self.acknowledgement),
                Err(reason) => self.retry.no_response(reason),
            }
        })
    }
}
