//! Parses the frames that take one line, and decides which are the application's.

use crate::{Frame, Language, LibraryTest, bounded};

/// Splits `PATH:LINE` or `PATH:LINE:COLUMN`.
pub(crate) fn split_position(text: &str) -> Option<(&str, u32)> {
    let (path, number) = text.rsplit_once(':')?;
    let last = number.parse().ok()?;
    let with_column = path
        .rsplit_once(':')
        .and_then(|(path, line)| Some((path, line.parse().ok()?)));
    Some(with_column.unwrap_or((path, last)))
}

fn language_of(path: &str) -> Option<Language> {
    Some(match path.rsplit_once('.')?.1 {
        "py" => Language::Python,
        "java" | "kt" | "scala" | "groovy" | "clj" => Language::Java,
        "js" | "mjs" | "cjs" | "ts" | "jsx" | "tsx" => Language::Node,
        "go" => Language::Go,
        "rs" => Language::Rust,
        "php" | "phtml" | "inc" | "module" => Language::Php,
        "rb" | "erb" | "haml" | "slim" | "rake" | "jbuilder" => Language::Ruby,
        "cs" | "cshtml" => Language::DotNet,
        _ => return None,
    })
}

impl Frame {
    pub(crate) fn new(language: Language, function: &str, file: &str, line: Option<u32>) -> Self {
        let file = bounded(file).trim_start_matches("file://");
        Self {
            language,
            function: bounded(function).replace("\\\\", "\\"),
            file: file.replace("\\\\", "/").replace('\\', "/"),
            line,
        }
    }

    /// Returns whether the runtime or a library has this frame, by its form or else by the caller's test.
    pub(crate) fn is_library(&self, is_library: LibraryTest<'_>) -> bool {
        let (function, file) = (self.function.as_str(), self.file.as_str());
        let is_runtime = match self.language {
            // `<frozen importlib._bootstrap>`
            Language::Python => file.starts_with('<'),
            // Proxies: `Cart$$SpringCGLIB$$0.sum(<generated>)`
            Language::Java => file == "<generated>" || function.contains("$Proxy"),
            // `Array.map (<anonymous>)`, `node:events`, and the `events.js` and `internal/fs.js` of old versions
            Language::Node => {
                self.line.is_none() || !file.contains('/') || file.starts_with("node:") || file.starts_with("internal/")
            }
            Language::Go => file.starts_with('<'),
            // `rust_begin_unwind`, `_start`
            Language::Rust => !function.is_empty() && !function.contains("::") && language_of(file).is_none(),
            Language::Php => file.is_empty(),
            // `<internal:kernel>`, and a gem as Rails prints it: `rack (3.0.8) lib/rack.rb`
            Language::Ruby => file.starts_with('<') || file.contains(") "),
            // `lambda_method12(Closure, Object)`
            Language::DotNet => !function.contains('.'),
        };
        is_runtime
            || is_library(&match self.language {
                Language::Java | Language::DotNet => format!("at {function}"),
                Language::Go => format!("go:{function} /{file}"),
                Language::Rust => format!("rust:{} /{file}", function.trim_start_matches(['<', '&'])),
                _ => format!("/{file}"),
            })
    }
}

/// Parses `shop.Cart.sum(Cart.java:40) ~[app.jar:1.0]` or `Shop.Cart.Sum(Int32 id) in /src/Cart.cs:line 40`.
fn parse_method(text: &str) -> Option<Frame> {
    let (method, rest) = text.split_once('(')?;
    let (inside, after) = rest.split_once(')')?;
    let (file, line) = split_position(inside).map_or((inside, None), |(file, line)| (file, Some(line)));
    let is_java = line.is_some()
        || language_of(file).is_some()
        || matches!(inside, "Native Method" | "Unknown Source" | "<generated>");
    if method.is_empty() || method.contains(' ') && is_java {
        return None;
    }
    if is_java {
        // A class loader and a module may come first: `app//`, `java.base@17/`. A lambda's class has `/0x`.
        let method = method.split("/0x").next()?.rsplit('/').next()?;
        let file = if file.contains(' ') { "" } else { file };
        return Some(Frame::new(
            language_of(file).unwrap_or(Language::Java),
            method,
            file,
            line,
        ));
    }
    // Some libraries print the return type first.
    let method = method.trim_end().rsplit(' ').next()?;
    let position = after
        .rsplit_once(" in ")
        .and_then(|(_, position)| position.rsplit_once(':'));
    // Mono prints `<HASH>:0` if it knows no file.
    let position = position.filter(|(file, _)| !file.starts_with('<'));
    let line = position.and_then(|(_, line)| line.rsplit(' ').next()?.parse().ok());
    let file = position.map_or("", |(file, _)| file);
    method
        .contains(['.', '_'])
        .then(|| Frame::new(Language::DotNet, method, file, line))
}

/// Parses `async Cart.sum (/srv/cart.js:40:7)` or `/srv/cart.js:40:7`.
fn parse_node(text: &str) -> Option<Frame> {
    let text = text.trim_end_matches([' ', '{', ',']);
    let text = text.strip_prefix("async ").unwrap_or(text);
    let (function, position) = match text.strip_suffix(')') {
        Some(text) => text.split_once(" (")?,
        None if text.contains(' ') => return None,
        None => ("", text),
    };
    let function = function.split(" [as ").next()?;
    let function = if function.ends_with("<anonymous>") {
        ""
    } else {
        function
    };
    if let Some((file, line)) = split_position(position) {
        let is_path =
            file.contains(['/', '\\', '.', '<']) && file.contains(char::is_alphabetic) || file.starts_with("node:");
        return is_path.then(|| Frame::new(language_of(file).unwrap_or(Language::Node), function, file, Some(line)));
    }
    let is_builtin = matches!(position, "<anonymous>" | "native") || position.starts_with("index ");
    is_builtin.then(|| Frame::new(Language::Node, function, "", None))
}

/// Parses ``app/cart.rb:40:in `sum'``, and returns the text after it too.
pub(crate) fn parse_ruby(text: &str) -> Option<(Frame, &str)> {
    let (position, rest) = text.split_once(":in ")?;
    let (file, line) = split_position(position)?;
    // Ruby 2.5 to 2.7 number the frames on a terminal.
    let file = file.split_once("from ").map_or(file, |(_, file)| file);
    // Sidekiq prints its own header before the first frame: `TID-ab1 WARN: /srv/job.rb`
    let file = file.rsplit_once(": ").map_or(file, |(_, file)| file);
    let (function, after) = rest.strip_prefix(['`', '\''])?.split_once('\'')?;
    // `block (2 levels) in Cart#sum`
    let function = function.rsplit(' ').next().filter(|_| !function.starts_with('<'));
    Some((
        Frame::new(Language::Ruby, function.unwrap_or(""), file, Some(line)),
        after,
    ))
}

/// Parses `#0 /srv/cart.php(40): Db->query()`. The function is the one that was called from there.
pub(crate) fn parse_php(text: &str) -> Option<Frame> {
    let (number, rest) = text.strip_prefix('#')?.split_once(' ')?;
    number.parse::<u32>().ok()?;
    let (position, call) = rest.trim_start().split_once(": ").unwrap_or((rest, ""));
    let function = call.split('(').next()?;
    if position == "[internal function]" || position.starts_with("{main}") {
        return Some(Frame::new(Language::Php, function, "", None));
    }
    let (file, line) = position.strip_suffix(')')?.rsplit_once('(')?;
    Some(Frame::new(Language::Php, function, file, Some(line.parse().ok()?)))
}

/// Parses a frame of Java, .NET, Node or Ruby, or a bare `PATH:LINE`.
pub(crate) fn parse(text: &str) -> Option<Frame> {
    if let Some(rest) = text.strip_prefix("at ") {
        return parse_node(rest).or_else(|| parse_method(rest));
    }
    if let Some((frame, after)) = parse_ruby(text) {
        return (!after.starts_with(':')).then_some(frame);
    }
    let (file, line) = split_position(text).filter(|(file, _)| !file.contains(' '))?;
    // Node prints such a line above the source code, before the exception.
    let language = language_of(file).filter(|language| *language != Language::Node)?;
    Some(Frame::new(language, "", file, Some(line)))
}
