//! The syntax of `sasl.jaas.config`: a login module, a flag, and options.

use super::properties::{Properties, escaped};
use raftline_security::Secret;
use std::collections::BTreeMap;
use std::mem;

/// Returns the user name and the password.
pub(super) fn parse(config: &str) -> Result<(String, Secret), &'static str> {
    let mut options = options(config).ok_or(EXPECTED)?;
    if options
        .get("tokenauth")
        .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    {
        return Err(
            "links do not support delegation tokens. Give the link a SCRAM user on the source",
        );
    }

    let user = options.get_mut("username").map(mem::take).ok_or(EXPECTED)?;
    let password = options.get_mut("password").map(mem::take).ok_or(EXPECTED)?;
    Ok((user, Secret::new(password)))
}

/// Returns the options of a file's `sasl.jaas.config`, which may be missing.
pub(super) fn options_of(properties: &Properties) -> Result<BTreeMap<&str, String>, &'static str> {
    let Some(config) = properties.get("sasl.jaas.config") else {
        return Ok(BTreeMap::new());
    };

    options(config).ok_or(EXPECTED_OPTIONS)
}

fn options(config: &str) -> Option<BTreeMap<&str, String>> {
    let (_module, rest) = config.split_once(char::is_whitespace)?;
    let after_flag = rest.trim_start().split_once(char::is_whitespace);
    let mut rest = after_flag.map_or("", |(_flag, rest)| rest);
    let mut options = BTreeMap::new();

    while !matches!(rest.trim(), "" | ";") {
        let (key, after_key) = rest.split_once('=')?;
        let key = Some(key.trim()).filter(|key| !key.contains(ends_word))?;
        let (value, after_value) = value(after_key.trim_start())?;
        options.insert(key, value);
        rest = after_value;
    }

    Some(options)
}

/// Returns the quoted or bare value at the start of `text`, and the text after it.
fn value(text: &str) -> Option<(String, &str)> {
    let mut characters = text.chars();
    let quote = match characters.next()? {
        quote @ ('"' | '\'') => quote,
        '“' | '”' | '„' | '‘' | '’' => return None,
        _ => {
            let (word, rest) = text.split_at(text.find(ends_word).unwrap_or(text.len()));
            return Some((word.to_owned(), rest));
        }
    };

    let mut value = String::new();
    loop {
        match characters.next()? {
            '\\' => value.push(escaped(characters.next()?)),
            character if character == quote => return Some((value, characters.as_str())),
            character => value.push(character),
        }
    }
}

fn ends_word(character: char) -> bool {
    character == ';' || character.is_whitespace()
}

const EXPECTED: &str = "sasl.jaas.config must have the form `MODULE required username=\"USER\" password=\"PASSWORD\";`, \
    with straight quotes. If it spans several lines, end each but the last with a backslash";

const EXPECTED_OPTIONS: &str = "sasl.jaas.config must have the form `MODULE required NAME=\"VALUE\" ...;`, with \
    straight quotes. If it spans several lines, end each but the last with a backslash";
