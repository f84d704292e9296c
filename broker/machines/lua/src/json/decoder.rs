//! `cjson.decode`. Strings may hold any bytes, not only UTF-8.

use mlua::{Error, Lua, Result, Table, Value};

use super::{Settings, Switch};
use crate::limits::DOCUMENT_DEPTH_MAX;
use crate::meter::{self, Buffer};
use crate::native::{descend, run_state};

struct Decoder<'a> {
    lua: &'a Lua,
    settings: Settings,
    text: &'a [u8],
    position: usize,
    /// The position that an error names: the start of the last token, or the fault in it.
    error_position: usize,
}

enum Token {
    Scalar(Value),
    Punctuation(u8),
    Invalid(&'static str),
    End,
}

pub(super) fn decode(lua: &Lua, text: &[u8]) -> Result<Value> {
    meter::spend(lua, text.len())?;
    let mut decoder = Decoder {
        lua,
        settings: *run_state(lua)?,
        text,
        position: 0,
        error_position: 0,
    };

    let first = decoder.token()?;
    let value = decoder.value(first, 0)?;
    match decoder.token()? {
        Token::End => Ok(value),
        other => Err(decoder.unexpected(&other, "the end")),
    }
}

impl Decoder<'_> {
    fn value(&mut self, first: Token, depth: usize) -> Result<Value> {
        let depth_max = self.settings.decode_depth_max.min(DOCUMENT_DEPTH_MAX);
        match first {
            Token::Scalar(value) => Ok(value),
            Token::Punctuation(b'[' | b'{') if depth == depth_max => Err(Error::runtime(format!(
                "Found too many nested data structures ({}) at character {}",
                depth + 1,
                self.position
            ))),
            Token::Punctuation(b'[') => descend(|| self.array(depth + 1)).map(Value::Table),
            Token::Punctuation(b'{') => descend(|| self.object(depth + 1)).map(Value::Table),
            other => Err(self.unexpected(&other, "value")),
        }
    }

    fn array(&mut self, depth: usize) -> Result<Table> {
        let array = self.lua.create_table()?;
        let mut token = self.token()?;
        if matches!(token, Token::Punctuation(b']')) {
            return Ok(array);
        }

        loop {
            array.raw_push(self.value(token, depth)?)?;
            token = match self.token()? {
                Token::Punctuation(b',') => self.token()?,
                Token::Punctuation(b']') => return Ok(array),
                other => return Err(self.unexpected(&other, "comma or array end")),
            };
        }
    }

    fn object(&mut self, depth: usize) -> Result<Table> {
        let object = self.lua.create_table()?;
        let mut token = self.token()?;
        if matches!(token, Token::Punctuation(b'}')) {
            return Ok(object);
        }

        loop {
            let Token::Scalar(Value::String(key)) = token else {
                return Err(self.unexpected(&token, "object key string"));
            };
            let first = match self.token()? {
                Token::Punctuation(b':') => self.token()?,
                other => return Err(self.unexpected(&other, "colon")),
            };
            object.raw_set(key, self.value(first, depth)?)?;

            token = match self.token()? {
                Token::Punctuation(b',') => self.token()?,
                Token::Punctuation(b'}') => return Ok(object),
                other => return Err(self.unexpected(&other, "comma or object end")),
            };
        }
    }

    fn token(&mut self) -> Result<Token> {
        meter::spend_value(self.lua, 0)?;
        let rest = self.text[self.position..].trim_ascii_start();
        self.position = self.text.len() - rest.len();
        self.error_position = self.position;

        let (token, length) = match rest.first() {
            None | Some(0) => (Token::End, 0),
            Some(b'"') => return self.string(),
            Some(byte) if b"[]{}:,".contains(byte) => (Token::Punctuation(*byte), 1),
            _ if rest.starts_with(b"true") => (Token::Scalar(Value::Boolean(true)), 4),
            _ if rest.starts_with(b"false") => (Token::Scalar(Value::Boolean(false)), 5),
            _ if rest.starts_with(b"null") => (Token::Scalar(Value::NULL), 4),
            _ => {
                let length = rest
                    .iter()
                    .take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte))
                    .count();
                (
                    self.number(&String::from_utf8_lossy(&rest[..length])),
                    length,
                )
            }
        };

        self.position += length;
        Ok(token)
    }

    fn number(&self, word: &str) -> Token {
        let digits = word.strip_prefix('-').unwrap_or(word).as_bytes();
        let is_numeric = digits.first().is_some_and(u8::is_ascii_digit);
        let is_standard = is_numeric && !matches!(digits, [b'0', b'0'..=b'9' | b'x', ..]);
        let is_allowed = is_standard || self.settings.decode_invalid_numbers != Switch::Off;

        let number = match word.strip_prefix("0x") {
            Some(hex) => u64::from_str_radix(hex, 16)
                .ok()
                .map(|number| number as f64),
            None => word.parse().ok(),
        };
        match number {
            Some(number) if is_allowed && !word.starts_with('.') => {
                Token::Scalar(Value::Number(number))
            }
            _ if is_numeric => Token::Invalid("invalid number"),
            _ => Token::Invalid("invalid token"),
        }
    }

    fn string(&mut self) -> Result<Token> {
        let mut out = Buffer::new(self.lua);
        self.position += 1;

        let fault = loop {
            let rest = &self.text[self.position..];
            let length = memchr::memchr3(b'"', b'\\', 0, rest).unwrap_or(rest.len());
            out.put(&rest[..length])?;
            self.position += length;

            let (character, escape_bytes) = match &rest[length..] {
                [b'"', ..] => {
                    self.position += 1;
                    return out.finish().map(Token::Scalar);
                }
                [b'\\', byte @ (b'"' | b'\\' | b'/'), ..] => (char::from(*byte), 2),
                [b'\\', b'b', ..] => ('\x08', 2),
                [b'\\', b'f', ..] => ('\x0c', 2),
                [b'\\', b'n', ..] => ('\n', 2),
                [b'\\', b'r', ..] => ('\r', 2),
                [b'\\', b't', ..] => ('\t', 2),
                escapes @ [b'\\', b'u', ..] => {
                    let units = escapes.as_chunks().0.iter().map_while(code_unit);
                    match char::decode_utf16(units).next() {
                        Some(Ok(character)) => (character, 6 * character.len_utf16()),
                        _ => break "invalid unicode escape code",
                    }
                }
                [b'\\', ..] => break "invalid escape code",
                _ => break "unexpected end of string",
            };

            out.put(character.encode_utf8(&mut [0; 4]).as_bytes())?;
            self.position += escape_bytes;
        };

        self.error_position = self.position;
        Ok(Token::Invalid(fault))
    }

    fn unexpected(&self, token: &Token, expected: &str) -> Error {
        let found = match token {
            Token::Scalar(Value::String(_)) => "T_STRING",
            Token::Scalar(Value::Number(_)) => "T_NUMBER",
            Token::Scalar(Value::Boolean(_)) => "T_BOOLEAN",
            Token::Scalar(_) => "T_NULL",
            Token::Punctuation(b'{') => "T_OBJ_BEGIN",
            Token::Punctuation(b'}') => "T_OBJ_END",
            Token::Punctuation(b'[') => "T_ARR_BEGIN",
            Token::Punctuation(b']') => "T_ARR_END",
            Token::Punctuation(b':') => "T_COLON",
            Token::Punctuation(_) => "T_COMMA",
            Token::Invalid(fault) => fault,
            Token::End => "T_END",
        };

        Error::runtime(format!(
            "Expected {expected} but found {found} at character {}",
            self.error_position + 1
        ))
    }
}

/// Parses an escape of the form `\uXXXX`.
fn code_unit(escape: &[u8; 6]) -> Option<u16> {
    let digits = escape.strip_prefix(b"\\u")?;
    let unit = digits.iter().try_fold(0, |unit, digit| {
        Some(unit * 16 + char::from(*digit).to_digit(16)?)
    })?;
    u16::try_from(unit).ok()
}
