use super::*;

/// Hosts are letters. All are sound, and the first is the master.
fn survey(voters: &str, joining: &str) -> Survey {
    let mut survey = Survey { master_seconds: 60, ..Survey::default() };
    for (number, host) in (0..).zip(voters.chars().chain(joining.chars())) {
        let list = if voters.contains(host) { &mut survey.members.voters } else { &mut survey.members.joining };
        list.insert(host.into(), number);
        survey.controllers.insert(host.into(), ControllerState::Current);
        let replica = Replica {
            id: number as i64 + 1,
            log_end: Some(900),
            is_master: number == 0,
            may_be_elected: true,
            is_in_sync: true,
            is_incomplete: false,
        };
        survey.replicas.insert(host.into(), replica);
    }
    survey
}

impl Survey {
    fn with(mut self, host: &str, edit: impl FnOnce(&mut Replica)) -> Self {
        edit(self.replicas.get_mut(host).unwrap());
        self
    }

    fn with_controller(mut self, host: &str, state: ControllerState) -> Self {
        self.controllers.insert(host.into(), state);
        self
    }

    fn behind(self, host: &str) -> Self {
        self.with(host, |it| (it.log_end, it.may_be_elected, it.is_in_sync) = (Some(5), false, false))
    }

    fn down(self, host: &str) -> Self {
        self.behind(host).with(host, |it| it.log_end = None).with_controller(host, ControllerState::Silent("no".into()))
    }

    fn next(&self, add: &str, remove: &str) -> Result<Step, Refusal> {
        next_step(self, &change(add, remove))
    }

    #[track_caller]
    fn assert_blocked(&self, add: &str, remove: &str, words: &str) {
        let step = self.next(add, remove);
        assert!(matches!(&step, Ok(Step::Report(Progress::Blocked(why))) if why.contains(words)), "{step:?}");
    }

    #[track_caller]
    fn assert_voters(&self, add: &str, remove: &str, voters: &str) {
        let step = self.next(add, remove);
        let is_expected = |ids: &BTreeMap<String, u64>| String::from_iter(ids.keys().cloned()) == voters;
        assert!(matches!(&step, Ok(Step::SetVoters(ids)) if is_expected(ids)), "{step:?}");
    }
}

fn change(add: &str, remove: &str) -> NodeChange {
    NodeChange {
        add: add.chars().map(String::from).collect(),
        remove: remove.chars().map(String::from).collect(),
        may_commit: true,
        route_wait_seconds: 35,
        ..NodeChange::default()
    }
}

fn under_way(text: &str) -> Result<Step, Refusal> {
    Ok(Step::Report(Progress::UnderWay(text.to_owned())))
}

#[test]
fn a_new_node_counts_only_after_it_has_copied() {
    assert_eq!(survey("abc", "").down("c").next("d", "c"), Ok(Step::Enrol(vec!["d".into()])));
    let joining = survey("abc", "d").down("c");
    joining.clone().down("d").assert_blocked("d", "c", "the controller of d does not respond");
    joining.clone().with_controller("d", ControllerState::LacksLog).assert_blocked("d", "c", "lacks the Raft log");
    joining.clone().with_controller("d", ControllerState::LacksHeartbeats).assert_blocked("d", "c", "does not hear");
    joining.clone().with("d", |it| it.log_end = None).assert_blocked("d", "c", "no broker runs");
    assert_eq!(joining.clone().behind("d").next("d", "c"), under_way("d has the commit log up to offset 5 of 900"));
    let incomplete = joining.clone().with("d", |it| it.is_incomplete = true);
    assert_eq!(incomplete.next("d", "c"), under_way("d still lacks data that the master has"));
    incomplete.with("a", |it| it.is_incomplete = true).assert_voters("d", "c", "abd");

    let mut held = change("d", "c");
    held.may_commit = false;
    assert_eq!(next_step(&joining, &held), Ok(Step::Report(Progress::Ready)));
    joining.assert_voters("d", "c", "abd");
}

#[test]
fn a_running_node_leaves_only_if_all_that_stay_are_in_sync() {
    survey("abcde", "").assert_voters("", "de", "abc");
    survey("abcde", "").down("b").assert_blocked("", "de", "b is not in sync, so the group still needs d");
    survey("abc", "").behind("b").assert_blocked("d", "c", "b is not in sync");
    let incomplete = survey("abcd", "").with("b", |it| it.is_incomplete = true);
    assert_eq!(incomplete.next("", "d"), under_way("b still lacks data that d has"));
    survey("abcde", "").down("b").down("e").assert_voters("", "e", "abcd");
}

#[test]
fn a_node_that_is_down_leaves_only_if_nothing_depends_on_it() {
    survey("abcd", "").down("a").assert_blocked("", "a", "a may have the only copy");
    survey("abcd", "").down("d").with("d", |it| it.may_be_elected = true).assert_blocked("", "d", "still in the Sync");
    survey("abcde", "").down("b").down("c").down("e").assert_blocked("", "e", "no majority without b, c");
}

#[test]
fn a_master_hands_over_before_it_leaves() {
    assert_eq!(survey("abc", "def").next("def", "abc"), Ok(Step::HandOver { host: "d".into(), id: 4 }));
    let after = survey("abc", "def").with("a", |it| it.is_master = false).with("d", |it| it.is_master = true);
    after.assert_voters("def", "abc", "def");
    let at_once = Survey { master_seconds: 34, ..after };
    assert_eq!(at_once.next("def", "abc"), under_way("clients get 35 s to learn of the last election"));
    Survey { master_seconds: 0, ..survey("abc", "d").down("c") }.assert_voters("d", "c", "abd");
}

#[test]
fn an_addition_can_be_cancelled_and_does_not_disturb_another() {
    let joining = survey("abc", "de").down("c").behind("d");
    assert_eq!(joining.next("", "d"), Ok(Step::Dismiss([("d".into(), 3)].into())));
    joining.assert_voters("e", "c", "abe");
}

#[test]
fn a_member_takes_over_before_a_new_node() {
    assert_eq!(survey("axy", "d").next("d", "a"), Ok(Step::HandOver { host: "x".into(), id: 2 }));
}

#[test]
fn the_second_of_two_replacements_is_refused_at_every_step_of_the_first() {
    assert_eq!(survey("abc", "d").next("e", "c"), Err(Refusal::OtherAddition("d".into())));
    let mut after = survey("abd", "");
    after.members.former.insert("c".into());
    let (members, text) = (|| "a, b, d".to_owned(), str::to_owned);
    assert_eq!(
        after.next("e", "c"),
        Err(Refusal::RemovedByOther { old: text("c"), new: text("e"), members: members() })
    );
    assert_eq!(after.next("d", "b"), Err(Refusal::AddedByOther { old: text("b"), new: text("d"), members: members() }));
    assert_eq!(after.next("d", "c"), Ok(Step::Report(Progress::Done)), "the first can be repeated");
}

#[test]
fn a_host_that_is_being_added_can_be_replaced() {
    assert_eq!(survey("abc", "d").next("e", "d"), Ok(Step::Enrol(vec!["e".into()])));
    survey("abc", "de").assert_voters("e", "d", "abce");
    assert_eq!(survey("abce", "d").next("e", "d"), Ok(Step::Dismiss([("d".into(), 4)].into())));
}

#[test]
fn a_change_commits_only_for_the_members_that_were_checked() {
    let mut five = survey("abcde", "");
    five.members.version = 8;
    let step = |version| next_step(&five, &NodeChange { checked_version: Some(version), ..change("", "e") });
    assert_eq!(step(7), Ok(Step::Report(Progress::Ready)));
    assert!(matches!(step(8), Ok(Step::SetVoters(_))));
}

#[test]
fn a_change_is_done_once_the_removed_broker_has_left() {
    let mut after = survey("abdc", "");
    after.members.voters.remove("c");
    after.members.former.insert("c".into());
    after.assert_blocked("d", "c", "its broker has not left yet");
    after.replicas.remove("c");
    assert_eq!(after.next("d", "c"), Ok(Step::Report(Progress::Done)));
}

#[test]
fn impossible_changes_are_refused() {
    let three = survey("abc", "");
    assert_eq!(three.next("c", "c"), Err(Refusal::Both("c".into())));
    assert_eq!(three.next("d", "x"), Err(Refusal::Unknown { host: "x".into(), members: "a, b, c".into() }));
    assert_eq!(three.next("", "c"), Err(Refusal::TooFew(2)));
    assert_eq!(three.next("defghijklmnop", ""), Err(Refusal::TooMany));
}
