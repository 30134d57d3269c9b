//! Tries the examples of the catalogue's files.

use crate::{
    Catalog, FileProblem, Program, Tag,
    error::{LoadError, ParseError},
    message::{Example, Haystack, Message},
};

const NO_MATCH: &str = "the example does not match";

impl Catalog {
    /// Returns the examples in users' files that do not have the meaning of their message.
    #[must_use]
    pub fn check_examples(&'static self) -> Vec<FileProblem> {
        let mut problems = self.check_all_examples();
        // The built-in files have no directory. A user may well override one of their messages.
        problems.retain(|problem| problem.path.is_absolute());
        problems
    }

    pub(crate) fn check_all_examples(&'static self) -> Vec<FileProblem> {
        let mut problems = Vec::new();
        let mut report = |example: &Example, message: String| {
            let line = example.line;
            problems.push(FileProblem {
                path: example.file.to_path_buf(),
                error: LoadError::Example(ParseError { line, message }),
            });
        };
        for message in &self.messages {
            let writer = self.programs().find(|program| program.name == message.program);
            if let Some(mismatch) = self.mismatch(writer, message) {
                report(&message.example, mismatch);
            }
        }
        for mark in self.programs().flat_map(|program| &program.client_marks) {
            if !mark.is_in(&Haystack::new(&mark.example.text), false) {
                report(&mark.example, NO_MATCH.to_owned());
            }
        }
        for list in &self.markers {
            let example = list.example.text.to_ascii_lowercase();
            if !list
                .texts
                .iter()
                .any(|text| example.contains(&text.to_ascii_lowercase()))
            {
                report(&list.example, NO_MATCH.to_owned());
            }
        }
        problems
    }

    fn mismatch(&'static self, writer: Option<&Program>, message: &Message) -> Option<String> {
        let text = &message.example.text;
        if !message.is_in(&Haystack::new(text), writer.is_some()) {
            return Some(NO_MATCH.to_owned());
        }
        let meaning = self.classify(writer, None, text);
        let lost = Tag::NAMES
            .iter()
            .find(|(_, tag)| message.tags.has(*tag) && !meaning.has(*tag));
        if let Some((name, _)) = lost {
            return Some(format!(
                "the example does not mean `{name}`, because another message decides first"
            ));
        }
        let has_class = message.class.is_none_or(|class| class == meaning.class);
        let has_states = message.states.iter().all(|state| meaning.states.contains(state));
        let remedy = (message.setting.as_deref(), message.next_step.as_deref());
        let has_remedy = !message.has_remedy() || remedy == (meaning.setting, meaning.next_step);
        let holds = has_class && has_states && has_remedy;
        (!holds).then(|| "another message gives the example its class, state, setting or next step".to_owned())
    }
}
