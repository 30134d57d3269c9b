//! `qd logs replay`: sends dead letters again.

use qd_command::{Failure, output::print_data};
use qd_core::Severity;
use qd_pipeline::ReplayStats;

use super::{args::ReplayArgs, pipeline};

pub(crate) fn run(args: &ReplayArgs) -> Result<(), Failure> {
    let (plan, files, warnings) = pipeline::plan(&args.config)?;
    pipeline::print_warnings(&files, &warnings);
    if let Some(unknown) = args.sink.iter().find(|id| !plan.sinks.contains_key(id.as_str())) {
        return Err(Failure::usage(format!(
            "sink `{unknown}` not found in the configuration"
        )));
    }
    let log = qd_pipeline_model::InternalLog::new();
    let mut messages = log.subscribe();
    let print_warning = |event: qd_pipeline_model::InternalEvent| {
        if event.severity >= Severity::Warn {
            pipeline::print_log_event(&event);
        }
    };
    let mut remaining = 0;
    let runtime = pipeline::runtime()?;
    let is_wanted = |id: &str| args.sink.is_empty() || args.sink.iter().any(|wanted| wanted == id);
    for (id, sink) in plan.sinks.iter().filter(|(id, _)| is_wanted(id)) {
        let result = runtime.block_on(async {
            let mut replay = qd_pipeline::replay(&plan, sink, &log);
            loop {
                tokio::select! {
                    biased;
                    message = messages.recv() => message.into_iter().for_each(print_warning),
                    result = &mut replay => return result,
                }
            }
        });
        while let Ok(event) = messages.try_recv() {
            print_warning(event);
        }
        let stats = result.map_err(|error| Failure::failed(files.redact(&error.to_string())))?;
        let ReplayStats {
            delivered,
            rejected,
            duplicates,
        } = stats;
        let duplicates = match duplicates {
            0 => String::new(),
            count => format!(", {}", qd_kit::format::plural(count, "duplicate")),
        };
        print_data(&format!(
            "{id}: {delivered} delivered, {rejected} rejected{duplicates}\n"
        ));
        remaining += rejected;
    }
    if remaining > 0 {
        return Err(Failure::failed(format!("{remaining} events are still dead letters")));
    }
    Ok(())
}
