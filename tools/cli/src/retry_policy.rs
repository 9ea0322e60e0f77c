//! Reads a retry policy as an operator types it. A broker ignores what it does not know, so a mistake would silently
//! give the default pauses.
use serde::de::Error as _;
use serde_json::{Error, Value};
use uringmq_proto::body::group::{GroupRetryPolicy, RetryPolicyType};
use uringmq_proto::fastjson;

pub(crate) fn parse(text: &str) -> Result<GroupRetryPolicy, Error> {
    let policy: GroupRetryPolicy = fastjson::from_slice(text.as_bytes())?;
    if let Some(name) = unread_field(&fastjson::from_slice(text.as_bytes())?, &serde_json::to_value(&policy)?) {
        return Err(Error::custom(format!("unknown field {name:?}")));
    }
    match (&policy.kind, &policy.customized_retry_policy, &policy.exponential_retry_policy) {
        (RetryPolicyType::Customized, None, Some(_)) => {
            Err(Error::custom(r#"exponentialRetryPolicy needs "type":"EXPONENTIAL""#))
        }
        (RetryPolicyType::Exponential, Some(_), None) => {
            Err(Error::custom(r#"customizedRetryPolicy needs "type":"CUSTOMIZED""#))
        }
        _ => Ok(policy),
    }
}

/// A field of `typed`, at any depth, that has a value but is not in `read`.
fn unread_field<'a>(typed: &'a Value, read: &Value) -> Option<&'a str> {
    let mut given = typed.as_object()?.iter().filter(|(_, value)| !value.is_null());
    given.find_map(|(name, value)| read.get(name).map_or(Some(name.as_str()), |read| unread_field(value, read)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_is_refused_if_a_part_of_it_would_be_ignored() {
        for (text, refusal) in [
            (r#"{"type":"CUSTOMIZED","customizedRetryPolicy":{"next":[1]},"exponentialRetryPolicy":null}"#, ""),
            (r#"{"type":"EXPONENTIAL","customizedRetryPolicy":{},"exponentialRetryPolicy":{"max":9}}"#, ""),
            (r#"{"type":"EXPONENTIAL"}"#, ""),
            (r#"{"customizedRetryPolicy":{"nxt":[5000]}}"#, r#"unknown field "nxt""#),
            (r#"{"typ":"EXPONENTIAL"}"#, r#"unknown field "typ""#),
            (r#"{"exponentialRetryPolicy":{}}"#, r#"exponentialRetryPolicy needs "type":"EXPONENTIAL""#),
            (
                r#"{"type":"EXPONENTIAL","customizedRetryPolicy":{}}"#,
                r#"customizedRetryPolicy needs "type":"CUSTOMIZED""#,
            ),
        ] {
            assert_eq!(parse(text).err().map(|error| error.to_string()).unwrap_or_default(), refusal, "{text}");
        }
    }
}
