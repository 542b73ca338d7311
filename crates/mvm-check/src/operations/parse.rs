//! Parses one value of JSON or EDN. The two differ in their words, their maps and in what is white space.

use mvm_text::quoted;

use super::Value;

/// Deeper values are refused, so that none exhausts the stack.
const DEPTH_MAX: usize = 64;

/// Which of the two is parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Syntax {
    Json,
    Edn,
}

/// Parses a text that is one value.
pub(super) fn parse(text: &str, syntax: Syntax) -> Result<Value, String> {
    let mut parser = Parser {
        text,
        place: 0,
        syntax,
    };
    let value = parser.value(0)?;
    match parser.peek() {
        None => Ok(value),
        Some(byte) => Err(format!("{} follows the value", quoted(char::from(byte)))),
    }
}

struct Parser<'a> {
    text: &'a str,
    place: usize,
    syntax: Syntax,
}

impl Parser<'_> {
    /// The next byte that is not white space.
    fn peek(&mut self) -> Option<u8> {
        while let Some(byte) = self.text.as_bytes().get(self.place) {
            let blank = byte.is_ascii_whitespace() || (*byte == b',' && self.syntax == Syntax::Edn);
            if !blank {
                return Some(*byte);
            }
            self.place += 1;
        }
        None
    }

    fn value(&mut self, depth: usize) -> Result<Value, String> {
        if depth > DEPTH_MAX {
            return Err(format!("a value is more than {DEPTH_MAX} levels deep"));
        }
        match self.peek().ok_or("the line ends within a value")? {
            b'"' => self.text().map(Value::text),
            b'[' => self.items(b']', depth).map(Value::list),
            b'(' if self.syntax == Syntax::Edn => self.items(b')', depth).map(Value::list),
            b'{' => self.map(depth),
            b'#' if self.syntax == Syntax::Edn => {
                self.place += 1;
                if self.text.as_bytes().get(self.place) == Some(&b'{') {
                    return self.items(b'}', depth).map(Value::list);
                }
                // A tag, as that of a record.
                self.word();
                self.value(depth + 1)
            }
            _ => self.atom(),
        }
    }

    fn items(&mut self, end: u8, depth: usize) -> Result<Vec<Value>, String> {
        self.place += 1;
        let mut items = Vec::new();
        loop {
            match self.peek() {
                None => return Err("the line ends within a list".to_owned()),
                Some(byte) if byte == end => {
                    self.place += 1;
                    return Ok(items);
                }
                Some(_) => {}
            }
            items.push(self.value(depth + 1)?);
            self.comma(end)?;
        }
    }

    fn map(&mut self, depth: usize) -> Result<Value, String> {
        self.place += 1;
        let mut pairs = Vec::new();
        loop {
            match self.peek() {
                None => return Err("the line ends within a map".to_owned()),
                Some(b'}') => {
                    self.place += 1;
                    return Ok(Value::Map(pairs.into()));
                }
                Some(_) => {}
            }
            let key = self.value(depth + 1)?;
            if self.syntax == Syntax::Json {
                match self.peek() {
                    Some(b':') => self.place += 1,
                    _ => return Err(format!("no colon follows {key}")),
                }
            }
            pairs.push((key, self.value(depth + 1)?));
            self.comma(b'}')?;
        }
    }

    /// JSON has a comma between two items.
    fn comma(&mut self, end: u8) -> Result<(), String> {
        if self.syntax == Syntax::Edn {
            return Ok(());
        }
        match self.peek() {
            Some(b',') => {
                self.place += 1;
                match self.peek() == Some(end) {
                    true => Err("nothing follows a comma".to_owned()),
                    false => Ok(()),
                }
            }
            Some(byte) if byte != end => Err(format!(
                "expected \",\", found {}",
                quoted(char::from(byte))
            )),
            _ => Ok(()),
        }
    }

    fn word(&mut self) -> &str {
        let rest = &self.text[self.place..];
        let ends = |character: char| character.is_whitespace() || "()[]{}\",;".contains(character);
        let end = rest.find(ends).unwrap_or(rest.len());
        self.place += end;
        &rest[..end]
    }

    fn atom(&mut self) -> Result<Value, String> {
        let syntax = self.syntax;
        let word = self.word();
        match (syntax, word) {
            (Syntax::Json, "null") | (Syntax::Edn, "nil") => return Ok(Value::Nil),
            (_, "true") => return Ok(Value::Bool(true)),
            (_, "false") => return Ok(Value::Bool(false)),
            _ => {}
        }
        let digits = word.trim_end_matches('N');
        if let Ok(number) = digits.parse() {
            return Ok(Value::Int(number));
        }
        // As a float, a larger whole number would equal its neighbours.
        if is_large(digits) {
            return Ok(Value::text(digits));
        }
        let numeric = word.starts_with(|first: char| first.is_ascii_digit() || first == '-');
        if numeric && let Ok(number) = word.parse::<f64>() {
            return Ok(Value::real(number));
        }
        let is_name = |word: &str| !word.is_empty() && !word.contains('\\');
        match word.strip_prefix(':') {
            Some(name) if syntax == Syntax::Edn && is_name(name) => Ok(Value::text(name)),
            None if syntax == Syntax::Edn && is_name(word) && !numeric => Ok(Value::text(word)),
            _ => Err(format!("{} is not a value", quoted(word))),
        }
    }

    fn text(&mut self) -> Result<String, String> {
        self.place += 1;
        let mut text = String::new();
        loop {
            let rest = &self.text[self.place..];
            let end = rest
                .find(['"', '\\'])
                .ok_or("the line ends within a text")?;
            text.push_str(&rest[..end]);
            self.place += end + 1;
            if rest.as_bytes()[end] == b'"' {
                return Ok(text);
            }
            text.push(self.escaped()?);
        }
    }

    fn escaped(&mut self) -> Result<char, String> {
        let escape = self.text[self.place..].chars().next();
        let escape = escape.ok_or("the line ends within a text")?;
        self.place += escape.len_utf8();
        Ok(match escape {
            'n' => '\n',
            't' => '\t',
            'r' => '\r',
            'b' => '\u{8}',
            'f' => '\u{c}',
            '"' | '\\' | '/' => escape,
            'u' => {
                let first = self.unit()?;
                let mut units = vec![first];
                if (0xd800..0xdc00).contains(&first) && self.text[self.place..].starts_with("\\u") {
                    self.place += 2;
                    units.push(self.unit()?);
                }
                match char::decode_utf16(units).next() {
                    Some(Ok(character)) => character,
                    _ => return Err("a text has half of a character".to_owned()),
                }
            }
            other => return Err(format!("a text has the unknown escape {}", quoted(other))),
        })
    }

    fn unit(&mut self) -> Result<u16, String> {
        let digits = self.text.get(self.place..self.place + 4);
        let unit = digits.and_then(|digits| u16::from_str_radix(digits, 16).ok());
        self.place += 4;
        unit.ok_or_else(|| "four hexadecimal digits must follow \\u".to_owned())
    }
}

/// Whether it is a whole number of as many digits as the largest `i64` has, or more.
fn is_large(word: &str) -> bool {
    let digits = word.strip_prefix('-').unwrap_or(word);
    digits.len() > 18 && digits.bytes().all(|byte| byte.is_ascii_digit())
}
