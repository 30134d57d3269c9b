//! Encodes metrics as OTLP requests.

use chrono::{DateTime, Utc};
use opentelemetry_proto::tonic::{
    collector::metrics::v1::ExportMetricsServiceRequest,
    common::v1::InstrumentationScope,
    metrics::v1::{
        self as otlp, AggregationTemporality, HistogramDataPoint, NumberDataPoint, ResourceMetrics, ScopeMetrics,
        SummaryDataPoint, metric::Data, number_data_point::Value as Number, summary_data_point::ValueAtQuantile,
    },
    resource::v1::Resource,
};
use prost::Message;
use qd_pipeline_model::{Metric, MetricKind, MetricValue, TagValue, Value};

use super::events::{attribute, nanoseconds};
use crate::net::sinks::prometheus::{buckets, histogram};

/// Returns a request with this metric. Tags that begin with `resource.` and `scope.` describe the resource and the scope.
pub(super) fn encode(metric: &Metric, started: DateTime<Utc>) -> Result<Vec<u8>, String> {
    let (mut resource, mut scope, mut attributes) = (Resource::default(), InstrumentationScope::default(), Vec::new());
    for (name, tag) in &metric.tags {
        let value = match tag {
            TagValue::Bare => Value::Null,
            TagValue::One(value) => Value::from(value.as_str()),
            TagValue::Many(values) => {
                Value::Array(values.iter().flatten().map(|value| value.as_str().into()).collect())
            }
        };
        match name.split_once('.') {
            Some(("resource", name)) => resource.attributes.push(attribute(name, value)),
            Some(("scope", "name")) => scope.name = value.to_string_lossy().into_owned(),
            Some(("scope", "version")) => scope.version = value.to_string_lossy().into_owned(),
            Some(("scope", name)) => scope.attributes.push(attribute(name, value)),
            _ => attributes.push(attribute(name, value)),
        }
    }
    let time_unix_nano = nanoseconds(metric.timestamp.unwrap_or_else(Utc::now));
    let is_delta = metric.kind == MetricKind::Incremental;
    let (temporality, start_time_unix_nano) = if is_delta {
        let interval = u64::from(metric.interval_ms.unwrap_or_default()) * 1_000_000;
        (AggregationTemporality::Delta, time_unix_nano.saturating_sub(interval))
    } else {
        (
            AggregationTemporality::Cumulative,
            nanoseconds(started).min(time_unix_nano),
        )
    };
    let aggregation_temporality = temporality.into();
    let number = |value: f64| {
        vec![NumberDataPoint {
            attributes: attributes.clone(),
            start_time_unix_nano,
            time_unix_nano,
            value: Some(Number::AsDouble(value)),
            ..NumberDataPoint::default()
        }]
    };
    let gauge = |value| {
        Data::Gauge(otlp::Gauge {
            data_points: number(value),
        })
    };
    let total = |value, is_monotonic| {
        Data::Sum(otlp::Sum {
            data_points: number(value),
            aggregation_temporality,
            is_monotonic,
        })
    };
    let value = match &metric.value {
        MetricValue::Distribution { samples, .. } => &histogram(&buckets(), samples),
        value => value,
    };
    let data = match value {
        MetricValue::Counter { value } => total(*value, true),
        MetricValue::Gauge { value } if is_delta => total(*value, false),
        MetricValue::Gauge { value } => gauge(*value),
        MetricValue::Set { values } => gauge(values.len() as f64),
        MetricValue::AggregatedHistogram { buckets, count, sum } => {
            let mut finite: Vec<_> = buckets.iter().filter(|bucket| bucket.upper_limit.is_finite()).collect();
            finite.sort_by(|a, b| a.upper_limit.total_cmp(&b.upper_limit));
            let mut bucket_counts: Vec<u64> = finite.iter().map(|bucket| bucket.count).collect();
            bucket_counts.push(count.saturating_sub(bucket_counts.iter().sum()));
            Data::Histogram(otlp::Histogram {
                aggregation_temporality,
                data_points: vec![HistogramDataPoint {
                    attributes: attributes.clone(),
                    start_time_unix_nano,
                    time_unix_nano,
                    count: *count,
                    sum: Some(*sum),
                    bucket_counts,
                    explicit_bounds: finite.iter().map(|bucket| bucket.upper_limit).collect(),
                    ..HistogramDataPoint::default()
                }],
            })
        }
        MetricValue::AggregatedSummary { quantiles, count, sum } if !is_delta => Data::Summary(otlp::Summary {
            data_points: vec![SummaryDataPoint {
                attributes: attributes.clone(),
                start_time_unix_nano,
                time_unix_nano,
                count: *count,
                sum: *sum,
                quantile_values: quantiles
                    .iter()
                    .map(|q| ValueAtQuantile {
                        quantile: q.quantile,
                        value: q.value,
                    })
                    .collect(),
                ..SummaryDataPoint::default()
            }],
        }),
        _ => return Err("OTLP has no incremental summaries".to_owned()),
    };
    let name = match &metric.namespace {
        Some(namespace) => format!("{namespace}.{}", metric.name),
        None => metric.name.clone(),
    };
    let scope_metrics = vec![ScopeMetrics {
        scope: Some(scope),
        metrics: vec![otlp::Metric {
            name,
            data: Some(data),
            ..otlp::Metric::default()
        }],
        ..ScopeMetrics::default()
    }];
    let resource_metrics = vec![ResourceMetrics {
        resource: Some(resource),
        scope_metrics,
        ..ResourceMetrics::default()
    }];
    Ok(ExportMetricsServiceRequest { resource_metrics }.encode_to_vec())
}
