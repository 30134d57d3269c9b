//! Chooses the name under which a service is shown.

use qd_catalog::{Catalog, Role};
use qd_diagnosis::{Entity, EntityKind};
use qd_host_model::{Process, is_runtime};

const SCRIPT_EXTENSIONS: [&str; 9] = ["py", "js", "mjs", "ts", "jar", "rb", "pl", "php", "sh"];
/// The names of entry points that many applications share.
const ENTRY_POINTS: [&str; 12] = [
    "index",
    "main",
    "__main__",
    "app",
    "application",
    "server",
    "wsgi",
    "asgi",
    "manage",
    "run",
    "start",
    "www",
];
/// The directories between an application's own and its entry point.
const LAYOUT_DIRECTORIES: [&str; 10] = [
    ".", "bin", "build", "current", "dist", "lib", "libs", "releases", "src", "target",
];
/// The directories that hold many applications.
const SHARED_DIRECTORIES: [&str; 11] = [
    "", "..", "home", "local", "opt", "root", "share", "srv", "tmp", "usr", "var",
];
/// The options of Java's launcher whose value is the next argument.
const JAVA_OPTIONS_WITH_VALUE: [&str; 8] = [
    "-cp",
    "-classpath",
    "--class-path",
    "-p",
    "--module-path",
    "--add-opens",
    "--add-exports",
    "--add-modules",
];

/// Returns the name that is shown for a service: `shop` for `shop.service`, `python3 shop.py` or `gunicorn shop.wsgi`.
///
/// `main` is its main process, if it runs. The name may contain control characters.
#[must_use]
pub fn display_name<'a>(entity: &'a Entity, main: Option<&'a Process>) -> &'a str {
    if entity.kind != EntityKind::Program {
        return entity.guest_name().unwrap_or(entity.short_name());
    } else if crate::entity::is_application(entity) {
        return &entity.name;
    }
    let from_entity = || has_script_extension(&entity.name).then(|| name_from_path(&entity.name))?;
    main.and_then(application)
        .or_else(from_entity)
        .unwrap_or(entity.short_name())
}

/// Returns whether a process's command does not name its application, as `node server.js` and `./main` do not.
pub(crate) fn has_generic_name(process: &Process) -> bool {
    let name = application(process).unwrap_or(process.info.display_name());
    is_runtime(name) || ENTRY_POINTS.contains(&name) || Catalog::current().has_role(name, Role::ApplicationServer)
}

fn arguments(process: &Process) -> impl Iterator<Item = &str> + Clone {
    process.info.command.iter().flatten().skip(1).map(String::as_str)
}

/// Returns an interpreter's first argument that is neither an option nor inline code.
pub(crate) fn operand(process: &Process) -> Option<&str> {
    let operand = arguments(process).find(|word| !word.starts_with('-'))?;
    (!operand.contains(char::is_whitespace) && is_runtime(process.info.display_name())).then_some(operand)
}

/// Returns the path of the script that an interpreter runs.
pub(crate) fn script(process: &Process) -> Option<&str> {
    operand(process).filter(|path| has_script_extension(path))
}

fn has_script_extension(path: &str) -> bool {
    path.rsplit_once('.')
        .is_some_and(|(_, extension)| SCRIPT_EXTENSIONS.contains(&extension))
}

/// Returns the name of the application that an interpreter or application server runs.
///
/// An option's value may be a secret, so only arguments in the known position of an application are used.
fn application(process: &Process) -> Option<&str> {
    let catalog = Catalog::current();
    let program = process.info.display_name();
    let is_server = |name: &str| catalog.has_role(name, Role::ApplicationServer);
    let is_generic = is_runtime(program) || is_server(program);
    let known = is_generic.then(|| catalog.by_process(&process.info)).flatten();
    if let Some(known) = known.filter(|known| known.is_service() && !known.has_role(Role::ApplicationServer)) {
        return Some(&known.name);
    }
    let module = python_module(process);
    // An interpreter runs the server as a module or as a script.
    let launched = module
        .or_else(|| operand(process)?.rsplit('/').next())
        .filter(|name| is_server(name));
    if launched.is_some() || is_server(program) {
        return served_module(process).and_then(name_from_module).or(launched);
    }
    match (program, module) {
        (_, Some(module)) => name_from_module(module),
        ("java", _) => java_application(process),
        ("dotnet", _) => name_from_path(operand(process).filter(|path| path.ends_with(".dll"))?),
        _ => guest_name(process).or_else(|| name_from_path(script(process)?)),
    }
}

/// Returns the name that a manager gave the guest that a process runs, as in `-name guest=web,debug-threads=on`.
pub(crate) fn guest_name(process: &Process) -> Option<&str> {
    let program = process.info.display_name();
    if program.starts_with("firecracker") || program == "qd-vm" {
        return process.info.argument_after("--id");
    } else if !program.starts_with("qemu-") {
        return None;
    }
    let mut options = process.info.argument_after("-name")?.split(',');
    let named = options.clone().find_map(|option| option.strip_prefix("guest="));
    let name = named.or_else(|| options.next().filter(|first| !first.contains('=')))?;
    // qd marks the QEMU that emulates one of its own VMs.
    Some(name.strip_prefix("quarterdeck-vm:").unwrap_or(name))
}

/// Returns the module of `python -m MODULE`.
fn python_module(process: &Process) -> Option<&str> {
    let mut options = arguments(process).take_while(|word| word.starts_with('-'));
    let has_module = process.info.name.starts_with("python") && options.any(|option| option == "-m");
    operand(process).filter(|_| has_module)
}

fn is_module(word: &str) -> bool {
    word.split('.').all(|part| {
        part.starts_with(|first: char| first.is_alphabetic() || first == '_')
            && part.chars().all(|letter| letter.is_alphanumeric() || letter == '_')
    })
}

/// Returns the module in the arguments of an application server, or in a title such as `gunicorn: master [shop.wsgi]`.
fn served_module(process: &Process) -> Option<&str> {
    let words = Vec::from_iter(process.info.command.iter().flatten().flat_map(|word| word.split(' ')));
    words.windows(2).rev().find_map(|pair| {
        let word = pair[1].trim_matches(['[', ']']);
        let (module, callable) = word.split_once(':').unwrap_or((word, ""));
        let is_entry_point = |name: &str| ENTRY_POINTS.contains(&name);
        let has_entry_point = is_entry_point(callable) || module.rsplit('.').next().is_some_and(is_entry_point);
        let is_operand = !pair[0].starts_with('-') && is_module(callable.trim_end_matches("()"));
        (is_module(module) && (has_entry_point || is_operand)).then_some(module)
    })
}

/// Removes the entry point from a module: `shop.wsgi` gives `shop`.
fn name_from_module(module: &str) -> Option<&str> {
    let mut name = Some(module).filter(|module| is_module(module))?;
    // `http.server` is no application called `http`.
    while let Some((package, last)) = name.rsplit_once('.')
        && ENTRY_POINTS.contains(&last)
        && name != "http.server"
    {
        name = package;
    }
    (!ENTRY_POINTS.contains(&name)).then_some(name)
}

/// Returns the name of the archive or the main class that Java runs.
fn java_application(process: &Process) -> Option<&str> {
    let mut words = arguments(process);
    while let Some(word) = words.next() {
        if word == "-jar" {
            return name_from_path(words.next()?);
        } else if JAVA_OPTIONS_WITH_VALUE.contains(&word) {
            words.next();
        } else if !word.starts_with(['-', '@']) {
            let is_entry_point = |part: &str| ENTRY_POINTS.iter().any(|name| name.eq_ignore_ascii_case(part));
            let class = Some(word.trim_end_matches(".java")).filter(|class| is_module(class))?;
            return class.rsplit('.').find(|part| !is_entry_point(part));
        }
    }
    None
}

/// Returns a file's name without its extension and version. An entry point such as `index.js` gives its directory.
fn name_from_path(path: &str) -> Option<&str> {
    let (directory, file) = path.rsplit_once('/').unwrap_or(("", path));
    let mut stem = file.rsplit_once('.').map_or(file, |(stem, _)| stem);
    if file.ends_with(".jar") {
        let mut dashes = stem.match_indices('-').map(|(index, _)| index);
        let version = dashes.find(|index| stem[index + 1..].starts_with(|first: char| first.is_ascii_digit()));
        stem = &stem[..version.unwrap_or(stem.len())];
    }
    if !stem.is_empty() && !ENTRY_POINTS.contains(&stem) {
        return Some(stem);
    }
    name_from_directory(directory)
}

/// Returns the name of the application that a directory belongs to: `/srv/shop/releases/42` gives `shop`.
fn name_from_directory(path: &str) -> Option<&str> {
    let mut parts = path.rsplit('/');
    // The directory of a release is named after its time or number.
    let is_layout = |name: &&str| {
        LAYOUT_DIRECTORIES.contains(name)
            || ENTRY_POINTS.contains(name)
            || name.starts_with(|first: char| first.is_ascii_digit())
    };
    let directory = parts.find(|name| !is_layout(name))?;
    let is_home = parts.next() == Some("home");
    (!is_home && !directory.starts_with('.') && !SHARED_DIRECTORIES.contains(&directory)).then_some(directory)
}
