//! The options that adjust a one-line proxy. The command line passes its flags as the pane's options of the same names.

use std::{collections::BTreeMap, fmt::Display, path::PathBuf, time::Duration};

use qd_pane::Refused;
use qd_proxy::{
    Changes, Check, Intercept, Plan, ProxyEngine, SessionOptions,
    config::{self, Hostname, MAX_CAPTURE_SIZE},
    plan::HeaderEdit,
    source::Source,
};
use serde_json::json;

/// Stands for no idle timeout.
const MAX_IDLE_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

/// The options that a configuration file replaces, each with its key there.
const FILE_KEYS: [(&str, &str); 6] = [
    ("capture-size", "captureSize"),
    ("idle-timeout", "timeouts.idle"),
    ("ignore-hosts", "intercept.except"),
    ("insecure", "tls.verify"),
    ("request-header", "RequestHeaderModifier"),
    ("response-header", "ResponseHeaderModifier"),
];

fn invalid(key: &str, reason: impl Display) -> Refused {
    Refused(format!("invalid `{key}` value: {reason}"))
}

/// Applies the options to a plan and to the session that will run it. A single Worker has no `source`.
pub(crate) fn apply(
    options: &BTreeMap<String, String>,
    source: Option<&Source>,
    plan: &mut Plan,
    session: &SessionOptions,
) -> Result<(), Refused> {
    let value = |key: &str| options.get(key).map(|text| text.trim()).filter(|text| !text.is_empty());
    if let Some(source) = source.filter(|source| source.path().is_some()) {
        if let Some((option, key)) = FILE_KEYS.iter().find(|(option, _)| value(option).is_some()) {
            return Err(format!("`{option}` cannot be combined with a configuration file; use `{key}` there").into());
        }
        load_capture_size(source, session);
        return Ok(());
    }
    match value("capture-size").map(str::parse) {
        None => {}
        Some(Ok(qd_core::Bytes(size @ ..=MAX_CAPTURE_SIZE))) => _ = session.set_capture_size(Some(size as usize)),
        Some(_) => {
            return Err(invalid(
                "capture-size",
                "expected a size of at most 16MiB, such as 256KiB",
            ));
        }
    }
    if let Some(text) = value("idle-timeout") {
        let timeout = match qd_command::parse_seconds(text).map_err(|error| invalid("idle-timeout", error))? {
            Duration::ZERO => MAX_IDLE_TIMEOUT,
            timeout => timeout.min(MAX_IDLE_TIMEOUT),
        };
        for listener in &mut plan.listeners {
            listener.bounds.idle_timeout = timeout;
            listener.routes.iter_mut().for_each(|route| route.idle_timeout = None);
        }
    }
    match (
        value("insecure"),
        plan.clusters.first_mut().and_then(|cluster| cluster.tls.as_mut()),
    ) {
        (None | Some("false"), _) => {}
        (Some("true"), Some(tls)) => tls.check = Check::None,
        (Some("true"), None) => return Err("`insecure` needs an upstream that starts with https://".into()),
        (Some(_), _) => return Err(invalid("insecure", "expected true or false")),
    }
    if value("request-header").or(value("response-header")).is_some() {
        let edit = |key| header_edit(key, value(key).unwrap_or_default());
        let edits = (edit("request-header")?, edit("response-header")?);
        if plan.listeners.iter().all(|listener| listener.routes.is_empty()) {
            return Err("changing headers needs a reverse proxy for HTTP".into());
        }
        for route in plan.listeners.iter_mut().flat_map(|listener| &mut listener.routes) {
            (route.request_headers, route.response_headers) = edits.clone();
        }
    }
    if value("mode") == Some("intercept") {
        let intercept = intercept(value("ignore-hosts").unwrap_or_default())?;
        plan.listeners
            .iter_mut()
            .for_each(|listener| listener.intercept = Some(intercept.clone()));
    } else if value("ignore-hosts").is_some() {
        return Err("`ignore-hosts` needs the mode `intercept`".into());
    }
    Ok(())
}

/// Applies the `captureSize` of a configuration file that has been loaded. Returns whether it has changed.
fn load_capture_size(source: &Source, session: &SessionOptions) -> bool {
    let size = source.path().and_then(config::capture_size).map(|size| size as usize);
    session.set_capture_size(size) != size
}

/// Reloads a configuration file, including its capture size, which is no part of the plan. Returns the changes and
/// the warnings.
pub(crate) async fn reload(
    source: &Source,
    handle: &qd_core::EngineHandle<ProxyEngine>,
    session: &SessionOptions,
) -> Result<(Changes, Vec<String>), String> {
    let (mut changes, warnings) = source.reload(handle).await?;
    let (source, session) = (source.clone(), session.clone());
    let has_changed = tokio::task::spawn_blocking(move || load_capture_size(&source, &session)).await;
    if has_changed.map_err(|error| error.to_string())? {
        changes.changed.push("captureSize".to_owned());
    }
    Ok((changes, warnings))
}

/// Parses lines of `Name: value`. An empty value removes the header, as in curl.
fn header_edit(key: &str, text: &str) -> Result<HeaderEdit, Refused> {
    let (mut edit, mut pairs) = (HeaderEdit::default(), Vec::new());
    for line in text.lines() {
        let (name, value) = line
            .split_once(':')
            .ok_or_else(|| invalid(key, "expected `Name: value`"))?;
        pairs.push(json!({ "name": name, "value": value }));
        match value.trim() {
            "" => edit.remove.push(name.into()),
            value => edit.set.push((name.into(), value.into())),
        }
    }
    // The configuration's rules on names and values apply.
    serde_json::from_value::<config::HeaderEdit>(json!({ "set": pairs })).map_err(|error| invalid(key, error))?;
    Ok(edit)
}

/// Refuses a header with a secret, because a pane's options are saved with its session.
pub(crate) fn check_no_secret(options: &BTreeMap<String, String>) -> Result<(), Refused> {
    let lists = ["request-header", "response-header"]
        .into_iter()
        .filter_map(|key| options.get(key));
    for (name, value) in lists
        .flat_map(|text| text.lines())
        .filter_map(|line| line.split_once(':'))
    {
        let (name, value) = (name.trim(), value.trim());
        if !value.is_empty() && qd_proxy_content::Rules::default().header(name, value) != value {
            let fix = "use --headless, or a header filter in a configuration file";
            return Err(
                format!("cannot set `{name}` in a pane, whose options are saved with the session; {fix}").into(),
            );
        }
    }
    Ok(())
}

/// Returns the settings for the user's own CA, which the engine generates on first use.
fn intercept(ignored_hosts: &str) -> Result<Intercept, Refused> {
    let hosts = ignored_hosts.split([',', '\n', ' ']).filter(|host| !host.is_empty());
    let except: Result<_, _> = hosts
        .map(|host| host.parse::<Hostname>().map(|host| host.to_string()))
        .collect();
    let except = except.map_err(|error| invalid("ignore-hosts", error))?;
    let state = qd_os::xdg::STATE
        .find()
        .ok_or("cannot store the CA: set HOME or XDG_STATE_HOME")?;
    let dir = state.join("quarterdeck");
    qd_os::private::create_dir_all(&dir).map_err(|error| format!("cannot create {}: {error}", dir.display()))?;
    Ok(Intercept {
        certificate: dir.join("proxy-ca.crt"),
        key: dir.join("proxy-ca.key"),
        except,
        upstream_ca: None,
    })
}

/// Returns the certificate that the clients of an intercepting proxy must trust.
pub(crate) fn ca_certificate(plan: &Plan) -> Option<PathBuf> {
    Some(plan.listeners.first()?.intercept.as_ref()?.certificate.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(key: &str, value: &str) -> Result<Plan, Refused> {
        let (listen, to) = (vec!["127.0.0.1:0".into()], vec!["127.0.0.1:1".into()]);
        let source = Source::Short(config::ShortConfig {
            listen,
            to,
            ..Default::default()
        });
        let (mut plan, options) = (source.read().unwrap().plan, [(key.into(), value.into())].into());
        check_no_secret(&options)?;
        apply(&options, Some(&source), &mut plan, &SessionOptions::default()).map(|()| plan)
    }

    #[test]
    fn options_change_the_plan() {
        let idle = |text| {
            plan("idle-timeout", text).unwrap().listeners[0]
                .bounds
                .idle_timeout
                .as_secs()
        };
        assert_eq!(["5", "2m", "0"].map(idle), [5, 120, MAX_IDLE_TIMEOUT.as_secs()]);
        let plan = plan("request-header", "X-A: b: c\nCookie:").unwrap();
        let edit = &plan.listeners[0].routes[0].request_headers;
        assert_eq!(edit.set, [(b"X-A".to_vec(), b"b: c".to_vec())]);
        assert_eq!(edit.remove, [b"Cookie"]);
    }

    #[test]
    fn invalid_and_ineffective_options_are_refused() {
        for (key, value) in [
            ("capture-size", "17MiB"),
            ("idle-timeout", "soon"),
            ("insecure", "true"),
            ("ignore-hosts", "a.example"),
            ("request-header", "Content-Length: 1"),
            ("request-header", "Authorization: x"),
            ("response-header", "A: b\rc"),
        ] {
            assert!(plan(key, value).is_err(), "{key} {value}");
        }
    }
}
