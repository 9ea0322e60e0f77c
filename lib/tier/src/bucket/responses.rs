//! Decides what a failed request to the object store means.
//!
//! The variants of `object_store::Error` follow only the HTTP status, which a proxy or a passing conflict can produce
//! too. A wrong "missing" starts a repair, and a wrong "exists" skips an upload, so both need more evidence.
use crate::error::{Malformed, TierError};
use http::StatusCode;
use object_store::{Error, RetryError};

const ERROR_CHARS_MAX: usize = 400;
/// The S3 error codes and texts that indicate a wrong setting, each with the message for the operator.
const WRONG_SETTINGS: [(&str, &str); 9] = [
    ("NoSuchBucket", "the bucket of tieredStoreUrl does not exist"),
    ("InvalidAccessKeyId", "the server does not know objectStoreAccessKey"),
    ("SignatureDoesNotMatch", "objectStoreSecretKey does not belong to objectStoreAccessKey"),
    ("AuthorizationHeaderMalformed", "the region in tieredStoreUrl is not the bucket's"),
    ("incorrectly configured region", "the region in tieredStoreUrl is not the bucket's"),
    ("AccessDenied", "objectStoreAccessKey needs the rights to list, get, put and delete below tieredStoreUrl"),
    ("ExpiredToken", "AWS_SESSION_TOKEN has expired"),
    ("InvalidToken", "the server refuses AWS_SESSION_TOKEN"),
    (
        "invalid peer certificate",
        "the certificate of objectStoreEndpoint is out of date, for another host, or from an unknown CA; AWS_CA_BUNDLE \
         can name a PEM file with that CA",
    ),
];
/// The texts with which S3 and a directory refuse a range that begins beyond an object's end.
const RANGE_ERRORS: [&str; 2] = ["InvalidRange", "Wanted range starting at"];

fn causes(error: &Error) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    std::iter::successors(std::error::Error::source(error), |error| error.source())
}

/// The HTTP request that has failed. A directory has none.
fn request_of(error: &Error) -> Option<&RetryError> {
    causes(error).find_map(|cause| cause.downcast_ref())
}

/// Whether the store itself says that the object does not exist. The 404 of a proxy without a route lacks S3's code.
pub(super) fn is_missing(error: &Error) -> bool {
    let has_code = |request: &RetryError| request.body().is_some_and(|body| body.contains("NoSuchKey"));
    matches!(error, Error::NotFound { .. }) && request_of(error).is_none_or(has_code)
}

/// Whether the response was a 409. With it, OSS and COS say that the object exists, but Amazon asks for a retry.
pub(super) fn is_unclear_conflict(error: &Error) -> bool {
    request_of(error).and_then(RetryError::status) == Some(StatusCode::CONFLICT)
}

/// Converts the error of a request for the object or folder `name`. S3's codes are searched for in the error's text,
/// because `object_store` does not parse them.
pub(super) fn classify(name: &str, error: &Error) -> TierError {
    let mut text = error.to_string();
    if let Some(cause) = causes(error).last().map(ToString::to_string).filter(|cause| !text.contains(cause)) {
        text = format!("{cause}: {text}");
    }
    if let Some((_, remedy)) = WRONG_SETTINGS.iter().find(|(code, _)| text.contains(code)) {
        return TierError::Misconfigured((*remedy).into());
    }
    if RANGE_ERRORS.iter().any(|code| text.contains(code)) {
        return Malformed("it is too short").of(name);
    }
    // Remove control characters and limit the length, because the text comes from a server and goes into log lines and
    // response remarks.
    let text: String = text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(ERROR_CHARS_MAX).collect();
    match error {
        Error::NotFound { .. } if is_missing(error) => TierError::Missing(name.into()),
        Error::AlreadyExists { .. } | Error::Precondition { .. } if !is_unclear_conflict(error) => TierError::Conflict,
        Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => {
            TierError::Misconfigured(format!("the server refuses objectStoreAccessKey: {text}").into())
        }
        _ => TierError::Unavailable(text.into()),
    }
}
