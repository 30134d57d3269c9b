//! `qd setup`: checks or prints the configuration, and generates completions and the man page.

use qd_command::{
    Check, CheckResult, Cli, Failure, ResultExt,
    output::{print, print_stderr},
    session,
};

use crate::cli::{SetupArgs, Shell};

/// The check of `qd doctor` that loads the users' descriptions of programs, and tries their examples.
const PROGRAMS_CHECK: &str = "programs";

pub(crate) fn run(cli: &Cli, s: &SetupArgs) -> Result<(), Failure> {
    let file = cli.config_file();
    if s.dump_config {
        print(qd_config::default_text());
    } else if s.dump_effective {
        let loaded = qd_config::load(&file);
        print(&qd_config::dump(&loaded.config, &loaded.keymap));
    } else if let Some(name) = &s.dump_layout {
        let available = qd_config::builtin_layouts().join(", ");
        let not_found = || Failure::usage(format!("built-in layout {name} not found; available: {available}"));
        print(qd_config::builtin_layout(name).ok_or_else(not_found)?);
    } else if let Some(shell) = s.generate_completion {
        print(&crate::complete::script(cli.fronts, shell));
    } else if let Some(shell) = s.shell_integration {
        print(match shell {
            Shell::Bash => include_str!("../../../assets/shell/marks.bash"),
            Shell::Zsh => include_str!("../../../assets/shell/marks.zsh"),
            Shell::Fish => include_str!("../../../assets/shell/marks.fish"),
            Shell::Elvish => {
                return Err(Failure::usage(
                    "shell integration is unsupported for Elvish; it is available for bash, zsh and fish",
                ));
            }
        });
    } else if s.generate_man {
        let mut out = Vec::new();
        crate::man_page::write(cli.fronts, &mut out).context("cannot write the man page")?;
        print(&String::from_utf8_lossy(&out));
    } else {
        return check(cli, &file);
    }
    Ok(())
}

fn check(cli: &Cli, file: &std::path::Path) -> Result<(), Failure> {
    let (paths, loaded) = (session::paths(), qd_config::load(file));
    let config = &loaded.config;
    let layouts = qd_session::layout_dir(config, &paths.layout_dir());
    let there = if file.exists() {
        ""
    } else {
        " (not found; using defaults)"
    };
    for (label, value) in [
        ("version", env!("CARGO_PKG_VERSION").to_owned()),
        ("config", format!("{}{there}", file.display())),
        ("layouts", layouts.display().to_string()),
        ("themes", qd_session::theme_dir(config).display().to_string()),
        ("state", paths.state_dir.display().to_string()),
        ("sockets", session::sockets().path().display().to_string()),
        ("theme", config.theme.clone()),
        ("keys", config.preset.to_string()),
    ] {
        print(&qd_command::output::labelled(label, 9, &value));
    }
    let mut findings = vec![loaded.render()];
    let mut has_errors = loaded.has_errors();
    let variants = config.theme_light.iter().chain(&config.theme_dark);
    for name in std::iter::once(&config.theme).chain(variants) {
        match qd_session::configured_theme(config, name) {
            Ok(theme) if qd_config::similar_builtin_theme(name) == Some(theme.name()) => {
                findings.push(format!(
                    "warning: zellij's theme \u{201c}{name}\u{201d} is not built in; \u{201c}{}\u{201d} is used",
                    theme.name()
                ));
            }
            Ok(_) => {}
            // zellij also falls back to its default theme.
            Err(text) if loaded.keymap.is_sticky() && text.starts_with("there is no theme") => {
                findings.push(format!("warning: {text}"))
            }
            Err(text) => {
                has_errors = true;
                findings.push(text);
            }
        }
    }
    let layout = cli.layout.as_deref().or(config.default_layout.as_deref());
    match qd_session::check_layout(cli.fronts, layout, &layouts, &loaded) {
        Ok(warnings) => findings.extend(warnings),
        Err(text) => {
            has_errors = true;
            findings.push(text);
        }
    }
    for check in cli
        .fronts
        .extensions::<Check>()
        .filter(|check| check.name == PROGRAMS_CHECK)
    {
        match (check.run)() {
            CheckResult::Passed(text) => print(&qd_command::output::labelled(check.name, 9, &text)),
            other => {
                has_errors = true;
                findings.push(other.parts().1.to_owned());
            }
        }
    }
    findings.retain(|text| !text.is_empty());
    if !findings.is_empty() {
        print_stderr(&findings.join("\n"));
    }
    if has_errors {
        return Err(Failure::failed(
            "the configuration has errors; invalid settings keep their defaults",
        ));
    }
    print(if findings.is_empty() {
        "the configuration is valid\n"
    } else {
        "the configuration is valid, with warnings\n"
    });
    Ok(())
}
