//! Builds the header fields of requests, and reads those of responses.
use uringmq_proto::command::OwnedCommand;

type Fields<'a> = Vec<(&'a str, &'a str)>;

/// Adds `more` to `fields`, replacing fields of the same name.
pub fn with_fields<'a>(mut fields: Fields<'a>, more: &[(&'a str, &'a str)]) -> Fields<'a> {
    fields.retain(|(name, _)| more.iter().all(|(given, _)| given != name));
    fields.extend_from_slice(more);
    fields
}

/// The header fields of `UPDATE_AND_CREATE_TOPIC`. `more` adds or replaces fields.
pub fn topic_ext<'a>(topic: &'a str, queues: &'a str, more: &[(&'a str, &'a str)]) -> Fields<'a> {
    let fields = vec![
        ("topic", topic),
        ("defaultTopic", "TBW102"),
        ("readQueueNums", queues),
        ("writeQueueNums", queues),
        ("perm", "6"),
        ("topicFilterType", "SINGLE_TAG"),
        ("topicSysFlag", "0"),
        ("order", "false"),
    ];
    with_fields(fields, more)
}

/// The value of a numeric header field, which must be present.
pub fn number_field(command: &OwnedCommand, name: &str) -> i64 {
    command.get(name).and_then(|text| text.parse().ok()).unwrap_or_else(|| panic!("no number {name}: {command:?}"))
}

/// Asserts that the response has this code, and a remark that contains `text`.
#[track_caller]
pub fn assert_remark(response: &OwnedCommand, code: i32, text: &str) {
    let says_so = response.remark.as_ref().is_some_and(|remark| remark.contains(text));
    assert!(response.code == code && says_so, "expected {code} with {text:?}: {response:?}");
}
