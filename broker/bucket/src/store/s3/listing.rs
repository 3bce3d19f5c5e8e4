//! Judges the answer to a listing. `object_store` takes any XML without a continuation token for
//! the last page, and a restore would then leave out what the other pages hold.

use super::xml::{element, one_line};
use crate::error::BucketError;

/// S3's pages have at most this many keys.
const PAGE_KEYS: usize = 1000;

/// Fails unless the body is a page that names the next one, or is the last.
pub(super) fn check_page(server: &str, body: &str) -> Result<(), BucketError> {
    let text = |name| element(body, name).map(str::trim).filter(|text| !text.is_empty());
    if text("NextContinuationToken").is_some() {
        return Ok(());
    }
    let is_last = match text("IsTruncated") {
        Some(is_truncated) => is_truncated.eq_ignore_ascii_case("false"),
        // Some stores leave that element out when it is false.
        None if body.contains("</ListBucketResult>") => {
            // `bucket check` asks for pages of one key, and counts the keys itself.
            let keys_max = text("MaxKeys").and_then(|most| most.parse().ok());
            let keys_max = keys_max.filter(|most| *most > 1).unwrap_or(PAGE_KEYS);
            text("NextMarker").is_none() && body.matches("<Contents>").count() < keys_max
        }
        // S3 may send an error after the status 200.
        None => {
            let (code, message) = (text("Code").unwrap_or(""), text("Message").unwrap_or(""));
            let cause = format!("{server} answers a listing with something else {code} {message}");
            return Err(BucketError::Transient(one_line(&cause)));
        }
    };
    if is_last {
        return Ok(());
    }
    Err(BucketError::Unavailable(format!(
        "{server} cuts a listing short without a continuation token; the store must support \
         ListObjectsV2"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(content: &str) -> Result<(), BucketError> {
        check_page("store", &format!("<ListBucketResult>{content}</ListBucketResult>"))
    }

    #[test]
    fn a_page_is_the_last_or_names_the_next() {
        let (more, token) = ("<IsTruncated>true</IsTruncated>", "NextContinuationToken");
        check("<IsTruncated>false</IsTruncated>").unwrap();
        check(&format!("{more}<{token}>a</{token}>")).unwrap();
        check("<MaxKeys>1</MaxKeys><Contents></Contents>").unwrap();
        let full = "<Contents></Contents>".repeat(PAGE_KEYS);
        let (small, marked) = (
            "<MaxKeys>2</MaxKeys><Contents></Contents><Contents></Contents>",
            "<NextMarker>a</NextMarker>",
        );
        for cut in [more, &format!("{more}<{token}></{token}>"), &full, small, marked] {
            assert!(check(cut).unwrap_err().to_string().contains("ListObjectsV2"));
        }
    }

    #[test]
    fn another_body_is_no_empty_bucket() {
        for body in ["", "<html>Sign in</html>", "<ListBucketResult>", "<Error><Code>A</Code>"] {
            assert!(matches!(check_page("store", body), Err(BucketError::Transient(_))), "{body}");
        }
    }
}
