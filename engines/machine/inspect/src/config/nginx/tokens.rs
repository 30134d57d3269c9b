//! Splits nginx's configuration into tokens, as its `ngx_conf_read_token` does.

use std::{iter::Peekable, str::Chars};

#[derive(Debug, PartialEq)]
pub(super) enum Token {
    /// A name or an argument, without its quotes and escapes.
    Word(String),
    Semicolon,
    OpenBrace,
    CloseBrace,
}

pub(super) struct Tokens<'a> {
    chars: Peekable<Chars<'a>>,
    /// The line of the next character, from 1.
    pub(super) line: usize,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self {
            chars: text.chars().peekable(),
            line: 1,
        }
    }

    fn next_char(&mut self) -> Option<char> {
        let c = self.chars.next()?;
        self.line += usize::from(c == '\n');
        Some(c)
    }

    fn skip_line(&mut self) {
        while self.next_char().is_some_and(|c| c != '\n') {}
    }

    /// Adds a character to a word. A backslash stays unless it starts one of nginx's escapes, as regexes need.
    fn push(&mut self, c: char, word: &mut String) {
        if c != '\\' {
            return word.push(c);
        }
        match self.next_char() {
            Some(escaped @ ('"' | '\'' | '\\')) => word.push(escaped),
            Some('t') => word.push('\t'),
            Some('r') => word.push('\r'),
            Some('n') => word.push('\n'),
            other => word.extend([c].into_iter().chain(other)),
        }
    }

    fn quoted_word(&mut self, quote: char) -> String {
        let mut word = String::new();
        while let Some(c) = self.next_char().filter(|c| *c != quote) {
            self.push(c, &mut word);
        }
        word
    }

    /// Reads the rest of a word. Quotes, `#` and `}` have no meaning inside one, and neither has the brace of `${name}`.
    fn bare_word(&mut self, first: char) -> String {
        let mut word = String::new();
        self.push(first, &mut word);
        let ends_word = |c: char, word: &str| c.is_ascii_whitespace() || c == ';' || (c == '{' && !word.ends_with('$'));
        while let Some(c) = self.chars.next_if(|c| !ends_word(*c, &word)) {
            self.push(c, &mut word);
        }
        word
    }

    /// Skips the Lua code of a block, with its closing brace.
    pub(super) fn skip_lua_block(&mut self) {
        let mut depth = 1_usize;
        while depth > 0
            && let Some(c) = self.next_char()
        {
            match c {
                '{' => depth += 1,
                '}' => depth -= 1,
                '"' | '\'' => drop(self.quoted_word(c)),
                '[' if self.chars.next_if_eq(&'[').is_some() => self.skip_long_string(),
                '-' if self.chars.next_if_eq(&'-').is_some() => {
                    let is_long = self.chars.next_if_eq(&'[').is_some() && self.chars.next_if_eq(&'[').is_some();
                    if is_long {
                        self.skip_long_string();
                    } else {
                        self.skip_line();
                    }
                }
                _ => {}
            }
        }
    }

    fn skip_long_string(&mut self) {
        while let Some(c) = self.next_char() {
            if c == ']' && self.chars.next_if_eq(&']').is_some() {
                return;
            }
        }
    }
}

impl Iterator for Tokens<'_> {
    /// A token with the line on which it starts.
    type Item = (Token, usize);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let line = self.line;
            let token = match self.next_char()? {
                c if c.is_ascii_whitespace() => continue,
                '#' => {
                    self.skip_line();
                    continue;
                }
                ';' => Token::Semicolon,
                '{' => Token::OpenBrace,
                '}' => Token::CloseBrace,
                quote @ ('"' | '\'') => Token::Word(self.quoted_word(quote)),
                first => Token::Word(self.bare_word(first)),
            };
            return Some((token, line));
        }
    }
}
