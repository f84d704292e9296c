//! Decides when to ask the token server again. It reads no clock.

use crate::limits::{REJECTED_TOKEN_LIFETIME, TOKEN_RETRY_PAUSE};
use crate::wire::Result;
use raftline_security::Secret;
use tokio::time::Instant;

/// The current token, or the reason why there is none.
#[derive(Default)]
pub(super) struct TokenCache(Option<Entry>);

pub(super) struct Token {
    pub(super) value: Secret,
    pub(super) requested_at: Instant,
    pub(super) expiry: Instant,
}

struct Entry {
    outcome: Result<Token>,
    next_request: Instant,
}

impl TokenCache {
    /// Returns `None` if a request is due.
    pub(super) fn get(&self, now: Instant) -> Option<Result<Secret>> {
        match &self.0 {
            Some(entry) if now < entry.next_request => Some(entry.value()),
            Some(_) | None => None,
        }
    }

    /// Stores the outcome of a request, and returns the token to use. After a failure, that is the previous token,
    /// unless it is about to expire.
    pub(super) fn store(&mut self, mut outcome: Result<Token>, now: Instant) -> Result<Secret> {
        if outcome.is_err()
            && let Some(entry) = self.0.take()
            && let Ok(previous) = entry.outcome
            && now + TOKEN_RETRY_PAUSE < previous.expiry
        {
            outcome = Ok(previous);
        }

        // Kafka ends a session when its token expires, so a nearly expired token would buy only a short session.
        let pause = match &outcome {
            Ok(token) => token.expiry.saturating_duration_since(now) / 2,
            Err(_) => TOKEN_RETRY_PAUSE,
        };

        let entry = Entry {
            outcome,
            next_request: now + pause,
        };
        self.0.insert(entry).value()
    }

    /// Shortens the life of a token that the source has rejected, perhaps because its signing key was replaced.
    pub(super) fn note_rejection(&mut self) {
        if let Some(entry) = &mut self.0
            && let Ok(token) = &mut entry.outcome
        {
            token.expiry = token
                .expiry
                .min(token.requested_at + REJECTED_TOKEN_LIFETIME);
            entry.next_request = entry.next_request.min(token.expiry);
        }
    }
}

impl Entry {
    fn value(&self) -> Result<Secret> {
        match &self.outcome {
            Ok(token) => Ok(token.value.clone()),
            Err(error) => Err(error.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ClientError;
    use std::time::Duration;

    /// Returns a cache that has just received a token for 1,000 s, and a function from seconds to times.
    fn filled() -> (TokenCache, impl Fn(u64) -> Instant) {
        let start = Instant::now();
        let at = move |seconds: u64| start + Duration::from_secs(seconds);
        let token = Token {
            value: Secret::new("first"),
            requested_at: start,
            expiry: at(1000),
        };

        let mut cache = TokenCache::default();
        assert_eq!(cache.get(start), None);
        assert_eq!(cache.store(Ok(token), start), Ok(Secret::new("first")));
        (cache, at)
    }

    fn outage() -> ClientError {
        ClientError::Timeout {
            address: "the token server".to_owned(),
        }
    }

    #[test]
    fn a_token_is_renewed_at_half_its_lifetime_and_outlasts_failed_renewals() {
        let (mut cache, at) = filled();
        let first = Ok(Secret::new("first"));
        assert_eq!(cache.get(at(499)), Some(first.clone()));
        assert_eq!(cache.get(at(500)), None);

        assert_eq!(cache.store(Err(outage()), at(500)), first);
        assert_eq!(cache.get(at(749)), Some(first));
        assert_eq!(cache.get(at(750)), None);

        assert_eq!(cache.store(Err(outage()), at(999)), Err(outage()));
        assert_eq!(cache.get(at(1000)), Some(Err(outage())));
        assert_eq!(cache.get(at(999) + TOKEN_RETRY_PAUSE), None);
    }

    #[test]
    fn a_rejected_token_is_replaced_early_but_not_at_once() {
        let (mut cache, at) = filled();
        cache.note_rejection();
        assert_eq!(cache.get(at(1)), Some(Ok(Secret::new("first"))));

        let later = at(0) + REJECTED_TOKEN_LIFETIME;
        assert_eq!(cache.get(later), None);
        assert_eq!(cache.store(Err(outage()), later), Err(outage()));
    }
}
