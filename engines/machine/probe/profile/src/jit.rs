//! Runtimes that generate code, and the options that make them list its names in a perf map.

/// A runtime with a JIT compiler.
pub(crate) struct Runtime {
    /// The key of [`crate::Quality::broken_in`] for stacks with its unnamed code.
    pub(crate) label: &'static str,
    /// The names of its executables and libraries, without a version such as `.so.115`.
    files: &'static [&'static str],
    pub(crate) advice: &'static str,
}

/// The last entry stands for all other runtimes.
pub(crate) static RUNTIMES: [Runtime; 5] = [
    Runtime {
        label: "anonymous (Node.js)",
        files: &["node", "nodejs", "libnode"],
        advice: "JavaScript functions have no names; start node with --perf-basic-prof",
    },
    Runtime {
        label: "anonymous (Java)",
        files: &["libjvm"],
        advice: "Java methods have no names; run `jcmd PID Compiler.perfmap`, and start java with \
                 -XX:+PreserveFramePointer",
    },
    Runtime {
        label: "anonymous (.NET)",
        files: &["libcoreclr"],
        advice: ".NET methods have no names; start the program with DOTNET_PerfMapEnabled=1",
    },
    Runtime {
        label: "anonymous (Erlang)",
        files: &["beam"],
        advice: "Erlang functions have no names; start erl with +JPperf true",
    },
    Runtime {
        label: "anonymous (JIT)",
        files: &[],
        advice: "generated code has no names; its runtime has to write /tmp/perf-PID.map",
    },
];

/// Returns the runtime of a process that maps files of these names.
pub(crate) fn detect<'a>(mut files: impl Iterator<Item = &'a str>) -> &'static Runtime {
    let [.., other] = &RUNTIMES;
    let by_file = |file: &str| {
        let stem = file.split('.').next()?;
        RUNTIMES.iter().find(|runtime| runtime.files.contains(&stem))
    };
    files.find_map(by_file).unwrap_or(other)
}
