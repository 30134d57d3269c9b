//! The rules for slow requests.

use std::time::Duration;

use super::{DEFAULTS, Rule};

const SLOW: Rule = Rule {
    unit: "s",
    onset: Duration::from_millis(1500),
    ..DEFAULTS
};

pub(crate) static SLOW_DEPENDENCY: Rule = Rule {
    name: "slow-dependency",
    description: "Requests wait for a remote server, a name server or a connection",
    advice: "Check that server, and the network to it.",
    ..SLOW
};

pub(crate) static SLOW_SERVICE: Rule = Rule {
    name: "slow-service",
    description: "Requests spend their time in a service that has a fault or used to be faster",
    advice: "Next: `qd why` shows what it does meanwhile.",
    ..SLOW
};

pub(crate) static REQUEST_QUEUE: Rule = Rule {
    name: "request-queue",
    description: "Requests wait in a socket's queue for a busy server",
    advice: "Add workers, or make the requests faster.",
    ..SLOW
};

pub(crate) static REPEATED_CALLS: Rule = Rule {
    name: "repeated-calls",
    description: "Slow requests each make many fast calls to one server",
    advice: "Join or batch the calls.",
    ..SLOW
};
