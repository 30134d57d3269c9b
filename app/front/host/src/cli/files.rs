//! Reads the `--file` of a command: a bundle, a recording, or the output of `qd host facts`.

use std::{
    fmt::Display,
    fs::File,
    io::{BufRead, BufReader, Read},
    path::Path,
    sync::Arc,
};

use qd_command::{Failure, remote::InputFile};
use qd_core::{TimeContext, TimeSpec};
use qd_os::text::escape_line;
use qd_recorder::Reader;
use qd_watch::{
    HostFacts,
    history::{STREAM, Storage, load_with_facts},
};

use super::sampling::Examination;

const MAX_JSON_BYTES: u64 = 64 << 20;

pub(super) fn failure(name: &Path, cause: impl Display) -> Failure {
    Failure::failed(escape_line(&format!("cannot read {}: {cause}", name.display())))
}

/// Loads any of the three, at a time or else at its end.
pub(super) fn load(name: &Path, at: Option<&str>) -> Result<Examination, Failure> {
    load_from(name, &InputFile::open_recording(name)?, at)
}

/// Does the same as [`load`] for a file that is open already.
pub(super) fn load_from(name: &Path, file: &InputFile, at: Option<&str>) -> Result<Examination, Failure> {
    let is_json = |input: &mut BufReader<File>| input.fill_buf().is_ok_and(|head| head.trim_ascii().starts_with(b"{"));
    let json = File::open(file.path()).map(BufReader::new).ok().take_if(is_json);
    match (json, at) {
        (None, _) => read_recording(name, file.path(), at),
        (Some(input), None) => read_facts(name, input),
        (Some(_), Some(_)) => Err(Failure::usage(
            "--at is unsupported for a file of facts: it has only one time",
        )),
    }
}

/// Loads the last state of a bundle or recording.
pub(super) fn load_recording(name: &Path) -> Result<Examination, Failure> {
    read_recording(name, InputFile::open_recording(name)?.path(), None)
}

fn read_facts(name: &Path, input: impl Read) -> Result<Examination, Failure> {
    let invalid = |error: serde_json::Error| failure(name, format!("invalid facts: {error}"));
    let mut input = input.take(MAX_JSON_BYTES);
    let json = serde_json::from_reader::<_, serde_json::Value>(&mut input);
    if input.limit() == 0 {
        return Err(failure(name, format!("it exceeds {} MiB", MAX_JSON_BYTES >> 20)));
    }
    let json = json.map_err(invalid)?;
    if !json["facts"].is_array() {
        return Err(failure(name, "invalid facts: expected the output of `qd host facts`"));
    }
    let facts = HostFacts::new(serde_json::from_value(json).map_err(invalid)?);
    Ok(Examination {
        state: Arc::new(facts.to_state()),
        facts,
        ..Examination::default()
    })
}

fn read_recording(name: &Path, path: &Path, at: Option<&str>) -> Result<Examination, Failure> {
    let unreadable = |error: qd_recorder::RecorderError| Failure::failed(escape_line(&error.to_string()));
    if !path.exists() {
        return Err(failure(name, "not found"));
    }
    let reader = Reader::open(path).map_err(unreadable)?;
    reader.verify().map_err(unreadable)?;
    let segments = reader.stream_segments(STREAM.name).map_err(unreadable)?;
    let no_samples = "it has no host samples; they are recorded while a host pane is open";
    let missing = || reader.damage().unwrap_or_else(|| no_samples.to_owned());
    let end = segments.last().ok_or_else(|| failure(name, missing()))?.last;
    let at = match at {
        Some(text) => TimeSpec::parse(text, &TimeContext::local(end))
            .map_err(|error| Failure::usage(format!("invalid --at `{text}`: {}", error.message)))?
            .start(end),
        None => end,
    };
    let (snapshot, changes, facts) = load_with_facts(at, None, Storage::File(path));
    let notice = snapshot.notice.unwrap_or_default();
    let mut state = snapshot.state.ok_or_else(|| failure(name, &notice))?;
    if let Some(damage) = reader.damage() {
        Arc::make_mut(&mut Arc::make_mut(&mut state).sample)
            .notices
            .push(damage);
    }
    Ok(Examination {
        state,
        facts,
        changes,
        ..Examination::default()
    })
}
