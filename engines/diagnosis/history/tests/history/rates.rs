//! The rates of found regressions and of false alarms, at 5 requests a second.

use qd_history::{Neighbours, Verdict};

use crate::simulation::{ROUTES, Request, Service};

type Scenario<'a> = (&'a str, &'a dyn Fn(&mut Request));

/// `QD_SEEDS` sets the number of runs of each scenario.
fn seeds() -> u64 {
    std::env::var("QD_SEEDS")
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or(5)
}

fn fail(request: &mut Request, is_hit: bool, status: u16, exception: Option<u64>) {
    if is_hit {
        (request.status, request.exception) = (status, exception);
    }
}

fn delay(request: &mut Request, is_hit: bool, millis: f64) {
    request.millis += if is_hit { millis } else { 0.0 };
}

/// Returns the part of a warm-up with this time constant that is left.
fn coldness(request: &Request, seconds: f64) -> f64 {
    if request.second < 0 {
        0.0
    } else {
        (-request.second as f64 / seconds).exp()
    }
}

#[test]
fn nine_in_ten_regressions_are_found_within_a_minute_on_the_right_route() {
    let regressions: [(Option<usize>, Scenario<'_>); 12] = [
        (
            Some(0),
            ("18 times as slow", &|r| delay(r, r.is_new_on(0), 17.0 * r.millis)),
        ),
        (Some(1), ("twice as slow", &|r| delay(r, r.is_new_on(1), r.millis))),
        (Some(4), ("a rare route is slow", &|r| delay(r, r.is_new_on(4), 500.0))),
        (
            Some(0),
            ("a slow tail", &|r| delay(r, r.is_new_on(0) && r.draw < 0.2, 800.0)),
        ),
        (
            Some(3),
            ("a leak", &|r| delay(r, r.is_new_on(3), 8.0 * r.second as f64)),
        ),
        (
            Some(1),
            ("a cache that misses", &|r| {
                delay(r, r.route == ROUTES[1].0 && (r.second >= 0 || r.draw < 0.1), 200.0)
            }),
        ),
        (None, ("all are slow", &|r| delay(r, r.second >= 0, 80.0))),
        (
            Some(1),
            ("an exception", &|r| {
                fail(r, r.is_new_on(1) && r.draw < 0.1, 500, Some(1))
            }),
        ),
        (Some(4), ("a rare route fails", &|r| fail(r, r.is_new_on(4), 500, None))),
        (Some(3), ("a route is gone", &|r| fail(r, r.is_new_on(3), 404, None))),
        (
            Some(0),
            ("more errors", &|r| {
                fail(r, r.draw < if r.is_new_on(0) { 0.25 } else { 0.02 }, 500, None)
            }),
        ),
        (
            None,
            ("a bad instance", &|r| fail(r, r.second >= 0 && r.draw < 0.1, 502, None)),
        ),
    ];
    let mut missed = Vec::new();
    for (index, (route, (name, alter))) in (0..).zip(regressions) {
        for seed in 0..seeds() {
            let alarm = Service::run(1000 * index + seed, 5.0, -120..60, alter).first_alarm(1..=60);
            let is_right = |text: String| route.is_none_or(|route| text.starts_with(ROUTES[route].0));
            if !alarm.is_some_and(|alarm| is_right(alarm.regressions_text())) {
                missed.push(name);
            }
        }
    }
    eprintln!("missed: {missed:?}");
    assert!(
        missed.len() as u64 * 10 <= regressions.len() as u64 * seeds(),
        "{missed:?}"
    );
}

#[test]
fn subtle_regressions_do_not_pass_a_gate_and_are_found_on_the_right_route() {
    let regressions: [(usize, Scenario<'_>); 4] = [
        (
            1,
            ("a header too big", &|r| {
                fail(r, r.is_new_on(1) && r.draw < 0.12, 502, None)
            }),
        ),
        (
            0,
            ("a timeout of DNS", &|r| {
                delay(r, r.is_new_on(0) && r.draw < 0.05, 5000.0)
            }),
        ),
        (
            1,
            ("no unit", &|r| {
                r.is_unitless = true;
                delay(r, r.is_new_on(1), 3.0 * r.millis);
            }),
        ),
        (
            4,
            ("a pool runs dry", &|r| {
                let share = if r.is_new_on(4) { 0.3 } else { 0.01 };
                fail(r, r.second >= 20 && r.draw < share, 500, None);
            }),
        ),
    ];
    let mut missed = Vec::new();
    for (index, (route, (name, alter))) in (0..).zip(regressions) {
        let mut found_in_a_minute = 0;
        for seed in 0..seeds() {
            // The period before is as long as that of `qd compare`. A gate ends at its first verdict after a minute.
            let service = Service::run(1000 * index + seed, 5.0, -600..180, alter);
            let mut comparisons = (60..=180).step_by(5).map(|now| service.compare_at(now));
            let decided = comparisons.find(|comparison| comparison.verdict != Verdict::CannotTell);
            match decided.filter(|decided| decided.regressions_text().starts_with(ROUTES[route].0)) {
                Some(found) => found_in_a_minute += u64::from(found.seconds_after <= 60),
                None => missed.push(name),
            }
        }
        eprintln!("{name}: {found_in_a_minute} of {} in a minute", seeds());
    }
    eprintln!("missed: {missed:?}");
    assert!(
        missed.len() as u64 * 10 <= regressions.len() as u64 * seeds(),
        "{missed:?}"
    );
}

#[test]
fn at_most_one_in_fifty_harmless_changes_is_called_worse_however_often_it_is_asked() {
    let harmless: [Scenario<'_>; 20] = [
        ("nothing", &|_| {}),
        ("steady errors", &|r| fail(r, r.draw < 0.04, 500, Some(7))),
        ("a rare exception", &|r| fail(r, r.draw < 0.002, 500, Some(7))),
        ("a slow start", &|r| fail(r, (0..12).contains(&r.second), 502, None)),
        ("a late store", &|r| {
            fail(r, (0..8).contains(&r.second) && r.route != "GET /", 500, Some(3))
        }),
        ("a cold cache", &|r| {
            delay(r, r.is_new_on(0) && r.draw < coldness(r, 15.0), 200.0)
        }),
        ("colder caches", &|r| delay(r, r.draw < coldness(r, 30.0), 200.0)),
        ("a compiler", &|r| delay(r, true, 8.0 * r.millis * coldness(r, 25.0))),
        ("a fixed warm-up", &|r| delay(r, (0..35).contains(&r.second), 150.0)),
        ("a pause", &|r| delay(r, (30..33).contains(&r.second), 1500.0)),
        ("another mix", &|r| {
            if r.second >= 0 && r.draw < 0.6 {
                (r.route, r.millis) = (ROUTES[5].0.to_owned(), 300.0 + 300.0 * r.draw);
            }
        }),
        ("more of a broken route", &|r| {
            if r.draw < if r.second >= 0 { 0.3 } else { 0.03 } {
                (r.route, r.status) = ("GET /legacy".to_owned(), 500);
            }
        }),
        ("a scanner", &|r| {
            if r.second >= 0 && r.draw < 0.4 {
                (r.route, r.status) = (format!("GET /wp-{}.php", (r.draw * 100.0) as u32), 404);
            }
        }),
        ("a slow new route", &|r| {
            if r.second >= 0 && r.draw < 0.1 {
                (r.route, r.millis) = ("GET /export".to_owned(), 900.0);
            }
        }),
        ("a busy neighbour", &|r| {
            delay(r, r.second >= 0, 1.5 * r.millis + 20.0 * r.draw)
        }),
        ("a rare failure of one route", &|r| {
            fail(r, r.route == ROUTES[1].0 && r.draw < 0.01, 502, None)
        }),
        ("rare failures of all routes", &|r| fail(r, r.draw < 0.005, 502, None)),
        ("steady stalls", &|r| delay(r, r.draw < 0.004, 5000.0)),
        ("no unit", &|r| r.is_unitless = true),
        ("a cold cache without a unit", &|r| {
            r.is_unitless = true;
            delay(r, r.is_new_on(0) && r.draw < coldness(r, 15.0), 200.0);
        }),
    ];
    let mut alarms = Vec::new();
    for (index, (name, alter)) in (0..).zip(harmless) {
        for seed in 0..seeds() {
            let mut service = Service::run(1000 * index + seed, 5.0, -120..180, alter);
            service.circumstances.neighbours = (name == "a busy neighbour").then(|| Neighbours {
                description: "backup uses all of the CPU".to_owned(),
                slowdown: 3.0,
            });
            let alarm = service.first_alarm((1..70).chain((70..=180).step_by(5)));
            alarms.extend(alarm.map(|alarm| format!("{name} at {} s: {}", alarm.seconds_after, alarm.headline())));
        }
    }
    eprintln!("alarms: {alarms:#?}");
    assert!(
        alarms.len() as u64 * 50 <= harmless.len() as u64 * seeds(),
        "{alarms:#?}"
    );
}
