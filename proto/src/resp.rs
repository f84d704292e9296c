//! Redis' protocol (RESP2 and RESP3): [`request`] parses commands, [`reply`] writes and reads replies, and [`slots`]
//! assigns keys to hash slots. [`script`] describes an interpreter.

pub mod reply;
pub mod request;
pub mod script;
pub mod slots;

/// Parses an integer as Redis does: without spaces, a plus sign or leading zeros.
#[must_use]
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    let (sign, digits) = text
        .strip_prefix(b"-")
        .map_or((1, text), |digits| (-1, digits));
    if digits
        .first()
        .is_none_or(|first| *first == b'0' && text.len() > 1)
    {
        return None;
    }

    digits.iter().try_fold(0_i64, |number, digit| {
        let digit = digit.is_ascii_digit().then(|| i64::from(digit - b'0'))?;
        number.checked_mul(10)?.checked_add(sign * digit)
    })
}

/// Appends a line that consists of a type marker and a number.
fn put_header(into: &mut alloc::vec::Vec<u8>, marker: u8, number: i64) {
    let mut line = *b"                      \r\n";
    let mut start = 22;
    let mut rest = number.unsigned_abs();
    loop {
        start -= 1;
        line[start] = b"0123456789"[(rest % 10) as usize];
        rest /= 10;
        if rest == 0 {
            break;
        }
    }

    if number < 0 {
        start -= 1;
        line[start] = b'-';
    }
    line[start - 1] = marker;
    into.extend_from_slice(&line[start - 1..]);
}

/// Appends a string with its length.
fn put_bulk(into: &mut alloc::vec::Vec<u8>, bytes: &[u8]) {
    put_header(into, b'$', signed(bytes.len()));
    into.extend_from_slice(bytes);
    into.extend_from_slice(b"\r\n");
}

/// Converts a length or a count to Redis' integer type.
#[must_use]
pub fn signed(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}
