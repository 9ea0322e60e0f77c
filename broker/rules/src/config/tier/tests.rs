use crate::config::tests::{load, refusal};

const SECRET: &str = "hunter2";

#[test]
fn only_the_url_turns_the_tier_on() {
    for (text, is_on) in [
        ("", false),
        ("objectStoreEndpoint=meant-for-another-broker", false),
        ("tieredStoreUrl=file:///mnt/tier", true),
        ("tieredStoreUrl=s3://bucket/prefix?region=eu-west-1", true),
        ("tieredStoreUrl=s3://bucket/prefix\nobjectStoreEndpoint=https://s3.example:9000", true),
    ] {
        assert_eq!(load(text).tier.is_on(), is_on, "{text}");
    }
}

#[test]
fn a_wrong_location_is_named_without_its_secret() {
    for (text, named) in [
        ("tieredStoreUrl=/mnt/tier", "must be s3://BUCKET/PREFIX"),
        ("tieredStoreUrl=s3://id:hunter2@bucket/x", "must not hold credentials"),
        ("tieredStoreUrl=s3://bucket/x?secretKey=hunter2", "takes only the options"),
        (
            "tieredStoreUrl=s3://bucket\nobjectStoreEndpoint=127.0.0.1:1\nobjectStoreSecretKey=hunter2",
            "objectStoreEndpoint",
        ),
    ] {
        let refused = refusal(text);
        assert!(refused.contains(named) && !refused.contains(SECRET), "{refused}");
    }
}
