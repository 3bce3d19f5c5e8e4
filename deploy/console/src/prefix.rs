//! The path under which a proxy serves the console. Pages are written for the root, and get the
//! prefix on their way out.

use ottla_common::http::{HttpRequest, HttpResponse};

const HEADER: &str = "x-forwarded-prefix";

/// The attributes that hold a URL. Quotes in text are escaped, so users' data never looks like one.
const ATTRIBUTES: [&str; 5] = ["href", "src", "action", "data-url", "data-copy-link"];

/// Empty, or such as `/kafka`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Prefix(String);

impl Prefix {
    /// It goes into markup and redirects as it is, so only a plain path is accepted.
    pub(crate) fn of(request: &HttpRequest) -> Result<Self, &'static str> {
        let text = request.header(HEADER).unwrap_or_default().trim().trim_end_matches('/');
        let is_plain = |part: &str| {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.~".contains(c);
            !matches!(part, "" | "." | "..") && part.chars().all(is_allowed)
        };
        match text.strip_prefix('/') {
            Some(path) if path.split('/').all(is_plain) => Ok(Self(text.to_owned())),
            None if text.is_empty() => Ok(Self::default()),
            _ => {
                Err("X-Forwarded-Prefix must be a path of letters, digits and -_.~, such as /kafka")
            }
        }
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    /// Takes the prefix off a request whose proxy has left it on.
    pub(crate) fn strip(&self, request: &mut HttpRequest) {
        let Some(rest) = request.target.strip_prefix(self.0.as_str()) else { return };
        if self.0.is_empty() || !(rest.is_empty() || rest.starts_with(['/', '?'])) {
            return;
        }
        request.target = format!("/{}", rest.strip_prefix('/').unwrap_or(rest));
        let count = self.0.matches('/').count().min(request.segments.len());
        request.segments.drain(..count);
    }

    pub(crate) fn add_to_markup(&self, mut markup: String) -> String {
        for name in ATTRIBUTES.iter().filter(|_| !self.0.is_empty()) {
            markup = markup.replace(&format!(" {name}=\"/"), &format!(" {name}=\"{}/", self.0));
        }
        markup
    }

    pub(crate) async fn add_to_response(&self, mut response: HttpResponse) -> HttpResponse {
        if self.0.is_empty() {
            return response;
        }
        let header = |response: &HttpResponse, name: &str| {
            Some(response.headers.get(name)?.to_str().ok()?.to_owned())
        };
        // Any other leads to the identity provider.
        if let Some(target) = header(&response, "location").filter(|it| it.starts_with('/')) {
            response.headers.remove("location");
            response = response.with_header("location", &format!("{}{target}", self.0));
        }
        let path = format!("; Path={};", self.0);
        let cookies = response.headers.get_all("set-cookie").into_iter();
        let cookies: Vec<String> =
            cookies.filter_map(|it| Some(it.to_str().ok()?.replace("; Path=/;", &path))).collect();
        response.headers.remove("set-cookie");
        for cookie in cookies {
            response = response.with_header("set-cookie", &cookie);
        }
        if !header(&response, "content-type").is_some_and(|kind| kind.starts_with("text/html")) {
            return response;
        }
        let (status, headers) = (response.status, std::mem::take(&mut response.headers));
        let markup = String::from_utf8_lossy(&response.into_bytes().await).into_owned();
        let mut response = HttpResponse::text(status, self.add_to_markup(markup));
        response.headers = headers;
        response
    }
}

#[cfg(test)]
mod tests {
    use maud::html;
    use ottla_common::http::Method;

    use super::*;

    fn request(target: &str, prefix: &str) -> HttpRequest {
        let mut request = HttpRequest::new(Method::GET, target).unwrap();
        request.headers.insert(HEADER, prefix.parse().unwrap());
        request
    }

    #[test]
    fn links_get_the_prefix_and_data_does_not() {
        let prefix = Prefix::of(&request("/", "/a/b/")).unwrap();
        let page = html! { a href="/topics" { " href=\"/x\"" } a href="#main" {} };
        let expected = "<a href=\"/a/b/topics\"> href=&quot;/x&quot;</a><a href=\"#main\"></a>";
        assert_eq!(prefix.add_to_markup(page.into_string()), expected);
        for wrong in ["//a.invalid", "a", "/a\"b", "/a/../b", "https://a.invalid"] {
            assert!(Prefix::of(&request("/", wrong)).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_proxy_may_leave_the_prefix_on() {
        for (sent, meant) in [
            ("/kafka/groups/a%2Fb?q=1", "/groups/a%2Fb?q=1"),
            ("/kafka?q=1", "/?q=1"),
            ("/kafkas", "/kafkas"),
            ("/topics", "/topics"),
        ] {
            let (mut sent, meant) = (request(sent, "/kafka"), request(meant, ""));
            Prefix::of(&sent).unwrap().strip(&mut sent);
            assert_eq!((sent.target, sent.segments), (meant.target, meant.segments));
        }
    }
}
