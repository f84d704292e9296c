//! Fuzzes certificate parsing, and the rules that map a subject to a user. Any DER certificate is a good seed.
#![no_main]

use libfuzzer_sys::fuzz_target;
use raftline_security::certificate::Holder;
use raftline_security::mapping::PrincipalRules;

fuzz_target!(|bytes: &[u8]| {
    let _ = Holder::of(bytes).map(|holder| holder.node("dev"));
    if let Ok(text) = str::from_utf8(bytes)
        && let Ok(rules) = format!("RULE:{text:.40}").parse::<PrincipalRules>()
    {
        let _ = rules.user(text);
    }
});
