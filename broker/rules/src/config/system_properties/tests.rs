use crate::config::tests::{refusal, value, warnings};

#[test]
fn a_property_sets_its_key_unless_that_is_given() {
    for (property, key, implied, written) in [
        ("rocketmq.broker.diskSpaceWarningLevelRatio=0.8", "diskSpaceWarningLevelRatio", "80", "70"),
        ("rocketmq.broker.diskSpaceCleanForciblyRatio=0.57", "diskSpaceCleanForciblyRatio", "57", "84"),
        ("rocketmq.broker.diskSpaceCleanForciblyRatio=1", "diskSpaceCleanForciblyRatio", "85", "84"),
        ("rocketmq.namesrv.addr=a:1;b:2", "namesrvAddr", "a:1;b:2", "c:3"),
        ("rocketmq.namesrv.domain=names.example", "rmqAddressServerDomain", "names.example", "other.example"),
        ("rocketmq.namesrv.domain.subgroup=east", "rmqAddressServerSubGroup", "east", "west"),
    ] {
        assert_eq!(value(property, key), implied, "{property}");
        let both = format!("{key}={written}\n{property}");
        assert_eq!(value(&both, key), written, "{both}");
        assert!(warnings(&both)[0].contains(&format!("has no effect, because {key} is given")), "{both}");
    }
}

#[test]
fn an_invalid_property_is_refused_under_its_own_name() {
    for (property, text, why) in [
        ("rocketmq.broker.diskSpaceWarningLevelRatio", "89", "is not a fraction from 0 to 1"),
        ("rocketmq.broker.diskSpaceWarningLevelRatio", "-0.1", "is not a fraction from 0 to 1"),
        ("rocketmq.broker.diskSpaceCleanForciblyRatio", "80%", "is not a fraction from 0 to 1"),
        ("rocketmq.broker.diskSpaceCleanForciblyRatio", "NaN", "is not a fraction from 0 to 1"),
        ("rocketmq.namesrv.addr", "a", "without a port"),
    ] {
        let refused = refusal(&format!("{property}={text}"));
        assert!(refused.contains(&format!("line 1: {property} = '{text}'")) && refused.contains(why), "{refused}");
    }
}
