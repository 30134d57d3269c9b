//! The engine on this machine, its trend across clock jumps, and its records.

use std::{
    sync::{Arc, mpsc},
    time::Duration,
};

use qd_core::{Filter, Instant, Mono, Policy, RealClock, Severity, SourceId, Supervisor, TimeContext, Value};
use qd_diagnosis::Window;
use qd_host_model::{Culprit, Finding, FindingEvent, Sample, evidence::Evidence};

use crate::tests::fixture::{sample, time};
use crate::{HostConfig, HostEngine, Monitor, Update, finding_record, finding_schema};

const DEADLINE: Duration = Duration::from_secs(60);

fn mono(seconds: u32) -> Mono {
    Mono(u64::from(seconds) * 1_000_000_000)
}

#[test]
fn the_engine_samples_this_machine_until_it_is_stopped() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .unwrap();
    let supervisor = Supervisor::new(runtime.handle().clone(), Arc::new(RealClock::new()));
    let ((sender, updates), mut config) = (mpsc::channel(), HostConfig::default());
    config.observer = Some(Arc::new(move |update: &Update| {
        sender
            .send(Arc::clone(&update.state))
            .ok()
            .map(|()| "observed".to_owned())
    }));
    let engine = supervisor
        .start::<HostEngine>(SourceId::new("host"), config, Policy::default())
        .unwrap();
    let [first, second, _] = [(); 3].map(|()| updates.recv_timeout(DEADLINE).unwrap());
    assert_eq!(
        (&first.previous, second.previous.as_ref()),
        (&None, Some(&first.sample))
    );
    assert!(second.sample.process_by_pid(std::process::id()).is_some());
    let snapshot = engine.snapshot();
    assert!(snapshot.trend.len() >= 2);
    assert_eq!(snapshot.notice.as_deref(), Some("observed"));

    supervisor.shutdown_blocking(DEADLINE);
    while updates.recv_timeout(DEADLINE) != Err(mpsc::RecvTimeoutError::Disconnected) {
        assert!(engine.snapshot().trend.len() < 50, "the sampling thread still runs");
    }
}

#[test]
fn the_trend_covers_five_minutes_and_follows_the_clock() {
    let mut monitor = Monitor::default();
    (0..400).for_each(|second| drop(monitor.update(sample(second), &Evidence::default(), mono(second))));
    let ends = |monitor: &Monitor| {
        let trend = monitor.snapshot().trend;
        (trend[0].time, trend[trend.len() - 1].time, trend.len())
    };
    assert_eq!(ends(&monitor), (time(99.0), time(399.0), 301));
    let set_back = Sample {
        time: time(200.0),
        ..sample(400)
    };
    assert_eq!(
        monitor
            .update(set_back, &Evidence::default(), mono(400))
            .state
            .interval()
            .seconds(),
        Some(1.0)
    );
    assert_eq!(ends(&monitor), (time(99.0), time(200.0), 102));
}

#[test]
fn there_are_no_rates_across_a_suspend_or_a_long_stop() {
    let mut monitor = Monitor::default();
    let mut seconds = |second, at| {
        monitor
            .update(sample(second), &Evidence::default(), mono(at))
            .state
            .interval()
            .seconds()
    };
    assert_eq!(seconds(0, 0), None);
    assert_eq!(seconds(8, 8), Some(8.0));
    assert_eq!(seconds(20, 9), None);
    assert_eq!(seconds(21, 10), Some(1.0));
    assert_eq!(seconds(121, 110), None);
}

#[test]
fn a_finding_s_records_match_typed_filters() {
    let finding = Finding {
        rule: "disk-full".to_owned(),
        subject: "/var".to_owned(),
        severity: Severity::Error,
        summary: "/var is 98 % full".to_owned(),
        culprit: Some(Culprit {
            pid: Some(42),
            name: "dd".to_owned(),
            process: None,
        }),
        since: time(0.0),
        ..Finding::default()
    };
    let ended = Finding {
        ended: Some(time(90.0)),
        ..finding.clone()
    };
    let [began, ended] = [
        FindingEvent::Began(Arc::new(finding)),
        FindingEvent::Ended(Arc::new(ended)),
    ]
    .map(|event| finding_record(&SourceId::new("host"), Instant::default(), &event, &Window::default()));
    let filter = |text| Filter::new(text, &finding_schema(), &TimeContext::utc(time(0.0))).unwrap();
    assert!(
        filter("event:finding-began rule:disk-full subject:\"/var\" pid:42 process:dd level:error").matches(&began)
    );
    assert!(filter("event:finding-ended duration:>1m level:info").matches(&ended));
    assert_eq!(began.get("began"), Some(&Value::Time(time(0.0))));
    assert_eq!(ended.body(), "ended: /var is 98 % full: dd (pid 42)");
    assert!(
        began
            .fields()
            .iter()
            .all(|(name, _)| finding_schema().get(name).is_some())
    );
}
