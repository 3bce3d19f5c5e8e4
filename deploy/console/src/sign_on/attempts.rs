//! Logins that are under way at the identity provider.
//!
//! Anybody can begin one, so the console stores nothing for it. The browser holds a cookie with a
//! random value, a deadline and the page to return to. The state, the nonce and the verifier are
//! MACs of that cookie: the state in a response fits only the browser that began the login, and
//! proves that the cookie is ours.

use std::collections::VecDeque;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_common::config::Secret;
use ottla_common::mac::hmac_sha256;
use ottla_common::oidc::CodeRequest;
use parking_lot::Mutex;

use crate::limits::{RETURN_PATH_BYTES_MAX, SIGN_ON_MS, SPENT_SIGN_ONS_MAX};
use crate::links;

pub(super) struct Attempts {
    key: Vec<u8>,
    /// The states of the latest responses. The provider refuses the code of an older one.
    spent: Mutex<VecDeque<String>>,
}

impl Attempts {
    pub(super) fn new(key: Vec<u8>) -> Self {
        Self { key, spent: Mutex::default() }
    }

    pub(super) fn request(&self, cookie: &str, redirect_uri: String) -> CodeRequest {
        let derived = |purpose: &str| {
            URL_SAFE_NO_PAD.encode(hmac_sha256(&self.key, &[purpose.as_bytes(), cookie.as_bytes()]))
        };
        let verifier = Secret::new(derived("verifier "));
        CodeRequest { redirect_uri, state: derived("state "), nonce: derived("nonce "), verifier }
    }

    /// Uses up an attempt whose state has come back. False if it is too old, or was used before.
    pub(super) fn spend(&self, cookie: &str, request: &CodeRequest, now_ms: u64) -> bool {
        let ends_at_ms = cookie.split('.').nth(1).and_then(|text| text.parse::<u64>().ok());
        let mut spent = self.spent.lock();
        if ends_at_ms.is_none_or(|end_ms| now_ms > end_ms) || spent.contains(&request.state) {
            return false;
        }
        if spent.len() == SPENT_SIGN_ONS_MAX {
            spent.pop_front();
        }
        spent.push_back(request.state.clone());
        true
    }
}

/// The cookie of a new attempt. `random` has no dot.
pub(super) fn cookie(random: &str, next: &str, now_ms: u64) -> String {
    let next = if next.len() > RETURN_PATH_BYTES_MAX { "" } else { next };
    format!("{random}.{}.{}", now_ms + SIGN_ON_MS, URL_SAFE_NO_PAD.encode(next))
}

/// The page of this console to which an attempt returns.
pub(super) fn return_path(cookie: &str) -> String {
    let encoded = cookie.split('.').nth(2).unwrap_or_default();
    let next = URL_SAFE_NO_PAD.decode(encoded).unwrap_or_default();
    links::own(&String::from_utf8_lossy(&next)).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attempt_is_used_once_and_in_time_and_few_are_remembered() {
        let attempts = Attempts::new(vec![7; 24]);
        let spend = |random: &str, now_ms| {
            let cookie = cookie(random, "/topics", 1_000);
            attempts.spend(&cookie, &attempts.request(&cookie, String::new()), now_ms)
        };
        assert!(!spend("late", 1_001 + SIGN_ON_MS));
        assert!(spend("first", 1_000 + SIGN_ON_MS) && !spend("first", 1_000));
        assert!((0..=SPENT_SIGN_ONS_MAX).all(|number| spend(&number.to_string(), 1_000)));
        assert_eq!(attempts.spent.lock().len(), SPENT_SIGN_ONS_MAX);
    }
}
