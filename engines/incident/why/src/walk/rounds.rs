//! Runs the checks in up to two rounds, each of which ends with a diagnosis.
//!
//! A failure that shows at once gets a brief round first. That round works on a draft of the investigation, so if it
//! does not find the cause, nothing that it has seen too briefly misleads the full round.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use qd_diagnosis::text;
use url::Url;

use super::{Walk, early};
use crate::{
    Answer,
    investigation::Task,
    network::Response,
    repetition::{USUAL_REQUESTS, harmless_requests, is_front_page},
    requests::{OBSERVER_DELAY, Requests},
    scene::Scene,
    service_log::ServiceLog,
    suspect::Strength,
    symptom::NOTICEABLE,
    timing,
};

/// The time for which the full round observes the hops.
const OBSERVATION_TIME: Duration = Duration::from_secs(3);
/// The time for which the brief round does. It gives the rounds of samples that a state of the threads needs.
const BRIEF_TIME: Duration = Duration::from_secs(1);
/// The requests of the brief round after the first. Two of the usual five remain for the full round.
const BRIEF_REQUESTS: u32 = 2;
/// A request that takes longer is still in flight while its path is examined.
const FIRST_RESPONSE_TIME: Duration = Duration::from_secs(1);
const CHECK_TIMEOUT: Duration = Duration::from_secs(12);
/// A check that takes longer waits for something, which is for the full round to find.
const BRIEF_TIMEOUT: Duration = Duration::from_millis(2500);
/// The most samples to wait for the settings of a crashing program, which are read only after its second failure.
const MAX_SETTINGS_DELAY: usize = 4;

/// The state at the end of a round.
pub(super) struct Observation {
    pub(super) scene: Arc<Scene>,
    pub(super) responses: Vec<Response>,
    pub(super) logs: Vec<ServiceLog>,
}

/// Waits for all checks, and returns whether they have finished. One that has not becomes a gap.
fn wait(tasks: Vec<Task<()>>, timeout: Duration) -> bool {
    let deadline = Instant::now() + timeout;
    let results = Vec::from_iter(tasks.into_iter().map(|task| task.wait(deadline)));
    results.iter().all(Option::is_some)
}

impl Walk<'_> {
    /// Checks the path until a cause has earned its place. With `is_whole_machine`, other problems are findings too.
    /// `requested` is the number of GETs that the user has asked for.
    pub(crate) fn run(&mut self, is_whole_machine: bool, requested: Option<u32>) -> Answer {
        if !is_whole_machine {
            self.reach_listeners();
        }
        let url = self.url.clone().filter(|_| self.reach.is_connected == Some(true));
        let planned = url.as_ref().map(|url| self.plan_requests(url, requested));
        let mut observers = planned.unwrap_or_default();
        let requests = url.map(|url| Requests::start(self.investigation, url, self.reach.clone(), self.request_limit));
        let first = requests
            .as_ref()
            .map(|requests| self.wait_for_first(requests, &mut observers));
        let scene = if self.fails_at_once(first.as_deref()) {
            if let Some(answer) = self.answer_early(requests.as_ref(), is_whole_machine) {
                return answer;
            }
            self.watch.next()
        } else {
            self.watch.settled()
        };
        let observation = self.observe(&scene, requests, &first.unwrap_or_default(), observers);
        self.assess(observation, is_whole_machine)
    }

    /// Sets the number of GETs. A single one must run while the hops are observed, so it then starts the observers.
    fn plan_requests(&mut self, url: &Url, requested: Option<u32>) -> Vec<Task<()>> {
        let scene = self.watch.latest();
        let needs_logs = requested.is_none() && !is_front_page(url) && url.query().is_none();
        // The path is better discovered after the first request, so this works on a copy.
        let logs = if needs_logs {
            self.clone().discover(&scene)
        } else {
            Vec::new()
        };
        let harmless = harmless_requests(url, &logs, self.start);
        self.investigation.set_harmless_requests(harmless);
        self.request_limit = requested.unwrap_or(harmless.min(USUAL_REQUESTS));
        self.is_repetition_withheld = requested.is_none() && harmless == 1;
        if self.request_limit > 1 {
            return Vec::new();
        }
        self.discover(&scene);
        let observers = self.start_observers(&scene, OBSERVATION_TIME);
        std::thread::sleep(OBSERVER_DELAY);
        observers
    }

    /// Waits briefly for the first response. If the only request is slow, observes the hops that it reveals meanwhile.
    fn wait_for_first(&mut self, requests: &Requests, observers: &mut Vec<Task<()>>) -> Vec<Response> {
        if self.request_limit > 1 {
            return requests.wait(FIRST_RESPONSE_TIME);
        }
        let responses = requests.wait(NOTICEABLE);
        if !responses.is_empty() {
            return responses;
        }
        let scene = self.watch.settled_early();
        self.discover(&scene);
        observers.extend(self.start_observers(&scene, OBSERVATION_TIME));
        requests.wait(NOTICEABLE)
    }

    /// Returns whether the target has failed without a wait. `responses` is `None` if no request can be sent.
    fn fails_at_once(&self, responses: Option<&[Response]>) -> bool {
        if let Some((url, responses)) = self.url.as_ref().zip(responses) {
            return early::is_uniform_failure(url, responses);
        }
        match self.reach.is_connected {
            Some(is_connected) => !is_connected && self.reach.time < NOTICEABLE,
            None => matches!(&self.path.hops[..], [entry, ..] if entry.service.is_some() && !entry.is_running()),
        }
    }

    /// Runs the brief round, and returns its answer if a longer observation could not change that.
    fn answer_early(&mut self, requests: Option<&Requests>, is_whole_machine: bool) -> Option<Answer> {
        let draft = self.investigation.draft();
        let mut brief = Walk {
            investigation: &draft,
            is_brief: true,
            observed: 0,
            ..self.clone()
        };
        let answer = brief.observe_briefly(requests).and_then(|observation| {
            let is_steady = !early::has_restarts(&observation.scene, &brief.path, self.start);
            is_steady.then(|| brief.assess(observation, is_whole_machine))
        });
        let is_complete = !draft.finish().has_hidden_gap();
        let answer = answer.filter(|answer| is_complete && early::is_final(answer, &brief.path, self.start))?;
        self.path = brief.path;
        self.investigation.adopt(&draft);
        let step = text!("the cause is established, so the longer observation was left out");
        self.investigation.noted(step);
        Some(answer)
    }

    /// Checks every hop for a moment. Returns `None` if the requests differ, or a check has not finished.
    fn observe_briefly(&mut self, requests: Option<&Requests>) -> Option<Observation> {
        let scene = self.watch.settled_early();
        self.discover(&scene);
        let tasks = self.start_checks(&scene, BRIEF_TIME);
        let mut responses = Vec::new();
        if let Some((url, requests)) = self.url.as_ref().zip(requests) {
            requests.send(BRIEF_REQUESTS, BRIEF_TIME);
            responses = requests.wait(BRIEF_TIMEOUT);
            let are_all_answered = responses.len() >= self.request_limit.min(1 + BRIEF_REQUESTS) as usize;
            if !are_all_answered || !early::is_uniform_failure(url, &responses) {
                return None;
            }
        }
        wait(tasks, BRIEF_TIMEOUT).then_some(())?;
        let scene = self.watch.settled_early();
        let logs = self.discover(&scene);
        // No request would run while a hop that was found only now is observed.
        let has_new_service = self.path.hops[self.checked..].iter().any(|hop| hop.is_running());
        let is_checked = !has_new_service && wait(self.start_checks(&scene, BRIEF_TIME), BRIEF_TIMEOUT);
        is_checked.then_some(Observation { scene, responses, logs })
    }

    /// Sends the remaining requests, and checks every hop meanwhile. `first` has the first response if it has come.
    /// `tasks` are the checks that already run.
    fn observe(
        &mut self,
        scene: &Arc<Scene>,
        requests: Option<Requests>,
        first: &[Response],
        mut tasks: Vec<Task<()>>,
    ) -> Observation {
        let logs = self.discover(scene);
        self.store_outline(scene, first, &logs);
        tasks.extend(self.start_checks(scene, OBSERVATION_TIME));
        if let Some(requests) = &requests {
            requests.send(self.request_limit, OBSERVATION_TIME);
        }
        wait(tasks, CHECK_TIMEOUT);
        let responses = requests.map(Requests::finish).unwrap_or_default();
        let scene = self.wait_for_passive_rules();
        let logs = self.discover(&scene);
        self.store_outline(&scene, &responses, &logs);
        let time = if self.has_missed_stall(&scene, &responses) {
            self.checked = 0;
            self.observed = 0;
            2 * OBSERVATION_TIME
        } else {
            OBSERVATION_TIME / 2
        };
        wait(self.start_checks(&scene, time), CHECK_TIMEOUT);
        Observation { scene, responses, logs }
    }

    fn wait_for_passive_rules(&self) -> Arc<Scene> {
        let mut scene = self.watch.settled();
        for _ in 0..qd_watch_rules::DETECTION_TIME.as_secs() {
            if scene.sample.uptime.saturating_sub(scene.first.uptime) < qd_watch_rules::DETECTION_TIME {
                scene = self.watch.next();
            }
        }
        for _ in 0..MAX_SETTINGS_DELAY {
            if scene.has_unexamined_crash_loop() {
                scene = self.watch.next();
            }
        }
        scene
    }

    /// Returns whether other clients' requests have stalled just before or after the observation.
    fn has_missed_stall(&self, scene: &Scene, responses: &[Response]) -> bool {
        let entry = self.path.services().next();
        let others = entry.and_then(|entry| timing::breakdown(scene, entry, &[]).total);
        let suspects = self.investigation.results().suspects;
        let has_cause = suspects
            .iter()
            .any(|suspect| suspect.claim.strength >= Strength::Likely);
        let fastest = responses.iter().map(|response| response.time).min();
        others >= Some(NOTICEABLE) && !has_cause && fastest < Some(NOTICEABLE)
    }
}
