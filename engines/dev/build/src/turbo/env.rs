//! The variables that a task hashes and receives.

use std::collections::{BTreeMap, BTreeSet};
use std::{ffi::OsStr, sync::Arc};

use crate::turbo::config::{Config, Definition, items};
use crate::turbo::workspace::{DEPENDENCY_KEYS, Package};
use crate::turbo::{EnvMode, Environment, Error, Request};

/// The variables that strict mode passes through without being asked.
const SYSTEM_VARIABLES: &str = "APPDATA BUILDKIT_* CI COLORTERM COMPOSE_* COREPACK_* DBUS_SESSION_BUS_ADDRESS DISPLAY \
    DOCKER_* ELECTRON_RUN_AS_NODE FORCE_COLOR GITHUB_* HOME JB_IDE_* JB_INTERPRETER LANG LD_LIBRARY_PATH LD_PRELOAD \
    LIBPATH NEXT_* NIX_* NODE_OPTIONS NOW_BUILDER NO_COLOR NPM_CONFIG_STORE_DIR PATH PNPM_HOME PWD RUNNER_* SHELL TEMP \
    TERM TERM_PROGRAM TMP TMPDIR TURBO_* TZ USER USE_OUTPUT_FOR_EDGE_FUNCTIONS VERCEL VERCEL_* VSCODE_* XAUTHORITY \
    XDG_DATA_* XDG_RUNTIME_DIR _JETBRAINS_TEST_RUNNER_RUN_SCOPE_TYPE __NIXOS_* pnpm_config_verify_deps_before_run";
const LEGACY_SYSTEM_VARIABLES: &str = "PATH SHELL";

/// The variables by which Nitro, and therefore Nuxt, selects a hosting provider.
const NITRO_VARIABLES: &str = "NITRO_* SERVER_* AWS_APP_ID CF_PAGES CLEAVR FIREBASE_APP_HOSTING NETLIFY NOW_BUILDER \
    INPUT_AZURE_STATIC_WEB_APPS_API_TOKEN RENDER STORMKIT ZEABUR";

/// A framework's name, the dependencies of which one identifies it (`+` requires both), and its variables.
type Framework = (&'static str, &'static str, &'static [&'static str]);

/// The first match counts.
const FRAMEWORKS: &[Framework] = &[
    ("astro", "astro", &["PUBLIC_*"]),
    ("blitzjs", "blitz", &["NEXT_PUBLIC_*"]),
    ("create-react-app", "react-scripts react-dev-utils", &["REACT_APP_*"]),
    ("expo", "expo", &["EXPO_PUBLIC_*"]),
    ("gatsby", "gatsby", &["GATSBY_*"]),
    ("nextjs", "next", &["NEXT_PUBLIC_* NEXT_DEPLOYMENT_ID"]),
    (
        "nitro",
        "nitro nitro-nightly nitropack nitropack-nightly",
        &[NITRO_VARIABLES],
    ),
    (
        "nuxtjs",
        "nuxt nuxt-edge nuxt3 nuxt3-edge",
        &["NUXT_* LAUNCH_EDITOR", NITRO_VARIABLES],
    ),
    ("redwoodjs", "@redwoodjs/core", &["REDWOOD_ENV_*"]),
    (
        "remix",
        "@remix-run/dev @remix-run/react @remix-run/serve",
        &["REMIX_*"],
    ),
    ("sanity", "@sanity/cli", &["SANITY_STUDIO_*"]),
    ("solidstart", "solid-js+solid-start", &["VITE_*"]),
    ("sveltekit", "@sveltejs/kit", &["VITE_* PUBLIC_*"]),
    ("vite", "vite", &["VITE_*"]),
    ("vue", "@vue/cli-service", &["VUE_APP_* LAUNCH_EDITOR"]),
];
const LEGACY_FRAMEWORKS: &[Framework] = &[
    ("blitzjs", "blitz", &["NEXT_PUBLIC_*"]),
    ("nextjs", "next", &["NEXT_PUBLIC_*"]),
    ("gatsby", "gatsby", &["GATSBY_*"]),
    ("astro", "astro", &["PUBLIC_*"]),
    ("solidstart", "solid-js+solid-start", &["VITE_*"]),
    ("vue", "@vue/cli-service", &["VUE_APP_*"]),
    ("sveltekit", "@sveltejs/kit", &["VITE_*"]),
    ("create-react-app", "react-scripts react-dev-utils", &["REACT_APP_*"]),
    ("nuxtjs", "nuxt nuxt-edge nuxt3 nuxt3-edge", &["NUXT_ENV_*"]),
    ("redwoodjs", "@redwoodjs/core", &["REDWOOD_ENV_*"]),
    ("vite", "vite", &["VITE_*"]),
    ("sanity", "@sanity/cli", &["SANITY_STUDIO_*"]),
];

/// Returns a variable unless it is unset or empty.
pub(crate) fn variable<'a>(env: &'a Environment, name: &str) -> Option<&'a str> {
    env.get(OsStr::new(name))?.to_str().filter(|value| !value.is_empty())
}

/// Matches a pattern in which `*` stands for any text. No name has a `*`, so an escaped one matches nothing.
pub(crate) fn is_match(pattern: &str, name: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else {
        return pattern == name;
    };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = name.strip_prefix(first).and_then(|name| name.strip_suffix(last));
    middle
        .split('*')
        .fold(inner, |text, part| Some(text?.split_once(part)?.1))
        .is_some()
}

fn is_negated(patterns: &[String], name: &str) -> bool {
    patterns
        .iter()
        .filter_map(|pattern| pattern.strip_prefix('!'))
        .any(|pattern| is_match(pattern, name))
}

/// The names of the variables that are set and selected, by source.
#[derive(Clone, Default)]
pub(crate) struct Names {
    pub(crate) configured: BTreeSet<String>,
    pub(crate) inferred: BTreeSet<String>,
    pub(crate) pass_through: BTreeSet<String>,
}

/// The environment of one task.
pub(crate) struct TaskEnv {
    pub(crate) mode: EnvMode,
    pub(crate) framework: &'static str,
    pub(crate) names: Names,
    /// The variables in the task's key, and whether its script receives them.
    pub(crate) hashed: BTreeMap<String, bool>,
    pub(crate) pass_through: Arc<Environment>,
}

/// The part of the environment that is the same for all tasks.
pub(crate) struct GlobalEnv<'a> {
    config: &'a Config,
    /// `None` leaves the choice to each task, as in turbo 1.
    pub(crate) mode: Option<EnvMode>,
    pub(crate) names: Names,
    all: Arc<Environment>,
    strict: Arc<Environment>,
    ignores_frameworks: bool,
}

impl<'a> GlobalEnv<'a> {
    pub(crate) fn new(config: &'a Config, request: &Request) -> Result<GlobalEnv<'a>, Error> {
        let chosen = match variable(&request.env, "TURBO_ENV_MODE") {
            Some("strict") => Some(EnvMode::Strict),
            Some("loose") => Some(EnvMode::Loose),
            Some(_) => return Err(Error::new("invalid TURBO_ENV_MODE: expected `strict` or `loose`")),
            None => config.env_mode,
        };
        let is_strict = !config.is_legacy || config.global_pass_through_env.is_some();
        let mode = request.env_mode.or(chosen).or(is_strict.then_some(EnvMode::Strict));
        let (all, names, strict) = (Arc::new(request.env.clone()), Names::default(), Arc::default());
        let mut env = GlobalEnv {
            config,
            mode,
            names,
            all,
            strict,
            ignores_frameworks: request.ignores_frameworks,
        };
        let (system, hashed) = if config.is_legacy {
            (LEGACY_SYSTEM_VARIABLES, "VERCEL_ANALYTICS_ID")
        } else {
            (SYSTEM_VARIABLES, "VERCEL_ANALYTICS_ID VERCEL_TARGET_ENV")
        };
        env.names = Names {
            configured: env.select(&config.global_env),
            inferred: env.matching(hashed.split(' '), &config.global_env),
            pass_through: env.select(items(&config.global_pass_through_env)),
        };
        env.strict = Arc::new(env.values(&(&env.matching(system.split(' '), &[]) | &env.names.pass_through)));
        Ok(env)
    }

    /// Returns the names that match one of `patterns` and none of the negated patterns in `negations`.
    fn matching<'p>(&self, patterns: impl Iterator<Item = &'p str>, negations: &[String]) -> BTreeSet<String> {
        let names = || self.all.keys().filter_map(|name| name.to_str());
        let found = patterns.flat_map(|pattern| names().filter(move |name| is_match(pattern, name)));
        found
            .filter(|name| !is_negated(negations, name))
            .map(str::to_owned)
            .collect()
    }

    fn select(&self, patterns: &[String]) -> BTreeSet<String> {
        self.matching(patterns.iter().map(String::as_str), patterns)
    }

    fn values(&self, names: &BTreeSet<String>) -> Environment {
        let found = names.iter().filter_map(|name| self.all.get_key_value(OsStr::new(name)));
        found.map(|(name, value)| (name.clone(), value.clone())).collect()
    }

    pub(crate) fn for_task(&self, package: &Package, task: &Definition) -> TaskEnv {
        let is_legacy = self.config.is_legacy;
        let has = |name| {
            DEPENDENCY_KEYS
                .iter()
                .any(|key| package.manifest[key].get(name).is_some())
        };
        let mut frameworks = if is_legacy { LEGACY_FRAMEWORKS } else { FRAMEWORKS }.iter();
        let found = frameworks.find(|(_, names, _)| names.split(' ').any(|names| names.split('+').all(has)));
        let (framework, _, patterns) = found.copied().filter(|_| !self.ignores_frameworks).unwrap_or_default();
        let is_pinned = framework == "nextjs" && variable(&self.all, "VERCEL_SKEW_PROTECTION_ENABLED") == Some("1");
        let deployment = (is_pinned && !is_legacy).then_some("VERCEL_DEPLOYMENT_ID");
        let patterns = patterns.iter().flat_map(|list| list.split(' ')).chain(deployment);
        let mut inferred = self.matching(patterns, items(&task.env));
        let vendor = variable(&self.all, "TURBO_CI_VENDOR_ENV_KEY");
        inferred.retain(|name| vendor.is_none_or(|prefix| !name.starts_with(prefix)));
        inferred.retain(|name| is_legacy || !is_negated(&self.config.global_env, name));
        let passed = items(&task.pass_through_env);
        let names = Names {
            configured: self.select(items(&task.env)),
            inferred,
            pass_through: self.select(passed),
        };

        let is_strict = self
            .mode
            .map_or(task.pass_through_env.is_some(), |mode| mode == EnvMode::Strict);
        let is_withheld = |name: &str| is_strict && !is_legacy && is_negated(passed, name);
        let mut pass_through = Arc::clone(if is_strict { &self.strict } else { &self.all });
        if is_strict && !passed.is_empty() {
            let variables = Arc::make_mut(&mut pass_through);
            variables.extend(self.values(&names.pass_through));
            variables.retain(|name, _| !is_withheld(&name.to_string_lossy()));
        }
        let global = self.names.configured.union(&self.names.inferred);
        let own = names.configured.union(&names.inferred).map(|name| (name.clone(), true));
        let hashed = global
            .map(|name| (name.clone(), !is_withheld(name)))
            .chain(own)
            .collect();
        let mode = if is_strict { EnvMode::Strict } else { EnvMode::Loose };
        TaskEnv {
            mode,
            framework,
            names,
            hashed,
            pass_through,
        }
    }
}
