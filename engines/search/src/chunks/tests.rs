//! Compares chunked searches with whole-file searches.

use super::*;
use crate::flags::{low::Mode, parse};
use crate::report::Report;

struct Rng(u64);

impl Rng {
    fn below(&mut self, n: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 % n as u64) as usize
    }

    fn text(&mut self) -> Vec<u8> {
        let words: &[&[u8]] = &[
            b"foo",
            b"bar",
            b" ",
            b"\n",
            b"\n",
            b"\n\n",
            b"\r\n",
            b"oo",
            b"\xFF",
            "é".as_bytes(),
            b"x1",
            b"\t",
            b"FOO",
            b"a much longer word than any other",
            b"\xFF\xFE",
            b"\xEF\xBB\xBF",
        ];
        let mut text: Vec<u8> = (0..self.below(300))
            .flat_map(|_| words[self.below(words.len())].to_vec())
            .collect();
        if self.below(3) == 0 {
            for _ in 0..self.below(4) {
                let at = self.below(text.len() + 1);
                text.insert(at, 0);
            }
        }
        text
    }

    fn arguments(&mut self, path: &Path) -> Vec<std::ffi::OsString> {
        let flags = [
            "-n",
            "-N",
            "-b",
            "-o",
            "-i",
            "-v",
            "-w",
            "-x",
            "-c",
            "-l",
            "-q",
            "-H",
            "-a",
            "-0",
            "-P",
            "-F",
            "-m1",
            "-m2",
            "-m5",
            "-M5",
            "-rX",
            "-r$0$0",
            "--count-matches",
            "--files-without-match",
            "--column",
            "--vimgrep",
            "--trim",
            "--heading",
            "--null-data",
            "--include-zero",
            "--color=ansi",
            "--colors=line:none",
            "--colors=match:none",
            "--colors=line:fg:1,2,3",
            "--max-columns-preview",
            "--no-unicode",
            "--field-match-separator=1",
            "--line-buffered",
            "--colors=highlight:bg:2",
            "--no-encoding",
            "-Enone",
            "-A1",
            "-B1",
            "-C1",
            "-A3",
            "-B4",
            "-C2",
            "-A7",
            "-C9",
            "--json",
            "--json",
            "--context-separator=xx",
            "--no-context-separator",
            "--field-context-separator=2",
        ];
        let patterns = [
            "foo",
            "o+",
            "^",
            "$",
            "bar$",
            "\\s",
            "x\\d",
            "",
            "nothing",
            ".",
            "^$",
            "[^a]",
            "(?-u)\\xFF",
            "é",
            "\\Afoo",
            "(?-m:^)o",
            "(?m)^o",
            "(?-m)o$",
            "\\bo",
            "\\Bo",
            "o\\z",
        ];
        let mut list = vec!["-j3", "--mmap"];
        list.extend((0..self.below(5)).map(|_| flags[self.below(flags.len())]));
        list.extend(["-e", patterns[self.below(patterns.len())]]);
        list.into_iter().map(Into::into).chain([path.into()]).collect()
    }
}

/// Returns the single-threaded and the chunked result, or `None` if the search cannot be chunked.
fn both(arguments: &[std::ffi::OsString], path: &Path, part: u64) -> Option<[(bool, Vec<u8>); 2]> {
    let plan = Plan::new(parse(arguments.iter().cloned()).unwrap()).unwrap();
    let Mode::Search(show) = plan.low.mode else {
        panic!("{arguments:?}");
    };
    let report = Report::new("test");
    let found = plan
        .walk(&report)
        .build()
        .find_map(|r| Haystack::found(r, false, &report));
    let mut worker = Worker::new(&plan, show, plan.buffers().buffer(), true).ok()?;
    let file = File::open(path).unwrap();
    let size = file.metadata().unwrap().len();
    let chunks = ChunkedSearch::new(&plan, show, path, file, size, part)?;
    // About half of the files are mapped, the others read.
    let chunks = if size % 2 == 1 { chunks.mapped() } else { chunks };
    let mut ours = Vec::new();
    let searched = chunks.search(worker.engine(), &mut ours).unwrap();
    let whole = worker.search(&found.unwrap()).unwrap();
    let whole = (whole.matched, timeless(worker.output().as_slice()));
    let chunks = match searched {
        ChunkedOutcome::All(outcome) => (outcome.matched, timeless(&ours)),
        // The rest is what the whole has after that.
        ChunkedOutcome::Begun(printed) => {
            assert_eq!(printed, ours.len() as u64);
            ours.extend_from_slice(whole.1.get(ours.len()..).unwrap());
            (whole.0, ours)
        }
    };
    Some([whole, chunks])
}

/// Removes timings, and the values that depend on them, from the output.
fn timeless(output: &[u8]) -> Vec<u8> {
    let Some(at) = output.find(b"{\"type\":\"end\"") else {
        return output.to_vec();
    };
    let mut end: serde_json::Value = serde_json::from_slice(&output[at..]).unwrap();
    end["data"]["stats"]["elapsed"] = serde_json::Value::Null;
    [&output[..at], end.to_string().as_bytes()].concat()
}

#[test]
fn chunked_output_equals_whole_file_output() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("f");
    let (mut rng, mut compared) = (Rng(88_172_645_463_325_252), 0);
    for case in 0..1500 {
        let mut text = rng.text();
        // In non-matching lines, binary data is detected only at the start of a file.
        if rng.below(2) == 0 {
            text.splice(0..0, b"some line\n".repeat(HEAD / 10 + 1));
        }
        std::fs::write(&path, &text).unwrap();
        let part = [3, 17, 64, 1000, 1 << 20][rng.below(if text.len() > HEAD { 5 } else { 3 })];
        let part = if text.len() > HEAD { part * 1000 } else { part };
        let arguments = rng.arguments(&path);
        // To print one line of this length for each of its matches takes long.
        if text.len() > HEAD && arguments.iter().any(|a| a == "--null-data") {
            continue;
        }
        if let Some([whole, chunks]) = both(&arguments, &path, part) {
            compared += 1;
            assert_eq!(
                (whole.0, whole.1.as_bstr()),
                (chunks.0, chunks.1.as_bstr()),
                "{case}: {arguments:?}, parts of {part}, {} bytes ending with {:?}",
                text.len(),
                text[text.len().saturating_sub(900)..].as_bstr()
            );
        }
    }
    assert!(compared > 600, "{compared}");
}

#[test]
fn lines_that_depend_on_others_are_left_to_one_thread() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("f");
    let chunks = |text: &[u8], flags: &str| {
        std::fs::write(&path, text).unwrap();
        let list = flags.split(' ').filter(|f| !f.is_empty()).map(Into::into);
        let arguments: Vec<_> = list.chain(["-ex".into(), path.clone().into()]).collect();
        both(&arguments, &path, 9).is_some()
    };
    assert!(chunks(b"x\n", "") && chunks(b"x\n", "-n -o -c"));
    assert!(chunks(b"x\n", "-C1") && chunks(b"x\n", "--json -A3"));
    for flags in [
        "-C1 -m1",
        "-A2000",
        "-U",
        "--crlf",
        "--json -m1",
        "--stats",
        "--passthru",
        "--stop-on-nonmatch",
        "-Elatin1",
    ] {
        assert!(!chunks(b"x\n", flags), "{flags}");
    }
    assert!(!chunks(b"\xEF\xBB\xBFx\n", "") && chunks(b"\xEF\xBB\xBFx\n", "-Enone"));
    assert!(!chunks(b"\0x\n", "") && chunks(b"\0x\n", "-a"));
}

#[test]
fn a_file_that_shrinks_is_searched_as_far_as_it_goes() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("f");
    std::fs::write(&path, "x1\nx2\nx3").unwrap();
    let arguments = ["-nex".into(), path.clone().into()];
    let plan = Plan::new(parse(arguments.into_iter()).unwrap()).unwrap();
    let worker = Worker::new(&plan, OutputMode::Lines, plan.buffers().buffer(), true).unwrap();
    let chunks = ChunkedSearch::new(&plan, OutputMode::Lines, &path, File::open(&path).unwrap(), 1000, 4).unwrap();
    let mut out = Vec::new();
    let searched = chunks.search(worker.engine(), &mut out).unwrap();
    assert!(matches!(searched, ChunkedOutcome::All(Outcome { matched: true, .. })));
    assert_eq!(out, b"1:x1\n2:x2\n3:x3\n");
}
