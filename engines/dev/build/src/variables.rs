//! The warnings for `TURBO_*` variables that qd does not obey.

use crate::BuildRequest;

/// The variables that are read here, by the planner or by `qd build`, without their prefix.
const SUPPORTED: &str = "API CACHE CACHE_DIR CACHE_MAX_AGE CACHE_MAX_SIZE CI_VENDOR_ENV_KEY CONCURRENCY ENV_MODE FORCE \
    LOG_ORDER REMOTE_CACHE_READ_ONLY REMOTE_CACHE_SIGNATURE_KEY REMOTE_CACHE_TIMEOUT REMOTE_ONLY RUN_SUMMARY SCM_BASE \
    SCM_HEAD SIGNATURE TEAM TEAMID TOKEN UI";
/// The variables that turn off something that qd never does, and those that a task receives from its build.
const SATISFIED: &str = "DANGEROUSLY_DISABLE_PACKAGE_MANAGER_CHECK GLOBAL_WARNING_DISABLED HASH INVOCATION_DIR \
    NO_UPDATE_NOTIFIER PLATFORM_ENV_DISABLED PRINT_VERSION_DISABLED TELEMETRY_DISABLED TELEMETRY_MESSAGE_DISABLED";
/// The variables that name one of a few choices.
const CHOICES: [(&str, &str); 2] = [
    ("LOG_ORDER", "auto, stream, grouped"),
    ("UI", "true, 1, tui, false, 0, stream"),
];

pub(crate) fn warnings(request: &BuildRequest) -> Vec<String> {
    let check = |name: &str, value: &str| {
        let suffix = name.strip_prefix("TURBO_").filter(|_| !value.is_empty())?;
        if let Some((_, choices)) = CHOICES.iter().find(|(known, _)| *known == suffix) {
            let is_valid = choices.split(", ").any(|choice| choice == value);
            return (!is_valid).then(|| format!("{name}={value} has no effect: expected one of {choices}"));
        }
        let is_known = SUPPORTED
            .split(' ')
            .chain(SATISFIED.split(' '))
            .any(|known| known == suffix);
        let is_off = suffix == "DAEMON" && matches!(value, "false" | "0");
        (!is_known && !is_off).then(|| format!("{name} is unsupported and has no effect"))
    };
    let variables = request.env.iter();
    let mut warnings =
        Vec::from_iter(variables.filter_map(|(name, value)| check(name.to_str()?, &value.to_string_lossy())));
    warnings.sort();
    warnings
}
