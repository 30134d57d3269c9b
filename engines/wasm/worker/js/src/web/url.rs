//! Native functions of `url.js`.

use rquickjs::{Array, Ctx, Exception, Object, Result, function::Func};
use url::{ParseError, Url, form_urlencoded, quirks};

use crate::runtime::Text;

pub(super) fn register(native: &Object<'_>) -> Result<()> {
    native.set("parse", Func::from(parse))?;
    native.set("update", Func::from(update))?;
    native.set("decodePair", Func::from(decode_pair))?;
    native.set("encode", Func::from(encode))
}

/// Returns the components in the order of `PARTS` in `url.js`.
fn parts<'js>(ctx: Ctx<'js>, url: &Url) -> Result<Array<'js>> {
    use quirks::{hash, host, hostname, href, password, pathname, port, protocol, search, username};
    // The standard has since added the caret to the characters that a path encodes.
    let encoded = (url.path().contains('^') && !url.cannot_be_a_base()).then(|| {
        let mut encoded = url.clone();
        encoded.set_path(&url.path().replace('^', "%5E"));
        encoded
    });
    let url = encoded.as_ref().unwrap_or(url);
    let array = Array::new(ctx)?;
    array.set(0, href(url))?;
    array.set(1, quirks::origin(url))?;
    let getters: [fn(&Url) -> &str; 9] = [
        protocol, username, password, host, hostname, port, pathname, search, hash,
    ];
    for (index, getter) in getters.iter().enumerate() {
        array.set(index + 2, getter(url))?;
    }
    Ok(array)
}

fn parse<'js>(ctx: Ctx<'js>, input: Text, base: Option<Text>) -> Result<Option<Array<'js>>> {
    let url = match base {
        Some(base) => Url::parse(&base.0).and_then(|base| match base.join(&input.0) {
            // The standard ignores extra slashes before a host, as in `///host`.
            Err(ParseError::EmptyHost) if base.is_special() && input.0.starts_with("//") => {
                base.join(&format!("//{}", input.0.trim_start_matches(['/', '\\'])))
            }
            result => result,
        }),
        None => Url::parse(&input.0),
    };
    url.ok().map(|url| parts(ctx, &url)).transpose()
}

/// Sets one component. As the standard requires, an invalid value is ignored.
fn update<'js>(ctx: Ctx<'js>, href: String, part: String, Text(value): Text) -> Result<Array<'js>> {
    let mut url = Url::parse(&href).map_err(|_| Exception::throw_type(&ctx, "Invalid URL string."))?;
    match part.as_str() {
        "protocol" => _ = quirks::set_protocol(&mut url, &value),
        "username" => _ = quirks::set_username(&mut url, &value),
        "password" => _ = quirks::set_password(&mut url, &value),
        "host" => _ = quirks::set_host(&mut url, &value),
        "hostname" => _ = quirks::set_hostname(&mut url, &value),
        "port" => _ = quirks::set_port(&mut url, &value),
        "pathname" => quirks::set_pathname(&mut url, &value),
        "search" => quirks::set_search(&mut url, &value),
        _ => quirks::set_hash(&mut url, &value),
    }
    parts(ctx, &url)
}

fn decode_pair(pair: Text) -> Vec<String> {
    let (name, value) = form_urlencoded::parse(pair.0.as_bytes()).next().unwrap_or_default();
    vec![name.into_owned(), value.into_owned()]
}

fn encode(text: Text) -> String {
    form_urlencoded::byte_serialize(text.0.as_bytes()).collect()
}
