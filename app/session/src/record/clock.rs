//! Records steps of the wall clock, and adds them to the state directory's clock history.

use std::time::Duration;

use qd_core::{HumanDuration, Severity};
use qd_os::clock::{ClockFile, ClockReading};

use super::Records;
use crate::settings::Settings;

impl Records {
    /// Checks whether the clock was set since the previous round. An idle session notices that when it next wakes.
    pub(super) fn check_clock(&mut self, now: ClockReading, settings: &Settings) {
        if settings.is_replay() {
            return;
        }
        let Some(before) = self.clock.replace(now) else {
            return store_readings(vec![now], settings);
        };
        let Some(step) = now.step_since(&before) else { return };
        // The earlier reading limits the period in which the step happened.
        store_readings(vec![before, now], settings);
        // Times only increase after a keyframe, so output would keep the old time after a step back.
        self.request_keyframes();
        let size = Duration::from_secs_f64(step.size.as_secs_f64().round());
        let record = (self.outlet.record(Severity::Warn))
            .field("event", "clock-step")
            .field("direction", if step.is_forward { "forward" } else { "back" })
            .field("duration", size)
            .body(format!("the clock was {}", step.describe(HumanDuration)));
        self.outlet.publish([record.finish()]);
    }
}

/// Adds readings to the history on another thread. If that cannot start, the next process to add one finds the step.
fn store_readings(readings: Vec<ClockReading>, settings: &Settings) {
    let state_dir = settings.options().state_dir.clone();
    let store = move || {
        let mut file = ClockFile::in_directory(&state_dir);
        for reading in readings {
            file.record(reading);
        }
    };
    let _detached = std::thread::Builder::new().name("qd-background".into()).spawn(store);
}
