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

/// Repeats `attempt` until it is true.
async fn until(what: &str, mut attempt: impl AsyncFnMut() -> bool) {
    let repeated = async {
        while !attempt().await {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), repeated).await.expect(what);
}

#[track_caller]
fn assert_says(text: impl std::fmt::Display, part: &str) {
    assert!(text.to_string().contains(part), "no {part:?} in: {text}");
}
