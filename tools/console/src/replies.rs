//! HTTP response builders and the console's embedded static files.
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS};
use hyper::{Response, StatusCode};
use tokio::sync::OwnedSemaphorePermit;

pub(crate) type Reply = Response<Full<Bytes>>;

pub(crate) const JSON: &str = "application/json";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";
/// The Content Security Policy. It forbids inline scripts, resources from other origins, and embedding in a frame.
const POLICY: &str = "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

macro_rules! assets {
    ($($module:literal)*) => {
        &[
            ("/", "text/html; charset=utf-8", include_str!("../assets/index.html")),
            ("/icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
            ("/console.css", STYLE, include_str!("../assets/console.css")),
            ("/uplot.js", SCRIPT, include_str!("../assets/vendor/uplot.js")),
            ("/uplot.css", STYLE, include_str!("../assets/vendor/uplot.css")),
            $((concat!("/", $module, ".js"), SCRIPT, include_str!(concat!("../assets/", $module, ".js"))),)*
        ]
    };
}

const ASSETS: &[(&str, &str, &str)] = assets! {
    "main" "api" "login" "i18n" "zh" "zh-broker" "zh-checks" "zh-server"
    "parts" "format" "table" "chart" "dialogs" "cluster"
    "topics" "groups" "editors" "messages" "message" "results" "dead-letters" "waiting" "transfer"
    "panel" "users" "deletion" "topic-facts" "broker" "controllers" "tier" "attributes" "rights" "audit"
    "age" "members" "mistakes" "notice" "offsets" "work"
};

pub(crate) fn reply(status: StatusCode, kind: &'static str, body: Bytes) -> Reply {
    let head = Response::builder()
        .status(status)
        .header(CONTENT_TYPE, kind)
        .header(CACHE_CONTROL, "no-store")
        .header(CONTENT_SECURITY_POLICY, POLICY)
        .header(REFERRER_POLICY, "same-origin")
        .header(X_CONTENT_TYPE_OPTIONS, "nosniff");
    head.body(Full::new(body)).expect("constant headers")
}

pub(crate) fn text(status: StatusCode, line: &str) -> Reply {
    reply(status, "text/plain; charset=utf-8", format!("{line}\n").into())
}

pub(crate) fn asset(path: &str) -> Option<Reply> {
    ASSETS
        .iter()
        .find(|asset| asset.0 == path)
        .map(|(_, kind, text)| reply(StatusCode::OK, kind, Bytes::from_static(text.as_bytes())))
}

/// Wraps a large response body so that its concurrency permit is released only after the body is sent.
pub(crate) fn held(text: String, permit: OwnedSemaphorePermit) -> Bytes {
    struct Held {
        text: String,
        _permit: OwnedSemaphorePermit,
    }
    impl AsRef<[u8]> for Held {
        fn as_ref(&self) -> &[u8] {
            self.text.as_bytes()
        }
    }
    Bytes::from_owner(Held { text, _permit: permit })
}
