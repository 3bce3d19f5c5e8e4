//! The style sheet, the script and the logo. Their URLs contain a hash, so browsers keep them.

use std::hash::{DefaultHasher, Hasher};
use std::sync::LazyLock;

use ottla_common::http::{HttpResponse, StatusCode};

const FILES: [(&str, &str, &str); 3] = [
    (
        "console.css",
        "text/css; charset=utf-8",
        concat!(
            include_str!("../../assets/frame.css"),
            include_str!("../../assets/parts.css"),
            include_str!("../../assets/records.css"),
        ),
    ),
    (
        "console.js",
        "text/javascript; charset=utf-8",
        concat!(
            include_str!("../../assets/live.js"),
            include_str!("../../assets/records.js"),
            include_str!("../../assets/controls.js"),
        ),
    ),
    ("logo.svg", "image/svg+xml", include_str!("../../assets/logo.svg")),
];

static VERSION: LazyLock<u64> = LazyLock::new(|| {
    let mut hasher = DefaultHasher::new();
    FILES.iter().for_each(|(_, _, text)| hasher.write(text.as_bytes()));
    hasher.finish()
});

pub(crate) fn url(name: &str) -> String {
    format!("/assets/{name}?v={:x}", *VERSION)
}

pub(crate) fn response(name: &str) -> Option<HttpResponse> {
    let (_, content_type, text) = FILES.into_iter().find(|file| file.0 == name)?;
    let response = HttpResponse::new(StatusCode::OK, content_type, text);
    Some(response.with_header("cache-control", "max-age=31536000, immutable"))
}
