//! The problems and notes that come from a node's error counters.

use qd_core::HumanDuration;
use qd_kv_view::CLIENT_ERRORS_RULE;
use qd_redis_rules::{ErrorCount, Fault, Fields};

use super::{
    counted,
    node::{Effect, NodeRules},
    replicas::refusal_cause,
};
use crate::redis::Role;

/// The rule of the note on errors that no longer occur.
pub const EARLIER_ERRORS_RULE: &str = "store-earlier-errors";
const MAX_NAMED_TOTALS: usize = 4;

/// Returns a key or channel without its last part, which may be a session's ID.
fn pattern_of(name: &str) -> Option<String> {
    name.split_once(':').map(|(prefix, _)| format!("{prefix}:*"))
}

impl NodeRules<'_> {
    /// Returns the cause and the repair that the newest entry of the ACL log gives for an error.
    fn denial(&self, errors: &ErrorCount<'_>) -> Option<(String, String)> {
        let code = errors.kind.code;
        let is_match = |denial: &&Fields| match denial.text("reason") {
            "auth" => code == "WRONGPASS",
            // The log also has harmless denials, such as an exporter's CONFIG GET, which need no grant.
            "command" => code == "NOPERM" && errors.commands.contains(&denial.text("object")),
            _ => code == "NOPERM",
        };
        let denial = self.node.sample.denials.iter().find(is_match)?;
        let (user, client, object) = (denial.get("username"), denial.text("addr"), denial.text("object"));
        let log = self.command("acl-log");
        if code == "WRONGPASS" {
            return Some(match user {
                Some(user) => (
                    format!("{client} logs in as {user} with a wrong password, or that user is disabled"),
                    format!("give that client the current password; {log} lists all refused logins"),
                ),
                None if denial.text("user-exists") == "false" => (
                    format!("{client} logs in as a user that does not exist"),
                    format!(
                        "find its name with {log}, create it with ACL SETUSER, and store it with ACL SAVE or CONFIG REWRITE"
                    ),
                ),
                None => return None,
            });
        }
        let (user, reason) = (user?, denial.text("reason"));
        let (denied, grant) = match (reason, pattern_of(object)) {
            ("command", _) => (
                format!("run {}", object.to_uppercase().replace('|', " ")),
                format!("+{object}"),
            ),
            ("key", Some(pattern)) => (format!("use a key in {pattern}"), format!("~{pattern}")),
            (_, Some(pattern)) => (format!("use a channel in {pattern}"), format!("&{pattern}")),
            (_, None) => {
                let repair = format!("find the {reason} with {log}, and grant it with ACL SETUSER");
                return Some((format!("the ACL of user {user} denies {client} a {reason}"), repair));
            }
        };
        let words = ["ACL", "SETUSER", &user, &grant].map(|word| qd_os::text::shell_quote(word).to_string());
        Some((
            format!("the ACL of user {user} does not let {client} {denied}"),
            format!("if it should, run `{}`; {log} lists all denials", words.join(" ")),
        ))
    }

    /// Returns `3 OOM errors to SET`, the cause and the repair.
    fn describe(&self, errors: &ErrorCount<'_>) -> (String, String, String) {
        let mut replies = counted(errors.count, &format!("{} error", errors.kind.code));
        if !errors.commands.is_empty() {
            replies += &format!(" to {}", errors.command_names());
        }
        let code = errors.kind.code;
        let is_from_replica = errors
            .commands
            .iter()
            .any(|command| ["psync", "replconf"].contains(command));
        if is_from_replica && ["NOAUTH", "NOPERM"].contains(&code) && self.info.get("errorstat_WRONGPASS").is_none() {
            let cause = format!("a replica cannot log in, since {}", refusal_cause(code));
            return (replies, cause, self.refusal_repair(code));
        }
        let general = || (errors.kind.cause.to_owned(), errors.kind.remedy.to_owned());
        let (mut cause, repair) = self.denial(errors).unwrap_or_else(general);
        if let Some(removed) = self.removed_commands().filter(|_| errors.is_unknown_command()) {
            cause = format!("a client sends an unknown command, and {removed}");
        }
        (replies, cause, repair)
    }

    fn removed_commands(&self) -> Option<String> {
        let names = self
            .node
            .sample
            .removed_commands
            .as_ref()
            .filter(|names| !names.is_empty())?;
        Some(format!(
            "rename-command has renamed or disabled {}",
            names.join(", ").to_uppercase()
        ))
    }

    pub(super) fn add_errors(&mut self, errors: &ErrorCount<'_>) {
        let (replies, cause, repair) = self.describe(errors);
        let text = format!("sent {replies} {}: {cause}", self.period());
        self.add(CLIENT_ERRORS_RULE, Effect::Degraded, text, repair);
    }

    /// Adds the notes on counters that did not rise, and on those that the server lacks.
    pub(super) fn add_counter_notes(&mut self, faults: &[Fault<'_>]) {
        let seen = self.seen;
        if self.info.get("redis_version").is_none() || self.node.role == Some(Role::Sentinel) {
            return;
        } else if self.info.get("errorstat_ERRORSTATS_DISABLED").is_some() {
            let text =
                "has stopped counting its error replies after 128 different codes, so those to its clients are unknown";
            let repair = "make its scripts begin their errors with a fixed code, and run `CONFIG RESETSTAT`";
            self.add("store-unknown", Effect::Notice, text, repair);
        } else if !seen.counts_errors() {
            let text = "does not count its error replies, as Redis does from 6.2, so those to its clients are unknown";
            self.add("store-unknown", Effect::Notice, text, "");
        }
        let recent = seen.recent_errors();
        if let (count @ 1.., Some(removed)) = (seen.recent_unknown_commands(), self.removed_commands())
            && !recent.iter().any(ErrorCount::is_unknown_command)
        {
            let text = format!(
                "refused {} {}, and {removed}",
                counted(count, "unknown command"),
                self.period()
            );
            let repair = "if a client needs one of these, remove its rename-command line, and restart Redis";
            self.add(CLIENT_ERRORS_RULE, Effect::Notice, text, repair);
        }
        let mut earlier = seen.total_errors();
        earlier.retain(|errors| {
            // Every replica is read-only, so that state does not show that writes were sent to it.
            let is_explained = |fault: &Fault<'_>| *fault != Fault::ReadOnlyReplica && fault.explains(errors.kind.code);
            recent.iter().all(|new| new.kind.code != errors.kind.code) && !faults.iter().any(is_explained)
        });
        let (mut totals, mut repair) = (Vec::new(), String::new());
        for errors in &earlier {
            let (replies, cause, remedy) = self.describe(errors);
            if totals.is_empty() {
                totals.push(format!("{replies} ({cause})"));
                repair = format!("if it recurs, {remedy}");
            } else {
                totals.push(replies);
            }
        }
        if let (Some(count @ 1..), 0) = (
            self.info.number("rejected_connections"),
            seen.increase("rejected_connections"),
        ) {
            totals.push(format!(
                "{} (maxclients or protected mode)",
                counted(count, "rejected connection")
            ));
        }
        let closed = seen.disconnections().filter(|closed| closed.recent == 0);
        totals.extend(
            closed.map(|closed| format!("{} ({})", counted(closed.total, "closed connection"), closed.setting)),
        );
        totals.truncate(MAX_NAMED_TOTALS);
        if !totals.is_empty() {
            let uptime = self
                .info
                .number("uptime_in_seconds")
                .map(std::time::Duration::from_secs);
            let age = uptime
                .map(|uptime| format!(" {} ago", HumanDuration(uptime)))
                .unwrap_or_default();
            let quiet = seen
                .earlier_info
                .as_ref()
                .map(|_| format!(", but none {}", self.period()));
            let text = format!(
                "has counted since its start{age}{}: {}",
                quiet.unwrap_or_default(),
                totals.join("; ")
            );
            self.add(EARLIER_ERRORS_RULE, Effect::Notice, text, repair);
        }
    }
}
