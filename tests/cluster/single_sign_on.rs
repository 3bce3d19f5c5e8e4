//! Single sign-on against an identity provider in this process, which misbehaves on demand.
//! `tests/console/sso.js` has the same with real providers and a browser.

mod code_flow;
mod command_line;
mod console;
mod device_flow;
mod provider;
mod recipes;
mod refresh;
mod site;

use std::time::Duration;

use ottla_tests::polling::Polling;

/// Repeats `attempt` until it is true.
async fn until(what: &str, attempt: impl AsyncFnMut() -> bool) {
    Polling::every_ms(100, Duration::from_secs(120)).until_true(what, attempt).await;
}

#[track_caller]
fn assert_says(text: impl std::fmt::Display, part: &str) {
    assert!(text.to_string().contains(part), "no {part:?} in: {text}");
}
