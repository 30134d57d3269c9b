//! Searches the files of a host.

use qd_fleet_collector::{COMMAND, protocol::MAX_MESSAGE_BYTES};
use qd_os::text::shell_quote;
use tokio::sync::mpsc::Sender;

use crate::{
    Host, HostError,
    link::{Budget, Result},
    printable,
    run::own_messages,
};

const MAX_ERRORS: usize = 20;
/// busybox's grep has no `--null`.
const GREP: &str = "grep -rnH $(echo | grep --null -q '' 2>/dev/null && echo --null)";

/// Puts a NUL after the path in `PATH:LINE:TEXT`, unless the line has one.
fn mark_path(line: &mut [u8]) {
    let is_end = |at: &usize| {
        let digits = line[at + 1..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        line[*at] == b':' && digits > 0 && line.get(at + 1 + digits) == Some(&b':')
    };
    if let Some(at) = (0..line.len()).find(is_end).filter(|_| !line.contains(&0)) {
        line[at] = 0;
    }
}

/// A search with ripgrep's command line.
#[derive(Debug, Clone, Default)]
pub struct SearchRequest {
    /// ripgrep's flags and the pattern.
    pub arguments: Vec<String>,
    /// The files and directories, which may have wildcards.
    pub paths: Vec<String>,
    /// The same for `grep`, if it can stand in on a host without qd. It prints `PATH`, NUL, `LINE:TEXT`.
    pub grep_arguments: Option<Vec<String>>,
}

/// How a search ended.
#[derive(Debug, Clone, Default)]
pub struct SearchSummary {
    /// Whether anything matched.
    pub has_match: bool,
    /// Why files could not be searched.
    pub errors: Vec<String>,
    /// Why `grep` stood in.
    pub warning: Option<String>,
}

impl Host {
    /// Sends the lines of the output, which may have control characters.
    pub async fn search(&self, request: &SearchRequest, lines: &Sender<Vec<u8>>) -> Result<SearchSummary> {
        let (mut channel, platform) = self.prepare().await?;
        let mut summary = SearchSummary::default();
        let (program, arguments) = match (&platform.program, &request.grep_arguments) {
            (Ok(program), _) => (
                format!("{} {COMMAND} search --no-config", shell_quote(program)),
                &request.arguments,
            ),
            (Err(reason), Some(arguments)) => {
                summary.warning = Some(format!(
                    "searched with grep, which reads hidden and ignored files but not UTF-16: {reason}"
                ));
                (GREP.to_owned(), arguments)
            }
            (Err(reason), None) => return Err(HostError::Request(reason.clone())),
        };
        let arguments = arguments.iter().map(|word| shell_quote(word).into_owned());
        let words = Vec::from_iter(arguments.chain(request.paths.iter().map(|path| qd_ssh::quote_glob(path))));
        // sshd sends no signal when a session is closed, so a reader of its input ends the search.
        let script = format!(
            "{{ echo {} >&2; exec 3<&0; {program} {} </dev/null 3<&- & search=$!
            {{ read -r rest <&3; kill $search; }} >/dev/null 2>&1 & wait $search; status=$?; kill $! 2>/dev/null; exit $status; }}\n",
            channel.marker,
            words.join(" ")
        );
        channel.send(script.as_bytes()).await?;
        let mut budget = Budget::new(self.shared.settings.timeout);
        while let Some(mut line) = budget.spend(channel.read_line(16 * MAX_MESSAGE_BYTES)).await? {
            summary.has_match = true;
            if summary.warning.is_some() {
                mark_path(&mut line);
            }
            if lines.send(line).await.is_err() {
                return Ok(summary);
            }
        }
        match channel.exit_status().await {
            Some(code @ (0 | 1)) => {
                summary.has_match = code == 0;
                // grep reports a match in a binary file there.
                let messages = own_messages(&channel).0;
                for line in messages.split(|byte| *byte == b'\n').take(MAX_ERRORS) {
                    if let Some(text) = line.strip_prefix(b"grep: ") {
                        let _receiver_may_be_gone = lines.send(text.to_vec()).await;
                    }
                }
            }
            Some(2) => {
                let messages = own_messages(&channel).0;
                let errors = messages
                    .split(|byte| *byte == b'\n')
                    .map(printable)
                    .filter(|line| !line.is_empty());
                summary.errors = errors
                    .map(|line| line.trim_start_matches("qd search: ").to_owned())
                    .collect();
                if let count @ 1.. = summary.errors.len().saturating_sub(MAX_ERRORS) {
                    summary
                        .errors
                        .splice(MAX_ERRORS.., [format!("{count} or more other errors")]);
                }
                summary
                    .errors
                    .extend(summary.errors.is_empty().then(|| "the search failed".to_owned()));
            }
            _ => return Err(channel.failure().await),
        }
        Ok(summary)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_ends_before_the_first_line_number() {
        for (line, expected) in [
            ("/a:b:12:x:3:y", "/a:b\x0012:x:3:y"),
            ("/a:1:\x002:x", "/a:1:\x002:x"),
            ("a:", "a:"),
        ] {
            let mut bytes = line.as_bytes().to_vec();
            mark_path(&mut bytes);
            assert_eq!(bytes, expected.as_bytes());
        }
    }
}
