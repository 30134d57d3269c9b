//! Native functions of `pattern.js`. The `urlpattern` crate translates patterns, and JavaScript runs the result.

use std::{cell::Cell, panic::catch_unwind};

use rquickjs::{Ctx, Exception, Object, Result, convert::List, function::Func};
use url::Url;
use urlpattern::{
    Error, RegexSyntax, UrlPattern, UrlPatternInit, UrlPatternMatchInput, UrlPatternOptions, quirks, regexp::RegExp,
};

use crate::runtime::Text;

/// A component's normalised pattern, its regular expression, its groups' names, and whether one has an expression.
type Component = List<(String, String, Vec<String>, bool)>;

thread_local! {
    /// Whether a protocol that needs a regular expression is assumed to match a special scheme, such as `https`.
    static IS_SPECIAL: Cell<bool> = const { Cell::new(true) };
}

pub(super) fn register(native: &Object<'_>) -> Result<()> {
    native.set("compile", Func::from(compile))?;
    native.set("canonicalize", Func::from(canonicalize))
}

/// The source of a regular expression. While it compiles a pattern, the crate matches only protocols against the
/// special schemes. The caller of [`compile`] supplies that result and checks it afterwards.
struct Source(String);

impl RegExp for Source {
    fn syntax() -> RegexSyntax {
        RegexSyntax::EcmaScript
    }

    fn parse(pattern: &str, _: &str, _: bool) -> std::result::Result<Self, ()> {
        Ok(Source(pattern.to_owned()))
    }

    fn matches<'a>(&self, _: &'a str) -> Option<Vec<Option<&'a str>>> {
        IS_SPECIAL.get().then(Vec::new)
    }

    fn pattern_string(&self) -> &str {
        &self.0
    }
}

/// Reads the components in the order of `COMPONENTS` in `pattern.js`, followed by the base URL.
fn init_from(fields: Vec<Option<Text>>) -> std::result::Result<UrlPatternInit, Error> {
    let mut fields = fields.into_iter();
    let mut next = || Some(fields.next()??.0);
    Ok(UrlPatternInit {
        protocol: next(),
        username: next(),
        password: next(),
        hostname: next(),
        port: next(),
        pathname: next(),
        search: next(),
        hash: next(),
        base_url: next().map(|url| Url::parse(&url)).transpose().map_err(Error::Url)?,
    })
}

/// Compiles `text` relative to the base URL in `fields`, or else the fields themselves.
fn compile(ctx: Ctx<'_>, text: Option<Text>, fields: Vec<Option<Text>>, is_special: bool) -> Result<Vec<Component>> {
    IS_SPECIAL.set(is_special);
    let parse = || {
        let mut init = init_from(fields)?;
        if let Some(Text(text)) = text {
            init = UrlPatternInit::parse_constructor_string::<Source>(&text, init.base_url)?;
        }
        let options = UrlPatternOptions {
            regex_syntax: RegexSyntax::EcmaScript,
            ignore_case: false,
        };
        UrlPattern::<Source>::parse(init, options)
    };
    // The crate asserts some properties of its input.
    let parsed = catch_unwind(parse).map_err(|_| Exception::throw_type(&ctx, "Invalid URLPattern."))?;
    let pattern = parsed.map_err(|error| Exception::throw_type(&ctx, &format!("Invalid URLPattern: {error}.")))?;
    let components = [
        pattern.protocol,
        pattern.username,
        pattern.password,
        pattern.hostname,
        pattern.port,
        pattern.pathname,
        pattern.search,
        pattern.hash,
    ];
    let describe = |component: urlpattern::component::Component<Source>| {
        List((
            component.pattern_string,
            component.regexp.map(|source| source.0).unwrap_or_default(),
            component.group_name_list,
            component.has_regexp_group,
        ))
    };
    Ok(components.into_iter().map(describe).collect())
}

/// Returns the components of the URL that `fields` describe, or `None` if it is invalid.
fn canonicalize(fields: Vec<Option<Text>>) -> Option<Vec<String>> {
    let url = quirks::parse_match_input(UrlPatternMatchInput::Init(init_from(fields).ok()?))?;
    Some(vec![
        url.protocol,
        url.username,
        url.password,
        url.hostname,
        url.port,
        url.pathname,
        url.search,
        url.hash,
    ])
}
