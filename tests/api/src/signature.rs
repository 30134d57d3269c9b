//! Prints signatures so that the text changes only if a caller could notice.

use proc_macro2::{TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::visit_mut::{self, VisitMut};

/// Keeps the last segment of each path, because imports and moves change the others.
struct Shorten;

impl VisitMut for Shorten {
    fn visit_path_mut(&mut self, path: &mut syn::Path) {
        if path.segments.first().is_some_and(|first| first.ident != "Self") {
            path.leading_colon = None;
            path.segments = path.segments.pop().into_iter().collect();
        }
        visit_mut::visit_path_mut(self, path);
    }

    fn visit_type_path_mut(&mut self, path: &mut syn::TypePath) {
        if path.qself.is_none() {
            visit_mut::visit_type_path_mut(self, path);
        }
    }
}

fn write_tokens(tokens: TokenStream, owner: &str, out: &mut String) {
    for token in tokens {
        match token {
            TokenTree::Group(group) => {
                let brackets = proc_macro2::Group::new(group.delimiter(), TokenStream::new()).to_string();
                out.extend(brackets.chars().next());
                write_tokens(group.stream(), owner, out);
                out.truncate(out.trim_end_matches(',').len());
                out.extend(brackets.chars().last());
            }
            TokenTree::Punct(punct) => out.push(punct.as_char()),
            word => {
                if out.ends_with(|c: char| c.is_alphanumeric() || c == '_') {
                    out.push(' ');
                }
                let word = word.to_string();
                out.push_str(if word == "Self" && !owner.is_empty() {
                    owner
                } else {
                    &word
                });
            }
        }
    }
}

/// Prints tokens on one line, with `owner` in place of `Self`.
pub(crate) fn text(tokens: impl ToTokens, owner: &str) -> String {
    let mut out = String::new();
    write_tokens(tokens.into_token_stream(), owner, &mut out);
    out.trim_end_matches(',')
        .replace(",>", ">")
        .replace(',', ", ")
        .replace("->", " -> ")
}

pub(crate) fn of_type(ty: &syn::Type, owner: &str) -> String {
    let mut ty = ty.clone();
    Shorten.visit_type_mut(&mut ty);
    text(ty, owner)
}

pub(crate) fn of_path(path: &syn::Path) -> String {
    let mut path = path.clone();
    Shorten.visit_path_mut(&mut path);
    text(path, "")
}

pub(crate) fn of_generics(generics: &syn::Generics) -> String {
    let mut generics = generics.clone();
    Shorten.visit_generics_mut(&mut generics);
    let conditions = &generics.where_clause;
    text(quote!(#generics #conditions), "")
}

pub(crate) fn of_bounds<'a>(bounds: impl IntoIterator<Item = &'a syn::TypeParamBound>) -> String {
    let of_bound = |bound: &syn::TypeParamBound| {
        let mut bound = bound.clone();
        Shorten.visit_type_param_bound_mut(&mut bound);
        text(bound, "")
    };
    bounds.into_iter().map(of_bound).collect::<Vec<_>>().join("+")
}

/// Returns what a function promises. `const` is a promise of its own, because adding it breaks nothing.
pub(crate) fn of_function(signature: &syn::Signature, owner: &str) -> Vec<String> {
    let mut signature = signature.clone();
    Shorten.visit_signature_mut(&mut signature);
    let syn::Signature {
        asyncness,
        unsafety,
        generics,
        output,
        ..
    } = &signature;
    let inputs = signature.inputs.iter().map(|input| match input {
        syn::FnArg::Receiver(syn::Receiver { ty, .. }) => quote!(self: #ty),
        syn::FnArg::Typed(argument) => argument.ty.to_token_stream(),
    });
    let conditions = &generics.where_clause;
    let function = text(
        quote!(#asyncness #unsafety fn #generics (#(#inputs),*) #output #conditions),
        owner,
    );
    [function]
        .into_iter()
        .chain(signature.constness.map(|_| "const fn".to_owned()))
        .collect()
}
