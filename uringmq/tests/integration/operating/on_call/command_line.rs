//! What a person at a terminal gets, and what a script: questions, statuses, refusals, `top` and completion.
use super::*;
use crate::common::security::ACL;
use crate::common::{terminal, tool};
use std::io::Write;
use std::os::fd::AsRawFd;
use uringmq_kit::{free_port, wait_for};

/// Runs a command at a terminal, and answers its question. Returns what preceded that, and the exit status.
fn answer(server: &Server, line: &str, typed: &str) -> (String, Option<i32>) {
    let (mut user, terminal) = terminal::open(80, 24);
    let [input, output] = [(); 2].map(|()| terminal.try_clone().unwrap());
    let mut child = command(server, line).stdin(input).stdout(output).stderr(terminal).spawn().unwrap();
    let shown = terminal::read_until(&user, "[y/N] ");
    user.write_all(typed.as_bytes()).unwrap();
    (shown, child.wait().unwrap().code())
}

/// Writes a file with the credentials of the super user, and returns the flag that names it.
fn as_root(server: &Server) -> &'static str {
    std::fs::write(server.dir.join("root.yml"), "accessKey: root\nsecretKey: root-s3cret\n").unwrap();
    "--credentials root.yml"
}

#[test]
fn a_deletion_asks_at_a_terminal_and_not_in_a_script() {
    let (server, mut client) = start("deletion-question", "");
    client.send_many("T", 0, "", 3);
    assert_has(&notes(&server, "deleteTopic -t T --dry-run"), "would delete topic T from cluster DefaultCluster");
    let (shown, status) = answer(&server, "deleteTopic -t T", "\n");
    assert!(shown.contains("stored messages: 3") && shown.contains("had sends in the last minute"), "{shown}");
    assert_eq!((status, client.has_topic("T")), (Some(1), true));
    assert_eq!((answer(&server, "deleteTopic -t T", "y\n").1, client.has_topic("T")), (Some(0), false));

    // A script may inherit the terminal's input.
    let (_user, terminal) = terminal::open(80, 24);
    create(&server, &mut client, "U", 1);
    command(&server, "deleteTopic -t U").stdin(terminal.try_clone().unwrap()).run().succeeds();
    create(&server, &mut client, "V", 1);
    command(&server, "deleteTopic -t V --yes").stdin(terminal.try_clone().unwrap()).stderr(terminal).run().succeeds();
    assert!(!client.has_topic("U") && !client.has_topic("V"));
}

#[test]
fn groups_users_and_policies_are_deleted_like_topics() {
    let server = Server::start("on-call-deletion-siblings", ACL);
    let root = as_root(&server);
    wait_for("the registration", || run(&server, &format!("updateSubGroup -g g {root}")).is_success());
    let create_user = format!("createUser -u app -p app-s3cret {root}");
    notes(&server, &create_user);
    assert!(refusal(&server, &create_user).ends_with(": this user exists already; change it with updateUser\n"));
    notes(&server, &format!("createAcl -s User:app -r Topic:Orders -a Pub -d Allow {root}"));
    for (deletion, query, row) in [
        ("deleteSubGroup -g g", "getConsumerConfig -g g", "retryMaxTimes"),
        ("deleteAcl -s User:app", "getAcl -s User:app", "Topic:Orders"),
        ("deleteUser -u app", "listUser", "app"),
    ] {
        let deletion = format!("{deletion} {root}");
        let exists = || run(&server, &format!("{query} {root}")).stdout.contains(row);
        assert_has(&notes(&server, &format!("{deletion} --dry-run")), "would delete");
        assert_eq!((answer(&server, &deletion, "n\n").1, exists()), (Some(1), true), "{deletion}");
        assert_eq!((answer(&server, &deletion, "yes\n").1, exists()), (Some(0), false), "{deletion}");
    }
}

#[test]
fn a_send_says_once_that_it_has_created_its_topic() {
    let (server, _) = start("send-creates", "");
    let created = |topic| format!("warning: topic {topic} did not exist, and was created with default settings\n");
    assert_eq!(notes(&server, "produce -t Greetinsg a b c"), created("Greetinsg"));
    assert_eq!(notes(&server, "produce -t Greetinsg d"), "");
    assert_eq!(notes(&server, "sendMessage -t Ordres -p a"), created("Ordres"));
}

#[test]
fn a_list_of_keys_finds_the_messages_of_each() {
    let (server, mut client) = start("key-lists", "");
    for keys in ["key-a", "key-b", "key-a key-b", "key-a,key-b", "key-c"] {
        client.sent("T", 0, &props(&[("KEYS", keys)]), b"x");
    }
    let found = admin(server.namesrv, "find -t T -k key-a,key-b --oldest-first");
    assert_eq!(column(&found["messages"], "keys"), ["key-a", "key-b", "key-a key-b", "key-a,key-b"]);
    assert_eq!(run(&server, "export -t T -k key-a,key-b").succeeds().lines().count(), 4);
    assert_eq!(admin(server.namesrv, "queryMsgByKey -t T -k key-a,key-b").as_array().unwrap().len(), 4);
}

#[test]
fn all_copies_of_an_id_are_shown_beyond_the_limit_of_a_query() {
    let (server, mut client) = start("many-copies", "");
    for number in 0..40 {
        client.sent("T", 0, &props(&[("UNIQ_KEY", "same")]), format!("copy {number}").as_bytes());
        client.sent("T", 0, &props(&[("KEYS", "same")]), b"no copy");
    }
    let copies = admin(server.namesrv, "queryMsgByUniqueKey -t T -i same -a");
    assert_eq!(column(&copies, "body"), Vec::from_iter((0..40).map(|number| format!("copy {number}"))));
    assert_has(&notes(&server, "queryMsgByUniqueKey -t T -i same"), "39 later copies");
}

#[test]
fn values_are_taken_as_typed_or_refused_in_plain_words() {
    let (server, _) = start("typed-values", "");
    admin(server.namesrv, "updateTopic -t T -a message.type=fifo");
    assert_eq!(admin(server.namesrv, "getTopicConfig -t T")[0]["config"]["attributes"]["message.type"], "FIFO");
    for (key, typed, stored) in [("fileReservedTime", "7d", "168"), ("maxMessageSize", "8MiB", "8388608")] {
        admin(server.namesrv, &format!("updateBrokerConfig -k {key} -v {typed}"));
        assert_eq!(admin(server.namesrv, "getBrokerConfig")[server.broker.to_string()][key], stored);
    }
    for (line, words) in [
        ("updateTopic -t T -a message.type=ordered", "value must be one of"),
        ("updateTopic -t T -a cleanup.policy=compaction", "only the creation of a topic can set"),
        ("updateBrokerConfig -k fileReservedTime -v 90m", "not a whole number of hours"),
        ("updateBrokerConfig -k fileReservedTime -v soon", "fileReservedTime = 'soon'"),
    ] {
        let said = refusal(&server, line);
        assert!(said.contains(words) && !said.contains("SYSTEM_ERROR"), "{said}");
    }
}

#[test]
fn the_status_tells_a_misuse_and_an_unreachable_server_from_a_refusal() {
    let (server, _) = start("statuses", "");
    let (up, down) = (server.namesrv, format!("127.0.0.1:{}", free_port()));
    for (line, status) in [
        (format!("admin topicStatus -t Missing -n {up}"), 1),
        (format!("admin topicStatus -t Missing -n {down};{up}"), 1),
        (format!("admin doctor -n {down}"), 1),
        (format!("admin topicStatus -n {up}"), 2),
        (format!("admin noSuchCommand -n {up}"), 2),
        (format!("admin updateTopic -t T -r many -n {up}"), 2),
        ("store check".to_owned(), 2),
        (format!("admin topicStatus -t T -n {down}"), 3),
        (format!("admin produce -t T hello -n {down}"), 3),
        (format!("admin getBrokerConfig -b {down} -n {up}"), 3),
    ] {
        let ran = tool::run(&line);
        assert_eq!(ran.code, Some(status), "{ran:?}");
    }
}

#[test]
fn top_fits_its_terminal_until_q_is_pressed() {
    const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";
    let (server, mut client) = start("top", "");
    client.create_group("order-fulfilment");
    for topic in (0..10).map(|number| format!("payments-of-region-{number}")) {
        client.create_topic(&topic, 1);
        client.send_many(&topic, 0, "", 2);
        client.commit("order-fulfilment", &topic, 0, 1);
    }
    let (mut user, terminal) = terminal::open(100, 30);
    let [input, output] = [(); 2].map(|()| terminal.try_clone().unwrap());
    let mut top = command(&server, "top -i 1 -c 600").stdin(input).stdout(output).spawn().unwrap();
    let screen = [(); 2].map(|()| terminal::read_until(&user, CLEAR_SCREEN))[1].replace(CLEAR_SCREEN, "");
    user.write_all(b"q").unwrap();
    assert!(until("the end of top", || top.try_wait().unwrap()).success());

    assert!(screen.lines().count() < 30 && screen.lines().all(|line| line.chars().count() <= 100), "{screen}");
    assert!(!screen.contains('…'), "no figure is cut off: {screen}");
    for part in ["broker-a", "DISK BYTES", "LAG", "order-fulfilment"] {
        assert_has(&screen, part);
    }
    // SAFETY: All zeros are a valid `termios`, and the pointer outlives the call.
    let modes = unsafe {
        let mut settings: libc::termios = std::mem::zeroed();
        libc::tcgetattr(terminal.as_raw_fd(), &mut settings);
        settings.c_lflag
    };
    assert_ne!(modes & libc::ECHO, 0, "the terminal is restored");
}

/// What bash offers for the last word of `line`, with the script of `uringmq completions bash`.
fn completed(server: &Server, line: &str) -> Vec<String> {
    const SCRIPT: &str = r#"uringmq() { "$0" "$@"; }
        source <(uringmq completions bash)
        COMP_WORDS=(uringmq admin "$@") COMP_CWORD=$(($# + 1))
        $(complete -p uringmq | sed 's/.*-F \([^ ]*\).*/\1/') uringmq "${COMP_WORDS[-1]}"
        printf '%s\n' "${COMPREPLY[@]}""#;
    let mut bash = Command::new("bash");
    // bash splits words at colons too.
    bash.args(["-c", SCRIPT]).arg(&server.binary).args(line.replace(':', " : ").split(' '));
    let ran = bash.current_dir(&server.dir).run();
    assert_eq!(ran.stderr, "");
    ran.stdout.split_whitespace().map(str::to_owned).collect()
}

#[test]
fn tab_completes_topics_groups_keys_and_files() {
    let (server, mut client) = start("completion", "");
    create(&server, &mut client, "Orders", 1);
    client.create_group("billing");
    as_root(&server);
    let offered = |line: &str| completed(&server, &format!("-n {} {line}", server.namesrv));
    assert_eq!(offered("consumerPr"), ["consumerProgress"]);
    assert_eq!(offered("consume -t "), ["Orders", "T"]);
    assert_eq!(offered("dlq list -g bi"), ["billing"]);
    assert_eq!(offered("updateBrokerConfig -k fileReservedT"), ["fileReservedTime"]);
    assert_eq!(offered("updateNamesrvConfig -k orderM"), ["orderMessageEnable"]);
    assert_eq!(offered("lag --credentials ro"), ["root.yml"]);
    assert_eq!(offered("lag --user root -t "), [""; 0], "no password is asked for");
    assert_eq!(completed(&server, &format!("-n 127.0.0.1:{} lag -t ", free_port())), [""; 0]);
}
