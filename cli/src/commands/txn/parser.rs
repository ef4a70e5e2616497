//! Parses the text of a transaction.
//!
//! ```text
//! block     = { statement (newline | ";") }
//! statement = "if" test { "and" test } "then" block [ "else" block ] "end"
//!           | "put" KEY VALUE [ "--lease" ID ] | "del" keys | "get" keys { option }
//! test      = field "(" keys ")" ( "=" | "!=" | "<" | ">" ) OPERAND | ( "exists" | "absent" ) "(" keys ")"
//! ```
//!
//! A text that begins with a test has the form of etcdctl: three paragraphs, with the tests, the operations if
//! they hold, and the operations otherwise.

use bytes::Bytes;
use quorumkv_client::{
    Compare, Comparison, LeaseId, Limit, Operand, Order, Projection, RangeOptions, Rejection, Span, Step,
    Test, Transaction, Version,
};

use super::scanner::{Context, ParseError, Scanner, Word, decode};

type Parsed<T> = Result<T, ParseError>;

/// The options of operations and tests, and whether each has a value.
const OPTIONS: [(&str, bool); 10] = [
    ("--prefix", false),
    ("--from", true),
    ("--to", true),
    ("--from-key", false),
    ("--all", false),
    ("--lease", true),
    ("--limit", true),
    ("--reverse", false),
    ("--keys-only", false),
    ("--count-only", false),
];

/// Parses and validates a transaction.
pub(crate) fn parse(input: &[u8]) -> Parsed<Transaction> {
    let text = decode(input)?;
    let scanner = Scanner::new(&text);
    let mut parser =
        Parser { scanner, is_etcd: begins_with_test(scanner), steps: Vec::new(), offsets: Vec::new() };
    if parser.is_etcd {
        parser.paragraphs()?;
    } else {
        parser.block(0)?;
        parser.check_unambiguous(&text)?;
    }
    if !parser.scanner.rest().is_empty() || parser.steps.is_empty() {
        return Err(parser.scanner.expected("put, del, get or if"));
    }
    let transaction = Transaction { steps: std::mem::take(&mut parser.steps) };
    match transaction.validate() {
        Ok(()) => Ok(transaction),
        Err(reason @ Rejection::DuplicateKey { step }) => Err(ParseError {
            message: "another operation on the same path also puts or deletes this key".to_owned(),
            ..parser.rejected(parser.offsets[usize::from(step)], reason)
        }),
        Err(reason) => Err(parser.rejected(0, reason)),
    }
}

fn begins_with_test(mut scanner: Scanner) -> bool {
    scanner.skip_separators();
    !scanner.keyword(&["if", "put", "get", "del"])
        && matches!(scanner.word(Context::Test), Ok(Some(_)))
        && scanner.symbol("(")
}

struct Parser<'a> {
    scanner: Scanner<'a>,
    /// Whether names and arguments mean what they mean in etcdctl.
    is_etcd: bool,
    steps: Vec<Step>,
    /// The offset of each step in the text.
    offsets: Vec<usize>,
}

/// The arguments of an operation or a test. Each is removed when it is used.
struct Arguments<'a> {
    at: usize,
    words: Vec<Word<'a>>,
    /// The name and the value of each option. The value of a flag is the flag itself.
    options: Vec<(&'static str, Word<'a>)>,
}

impl<'a> Arguments<'a> {
    fn word(&mut self) -> Option<Bytes> {
        (!self.words.is_empty()).then(|| self.words.remove(0).bytes)
    }

    fn option(&mut self, name: &str) -> Option<Word<'a>> {
        let index = self.options.iter().position(|(other, _)| *other == name)?;
        Some(self.options.remove(index).1)
    }

    fn flag(&mut self, name: &str) -> bool {
        self.option(name).is_some()
    }
}

impl<'a> Parser<'a> {
    /// Parses statements up to `else`, `end` or the end of the text. Returns the number of their steps.
    fn block(&mut self, depth: usize) -> Parsed<u32> {
        let first = self.steps.len();
        loop {
            self.scanner.skip_separators();
            let at = self.scanner.at;
            if self.scanner.rest().is_empty() || { self.scanner }.keyword(&["else", "end"]) {
                return Ok(self.steps_since(first));
            } else if self.scanner.keyword(&["if"]) {
                self.condition(at, depth + 1)?;
            } else {
                self.operation()?;
            }
        }
    }

    fn condition(&mut self, at: usize, depth: usize) -> Parsed<()> {
        Limit::Nesting.check(depth).map_err(|reason| self.rejected(at, reason))?;
        let (index, mut tests) = (self.reserve(at)?, Vec::new());
        loop {
            self.scanner.skip_separators();
            tests.push(self.test(tests.len())?);
            self.scanner.skip_separators();
            if self.scanner.keyword(&["then"]) {
                break;
            } else if !self.scanner.keyword(&["and", "&&"]) {
                return Err(self.scanner.expected("`and` or `then`"));
            }
        }
        let then = self.block(depth)?;
        let otherwise = if self.scanner.keyword(&["else"]) { self.block(depth)? } else { 0 };
        self.steps[index] = Step::If { tests, then, otherwise };
        // A longer text without its `end` may be truncated.
        let is_one_line = self.scanner.rest().is_empty() && self.scanner.is_in_last_line(at);
        if is_one_line || self.scanner.keyword(&["end"]) {
            Ok(())
        } else if self.scanner.rest().is_empty() {
            Err(self.scanner.error(at, "this `if` has no `end`"))
        } else {
            Err(self.scanner.expected("`end`"))
        }
    }

    fn paragraphs(&mut self) -> Parsed<()> {
        self.scanner.skip_separators();
        let (index, mut tests) = (self.reserve(self.scanner.at)?, Vec::new());
        while self.continues_paragraph() {
            tests.push(self.test(tests.len())?);
            self.end_line()?;
        }
        let mut branches = [0; 2];
        for length in &mut branches {
            let first = self.steps.len();
            while self.continues_paragraph() {
                self.operation()?;
                self.end_line()?;
            }
            *length = self.steps_since(first);
        }
        self.steps[index] = Step::If { tests, then: branches[0], otherwise: branches[1] };
        self.scanner.skip_separators();
        if self.scanner.rest().is_empty() {
            return Ok(());
        }
        Err(self.scanner.expected("the end of the input after etcdctl's three paragraphs"))
    }

    /// Skips lines of comments. Consumes the empty line that ends a paragraph.
    fn continues_paragraph(&mut self) -> bool {
        loop {
            let is_comment = self.scanner.rest().trim_start_matches([' ', '\t']).starts_with('#');
            if !self.scanner.symbol("\n") {
                return !self.scanner.rest().is_empty();
            } else if !is_comment {
                return false;
            }
        }
    }

    fn end_line(&mut self) -> Parsed<()> {
        let is_end = self.scanner.symbol("\n") || self.scanner.rest().is_empty();
        if is_end { Ok(()) } else { Err(self.scanner.expected("the end of the line")) }
    }

    /// For etcdctl, an empty first line means "no tests", and the third paragraph is never executed. A text that
    /// is valid in both forms, with different effects, is refused.
    fn check_unambiguous(&self, text: &str) -> Parsed<()> {
        let mut lines = text.lines().map(str::trim);
        let has_third_paragraph = lines.next() == Some("")
            && lines
                .skip_while(|line| !line.is_empty())
                .any(|line| !line.is_empty() && !line.starts_with('#'));
        if has_third_paragraph && !self.steps.iter().any(|step| matches!(step, Step::If { .. })) {
            let message =
                "after an empty first line, etcdctl would skip the last paragraph: remove one of the two";
            return Err(self.scanner.error(0, message));
        }
        Ok(())
    }

    /// Parses a test that follows `earlier` ones in its condition.
    fn test(&mut self, earlier: usize) -> Parsed<Test> {
        let start = self.scanner;
        Limit::Tests.check(earlier + 1).map_err(|reason| self.rejected(start.at, reason))?;
        let name = self.scanner.word(Context::Test)?.and_then(|word| word.bare).unwrap_or_default();
        let field = match (name.to_ascii_lowercase().as_str(), self.is_etcd) {
            ("version" | "ver", true) | ("count", _) => Field::Count,
            ("version" | "mod" | "m", _) => Field::Version,
            ("created" | "create" | "c", _) => Field::Created,
            ("value" | "val", _) => Field::Value,
            ("lease", _) => Field::Lease,
            ("exists", _) => return Ok(Compare::exists(self.tested_keys()?)),
            ("absent", _) => return Ok(Compare::absent(self.tested_keys()?)),
            _ => {
                return Err(start.expected("a test: version, created, count, lease, value, exists or absent"));
            }
        };
        let (span, comparison) = (self.tested_keys()?, self.comparison()?);
        let before = self.scanner;
        let word = self.scanner.word(Context::Test)?.filter(|word| !self.is_keyword(word));
        let word = word.ok_or_else(|| before.expected("a value to compare with"))?;
        let operand = match field {
            Field::Version => Operand::Version(Version::new(self.number(&word)?)),
            Field::Created => Operand::Created(Version::new(self.number(&word)?)),
            Field::Count => Operand::Count(self.number(&word)?),
            Field::Lease => Operand::Lease(self.lease(&word)?),
            Field::Value => Operand::Value(word.bytes),
        };
        Ok(Test { span, comparison, operand })
    }

    fn tested_keys(&mut self) -> Parsed<Span> {
        if !self.scanner.symbol("(") {
            return Err(self.scanner.expected("`(`"));
        }
        let mut arguments = self.arguments(Context::Test)?;
        if !self.scanner.symbol(")") {
            return Err(self.scanner.expected("`)`"));
        }
        let span = self.span(&mut arguments)?;
        self.check_all_used(&arguments).map(|()| span)
    }

    fn comparison(&mut self) -> Parsed<Comparison> {
        use Comparison::{Equal, Greater, Less, NotEqual};
        let is_unsupported =
            ["<=", ">=", "<>", "=<", "=>"].iter().any(|symbol| { self.scanner }.symbol(symbol));
        let symbols = [("==", Equal), ("=", Equal), ("!=", NotEqual), ("<", Less), (">", Greater)];
        self.scanner.skip_spaces();
        let found = symbols.into_iter().find(|(symbol, _)| !is_unsupported && self.scanner.symbol(symbol));
        found.map(|(_, comparison)| comparison).ok_or_else(|| self.scanner.expected("=, !=, < or >"))
    }

    fn operation(&mut self) -> Parsed<()> {
        self.scanner.skip_spaces();
        let start = self.scanner;
        let build = if self.scanner.keyword(&["put", "set"]) {
            Self::put
        } else if self.scanner.keyword(&["del", "delete", "rm"]) {
            Self::delete
        } else if self.scanner.keyword(&["get"]) {
            Self::get
        } else {
            return Err(start.expected(if self.is_etcd { "put, del or get" } else { "put, del, get or if" }));
        };
        if self.scanner.rest().starts_with(['(', ')']) {
            return Err(self.scanner.expected("a space and a key"));
        }
        let index = self.reserve(start.at)?;
        let mut arguments = self.arguments(Context::Operation)?;
        self.steps[index] = build(self, &mut arguments)?;
        self.check_all_used(&arguments)
    }

    fn put(&self, arguments: &mut Arguments) -> Parsed<Step> {
        let (Some(key), Some(value)) = (arguments.word(), arguments.word()) else {
            return Err(self.scanner.expected("a key and a value (quote one that is a keyword)"));
        };
        let lease = arguments.option("--lease").map(|word| self.lease(&word)).transpose()?.flatten();
        Span::key(key.clone()).validate().map_err(|reason| self.rejected(arguments.at, reason))?;
        Limit::ValueBytes.check(value.len()).map_err(|reason| self.rejected(arguments.at, reason))?;
        Ok(Step::Put { key, value, lease })
    }

    fn delete(&self, arguments: &mut Arguments) -> Parsed<Step> {
        let is_explicit = arguments.options.iter().any(|(name, _)| *name == "--all");
        let span = self.span(arguments)?;
        if span == Span::ALL && !is_explicit {
            return Err(self
                .scanner
                .error(arguments.at, "this matches all keys: to delete them all, use --all"));
        }
        Ok(Step::Delete { span })
    }

    fn get(&self, arguments: &mut Arguments) -> Parsed<Step> {
        let limit = arguments.option("--limit").map(|word| self.number(&word)).transpose()?.unwrap_or(0);
        let order = if arguments.flag("--reverse") { Order::Descending } else { Order::Ascending };
        let projection = match (arguments.flag("--count-only"), arguments.flag("--keys-only")) {
            (true, _) => Projection::Count,
            (false, true) => Projection::Keys,
            (false, false) => Projection::Values,
        };
        let options = RangeOptions { limit: limit.try_into().unwrap_or(u32::MAX), order, projection };
        Ok(Step::Get { span: self.span(arguments)?, options })
    }

    fn span(&self, arguments: &mut Arguments) -> Parsed<Span> {
        let span = match arguments.word() {
            Some(prefix) if arguments.flag("--prefix") => Span::prefix(prefix),
            Some(from) if arguments.flag("--from-key") => Span::Range { from, to: None },
            Some(key) => match self.is_etcd.then(|| arguments.word()).flatten() {
                Some(to) => Span::range(key, to),
                None => Span::Key(key),
            },
            None if arguments.flag("--all") => Span::ALL,
            None => match ["--from", "--to"].map(|name| arguments.option(name).map(|word| word.bytes)) {
                [None, None] => return Err(self.scanner.expected("a key (quote one that is a keyword)")),
                [from, to] => Span::Range { from: from.unwrap_or_default(), to },
            },
        };
        span.validate().map_err(|reason| self.rejected(arguments.at, reason))?;
        Ok(span)
    }

    /// Reads words up to the end of the statement, or to a closing parenthesis.
    fn arguments(&mut self, context: Context) -> Parsed<Arguments<'a>> {
        self.scanner.skip_spaces();
        let mut arguments = Arguments { at: self.scanner.at, words: Vec::new(), options: Vec::new() };
        // No statement has more, so the rest of a long line is not stored.
        while arguments.words.len() + arguments.options.len() <= OPTIONS.len() {
            let Some(word) = self.scanner.word(context)? else { break };
            if context == Context::Operation && self.is_keyword(&word) {
                self.scanner.at = word.at;
                break;
            }
            let Some(option) = word.bare.filter(|bare| bare.starts_with("--")) else {
                arguments.words.push(word);
                continue;
            };
            let name = option.split('=').next().unwrap_or(option);
            if name == "--ttl" {
                return Err(self
                    .scanner
                    .error(word.at, "a transaction has no --ttl: use `kvctl lease grant` and --lease"));
            }
            let known = OPTIONS
                .into_iter()
                .find(|&(known, has_value)| known == name && (has_value || name == option));
            let Some((name, has_value)) = known else {
                return Err(self
                    .scanner
                    .error(word.at, "unknown option: quote a key or value that begins with --"));
            };
            if !has_value {
                arguments.options.push((name, word));
                continue;
            }
            self.scanner.at = word.at + name.len() + usize::from(name != option);
            let value = self
                .scanner
                .word(context)?
                .ok_or_else(|| self.scanner.expected(&format!("a value for {name}")))?;
            arguments.options.push((name, value));
        }
        Ok(arguments)
    }

    fn check_all_used(&self, arguments: &Arguments) -> Parsed<()> {
        if let Some(word) = arguments.words.first() {
            let message = "too many arguments: quote text with spaces, and separate operations with `;`";
            return Err(self.scanner.error(word.at, message));
        }
        let Some((name, word)) = arguments.options.first() else { return Ok(()) };
        Err(self.scanner.error(word.at, format!("{name} does not apply here, or is repeated")))
    }

    fn is_keyword(&self, word: &Word) -> bool {
        let is_reserved =
            |bare: &str| ["then", "else", "end"].iter().any(|keyword| keyword.eq_ignore_ascii_case(bare));
        !self.is_etcd && word.bare.is_some_and(is_reserved)
    }

    fn number(&self, word: &Word) -> Parsed<u64> {
        let number = str::from_utf8(&word.bytes).ok().and_then(|text| text.parse().ok());
        number.ok_or_else(|| self.scanner.error(word.at, "expected a number from 0 to 2^64 - 1"))
    }

    /// `none` is no lease, and so is 0, as in etcd.
    fn lease(&self, word: &Word) -> Parsed<Option<LeaseId>> {
        if word.bytes == "none" {
            return Ok(None);
        }
        let lease = str::from_utf8(&word.bytes).ok().and_then(|text| text.parse::<LeaseId>().ok());
        let lease =
            lease.ok_or_else(|| self.scanner.error(word.at, "expected a hexadecimal lease id, or none"))?;
        Ok((lease.get() != 0).then_some(lease))
    }

    /// Adds a placeholder for the step at this offset, and returns its index.
    fn reserve(&mut self, at: usize) -> Parsed<usize> {
        Limit::Steps.check(self.steps.len() + 1).map_err(|reason| self.rejected(at, reason))?;
        self.steps.push(Step::If { tests: Vec::new(), then: 0, otherwise: 0 });
        self.offsets.push(at);
        Ok(self.steps.len() - 1)
    }

    fn steps_since(&self, first: usize) -> u32 {
        u32::try_from(self.steps.len() - first).expect("steps are limited")
    }

    fn rejected(&self, at: usize, reason: Rejection) -> ParseError {
        ParseError { rejection: Some(reason), ..self.scanner.error(at, reason.to_string()) }
    }
}

/// The field of a key that a test compares.
enum Field {
    Version,
    Created,
    Count,
    Lease,
    Value,
}
