//! Decodes the text of a transaction, and reads its words and quoted strings.

use std::borrow::Cow;

use bytes::Bytes;
use encoding_rs::UTF_8;
use quorumkv_client::Rejection;
use thiserror::Error;

use crate::output::shortened;

/// The maximum number of bytes of a word in a message.
const MAX_SHOWN_BYTES: usize = 40;

/// Why a text is not a valid transaction.
#[derive(PartialEq, Eq, Debug, Error)]
#[error("line {line}, column {column}: {message}")]
pub(crate) struct ParseError {
    pub(crate) line: usize,
    /// In characters, from 1.
    pub(crate) column: usize,
    pub(crate) message: String,
    /// Set if the syntax is right, and every node would reject the transaction.
    pub(crate) rejection: Option<Rejection>,
}

impl ParseError {
    /// An error at the end of `before`.
    fn after(before: &str, message: String) -> Self {
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|&c| c != '\n').count() + 1;
        Self { line, column, message, rejection: None }
    }
}

/// Decodes UTF-8, or the encoding that a byte-order mark names.
pub(super) fn decode(input: &[u8]) -> Result<Cow<'_, str>, ParseError> {
    let (text, encoding, is_malformed) = UTF_8.decode(input);
    let defect = if is_malformed { text.find(char::REPLACEMENT_CHARACTER) } else { text.find('\0') };
    let Some(at) = defect else { return Ok(text) };
    let message = format!(
        "this is not text in {}: save the file as UTF-8, and write other bytes as \"\\xHH\"",
        encoding.name()
    );
    Err(ParseError::after(&text[..at], message))
}

/// A bare word or a quoted string.
#[derive(Debug)]
pub(super) struct Word<'a> {
    /// Its offset in the text.
    pub(super) at: usize,
    pub(super) bytes: Bytes,
    /// Its text, unless it is quoted. Only a bare word is a keyword or an option.
    pub(super) bare: Option<&'a str>,
}

/// The characters that end a bare word, besides white space and `;`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Context {
    /// None, so that `put url http://host/?a=(b)` needs no quotes.
    Operation,
    /// Parentheses.
    Test,
}

/// A position in a text.
#[derive(Clone, Copy)]
pub(super) struct Scanner<'a> {
    text: &'a str,
    pub(super) at: usize,
}

impl<'a> Scanner<'a> {
    pub(super) const fn new(text: &'a str) -> Self {
        Self { text, at: 0 }
    }

    pub(super) fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    /// Whether no other line has anything but comments after the line of the offset `at`.
    pub(super) fn is_in_last_line(&self, at: usize) -> bool {
        self.text[at..].lines().skip(1).map(str::trim).all(|line| line.is_empty() || line.starts_with('#'))
    }

    pub(super) fn error(&self, at: usize, message: impl Into<String>) -> ParseError {
        ParseError::after(&self.text[..at], message.into())
    }

    /// An error that names what comes next instead.
    pub(super) fn expected(&self, what: &str) -> ParseError {
        let found = match self.rest().split(char::is_whitespace).next() {
            _ if self.rest().is_empty() => "the end of the input".to_owned(),
            Some("") | None => "the end of the line".to_owned(),
            Some(word) => format!("`{}`", shortened(word.as_bytes(), MAX_SHOWN_BYTES)),
        };
        self.error(self.at, format!("expected {what}, found {found}"))
    }

    /// Skips white space and a comment, up to the end of the line.
    pub(super) fn skip_spaces(&mut self) {
        self.take_while(|c| c.is_whitespace() && c != '\n');
        if self.rest().starts_with('#') {
            self.take_while(|c| c != '\n');
        }
    }

    /// Skips white space, comments, and the ends of statements.
    pub(super) fn skip_separators(&mut self) {
        while self.symbol("\n") || self.symbol(";") {}
    }

    /// Consumes a symbol if it comes next in this line.
    pub(super) fn symbol(&mut self, symbol: &str) -> bool {
        self.skip_spaces();
        let is_next = self.rest().starts_with(symbol);
        self.at += if is_next { symbol.len() } else { 0 };
        is_next
    }

    /// Consumes one of these keywords if it comes next in this line, in any case.
    pub(super) fn keyword(&mut self, keywords: &[&str]) -> bool {
        self.skip_spaces();
        let mut ahead = *self;
        let word = ahead.take_while(|c| !ends_word(c, Context::Test));
        let is_next = keywords.iter().any(|keyword| keyword.eq_ignore_ascii_case(word));
        if is_next {
            *self = ahead;
        }
        is_next
    }

    /// The next word in this statement.
    pub(super) fn word(&mut self, context: Context) -> Result<Option<Word<'a>>, ParseError> {
        self.skip_spaces();
        let at = self.at;
        let Some(quote) = self.rest().chars().next().and_then(Quote::opened_by) else {
            let bare = self.take_while(|c| !ends_word(c, context));
            return Ok((!bare.is_empty()).then(|| Word {
                at,
                bytes: bare.to_owned().into(),
                bare: Some(bare),
            }));
        };
        let bytes = self.quoted(quote)?.into();
        if self.rest().starts_with(|c| !ends_word(c, context)) {
            return Err(
                self.expected("a space after the closing quote (write \\\" for a quote within quotes)")
            );
        }
        Ok(Some(Word { at, bytes, bare: None }))
    }

    fn quoted(&mut self, quote: Quote) -> Result<Vec<u8>, ParseError> {
        let (start, mut bytes) = (self.at, Vec::new());
        self.next();
        loop {
            match self.next() {
                None | Some('\n') => return Err(self.error(start, "this quote is not closed in its line")),
                Some(c) if quote.closers.contains(&c) => return Ok(bytes),
                Some('\\') if quote.has_escapes => self.escape(&mut bytes)?,
                Some(c) => push(&mut bytes, c),
            }
        }
    }

    /// Reads what follows a backslash.
    fn escape(&mut self, bytes: &mut Vec<u8>) -> Result<(), ParseError> {
        let start = self.at - 1;
        let character = match self.next() {
            Some('n') => Some('\n'),
            Some('r') => Some('\r'),
            Some('t') => Some('\t'),
            Some(c @ ('\\' | '"' | '\'' | '“' | '”')) => Some(c),
            Some('x') => match self.hex(2).and_then(|byte| u8::try_from(byte).ok()) {
                Some(byte) => {
                    bytes.push(byte);
                    return Ok(());
                }
                None => None,
            },
            Some('u') if self.rest().starts_with('{') => {
                self.next();
                let digits = self.rest().chars().take(6).take_while(char::is_ascii_hexdigit).count();
                self.hex(digits).and_then(char::from_u32).filter(|_| self.next() == Some('}'))
            }
            Some('u') => self.hex(4).and_then(char::from_u32),
            _ => None,
        };
        let message = r#"invalid escape: use \\, \", \n, \r, \t, \xHH, \uHHHH or \u{H…}, or single quotes"#;
        push(bytes, character.ok_or_else(|| self.error(start, message))?);
        Ok(())
    }

    fn hex(&mut self, digits: usize) -> Option<u32> {
        let text = self.rest().get(..digits).filter(|text| text.bytes().all(|c| c.is_ascii_hexdigit()))?;
        self.at += digits;
        u32::from_str_radix(text, 16).ok()
    }

    fn next(&mut self) -> Option<char> {
        let c = self.rest().chars().next()?;
        self.at += c.len_utf8();
        Some(c)
    }

    fn take_while(&mut self, accepts: impl Fn(char) -> bool) -> &'a str {
        let rest = self.rest();
        let length = rest.find(|c| !accepts(c)).unwrap_or(rest.len());
        self.at += length;
        &rest[..length]
    }
}

/// A kind of quotes. Word processors and chat programs replace straight quotes with curly ones.
#[derive(Clone, Copy)]
struct Quote {
    closers: &'static [char],
    has_escapes: bool,
}

impl Quote {
    const fn opened_by(c: char) -> Option<Self> {
        let (closers, has_escapes): (&[char], _) = match c {
            '"' => (&['"'], true),
            '\'' => (&['\''], false),
            '“' | '”' | '„' => (&['”', '“'], true),
            '‘' | '’' | '‚' => (&['’', '‘'], false),
            _ => return None,
        };
        Some(Self { closers, has_escapes })
    }
}

fn ends_word(c: char, context: Context) -> bool {
    c.is_whitespace() || c == ';' || (context == Context::Test && matches!(c, '(' | ')'))
}

fn push(bytes: &mut Vec<u8>, c: char) {
    bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
}
