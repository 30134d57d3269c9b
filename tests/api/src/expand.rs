//! Expands `macro_rules!` macros, which define several exported enums. Hygiene is ignored.

use std::collections::HashMap;

use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};
use quote::ToTokens;
use syn::{
    ext::IdentExt,
    parse::{ParseStream, Parser, discouraged::Speculative},
};

/// A part of a rule's pattern or body.
enum Part {
    Token(TokenTree),
    Group(Delimiter, Vec<Part>),
    /// `$name`, with its fragment specifier in a pattern.
    Variable(String, String),
    /// `$(…)`, with its separator.
    Repetition(Vec<Part>, Option<TokenTree>),
}

#[derive(Clone)]
enum Binding {
    Tokens(TokenStream),
    Repeated(Vec<Binding>),
}

type Bindings = HashMap<String, Binding>;

fn is_punct(token: &TokenTree, characters: &str) -> bool {
    matches!(token, TokenTree::Punct(punct) if characters.contains(punct.as_char()))
}

fn parts(tokens: TokenStream, is_pattern: bool) -> Vec<Part> {
    let (mut tokens, mut all) = (tokens.into_iter(), Vec::new());
    while let Some(token) = tokens.next() {
        all.push(match token {
            TokenTree::Group(group) => Part::Group(group.delimiter(), parts(group.stream(), is_pattern)),
            token if is_punct(&token, "$") => match tokens.next() {
                Some(TokenTree::Group(group)) => {
                    let separator = tokens.next().filter(|token| !is_punct(token, "*+?"));
                    if separator.is_some() {
                        tokens.next();
                    }
                    Part::Repetition(parts(group.stream(), is_pattern), separator)
                }
                Some(TokenTree::Ident(name)) if name != "crate" => {
                    let specifier = is_pattern.then(|| tokens.nth(1)).flatten();
                    Part::Variable(name.to_string(), specifier.map(|s| s.to_string()).unwrap_or_default())
                }
                other => Part::Token(other.unwrap_or(token)),
            },
            token => Part::Token(token),
        });
    }
    all
}

fn variables(parts: &[Part]) -> Vec<&String> {
    let of_part = |part| match part {
        &Part::Token(_) => Vec::new(),
        Part::Variable(name, _) => vec![name],
        Part::Group(_, inner) | Part::Repetition(inner, _) => variables(inner),
    };
    parts.iter().flat_map(of_part).collect()
}

fn fragment(specifier: &str, input: ParseStream<'_>) -> syn::Result<TokenStream> {
    Ok(match specifier {
        "ident" => syn::Ident::parse_any(input)?.into_token_stream(),
        "literal" => input.parse::<syn::Lit>()?.into_token_stream(),
        "ty" => input.parse::<syn::Type>()?.into_token_stream(),
        "expr" => input.parse::<syn::Expr>()?.into_token_stream(),
        "meta" => input.parse::<syn::Meta>()?.into_token_stream(),
        "path" => input.parse::<syn::Path>()?.into_token_stream(),
        "pat" => syn::Pat::parse_multi(input)?.into_token_stream(),
        "vis" => input.parse::<syn::Visibility>()?.into_token_stream(),
        "item" => input.parse::<syn::Item>()?.into_token_stream(),
        _ => input.parse::<TokenTree>()?.into_token_stream(),
    })
}

fn expect(token: &TokenTree, input: ParseStream<'_>) -> syn::Result<()> {
    let is_equal = input.parse::<TokenTree>()?.to_string() == token.to_string();
    is_equal.then_some(()).ok_or_else(|| input.error("unexpected token"))
}

fn bind(pattern: &[Part], input: ParseStream<'_>) -> syn::Result<Bindings> {
    let mut bindings = Bindings::new();
    for part in pattern {
        match part {
            Part::Token(token) => expect(token, input)?,
            Part::Variable(name, specifier) => {
                bindings.insert(name.clone(), Binding::Tokens(fragment(specifier, input)?));
            }
            Part::Group(delimiter, inner) => match input.parse::<Group>()? {
                group if group.delimiter() == *delimiter => bindings.extend(bind_all(inner, group.stream())?),
                _ => return Err(input.error("unexpected delimiter")),
            },
            Part::Repetition(inner, separator) => {
                let mut rounds = Vec::new();
                while !input.is_empty() {
                    let fork = input.fork();
                    let separator = separator.as_ref().filter(|_| !rounds.is_empty());
                    let separated = separator.map_or(Ok(()), |token| expect(token, &fork));
                    match separated.and_then(|()| bind(inner, &fork)) {
                        Ok(round) if fork.cursor() != input.cursor() => rounds.push(round),
                        _ => break,
                    }
                    input.advance_to(&fork);
                }
                for name in variables(inner) {
                    let values = rounds.iter_mut().filter_map(|round| round.remove(name));
                    bindings.insert(name.clone(), Binding::Repeated(values.collect()));
                }
            }
        }
    }
    Ok(bindings)
}

fn bind_all(pattern: &[Part], tokens: TokenStream) -> syn::Result<Bindings> {
    (|input: ParseStream<'_>| bind(pattern, input)).parse2(tokens)
}

fn substitute(body: &[Part], bindings: &Bindings) -> TokenStream {
    let mut out = TokenStream::new();
    for part in body {
        match part {
            Part::Token(token) => token.to_tokens(&mut out),
            Part::Group(delimiter, inner) => Group::new(*delimiter, substitute(inner, bindings)).to_tokens(&mut out),
            Part::Variable(name, _) => {
                if let Some(Binding::Tokens(tokens)) = bindings.get(name) {
                    tokens.to_tokens(&mut out);
                }
            }
            Part::Repetition(inner, separator) => {
                let repeated = |name| match bindings.get(name) {
                    Some(Binding::Repeated(values)) => Some((name, values)),
                    _ => None,
                };
                let lists: Vec<_> = variables(inner).into_iter().filter_map(repeated).collect();
                for index in 0..lists.iter().map(|(_, values)| values.len()).min().unwrap_or(0) {
                    let mut round = bindings.clone();
                    round.extend(
                        lists
                            .iter()
                            .map(|(name, values)| ((*name).clone(), values[index].clone())),
                    );
                    separator.as_ref().filter(|_| index > 0).to_tokens(&mut out);
                    out.extend(substitute(inner, &round));
                }
            }
        }
    }
    out
}

/// Returns the expansion of the first of `rules` that matches `arguments`.
pub(crate) fn expand(rules: &TokenStream, arguments: &TokenStream) -> Option<TokenStream> {
    let as_group = |token| match token {
        TokenTree::Group(group) => Some(group.stream()),
        _ => None,
    };
    let groups: Vec<_> = rules.clone().into_iter().filter_map(as_group).collect();
    groups.chunks_exact(2).find_map(|rule| {
        let bindings = bind_all(&parts(rule[0].clone(), true), arguments.clone()).ok()?;
        Some(substitute(&parts(rule[1].clone(), false), &bindings))
    })
}
