//! Finding, exporting and importing messages.
use super::*;
use crate::common::files::{marked, utf16};
use crate::common::tool;
use std::process::Stdio;
use uringmq_kit::{Message, send_ext, send_field, with_fields};
use uringmq_proto::codes::request;

/// Runs `admin find` on the topic `Many` until no cursor is returned, and returns the bodies of each page.
fn pages(server: &Server, flags: &[&str]) -> Vec<Vec<String>> {
    let mut all = Vec::new();
    let mut cursor: Vec<String> = Vec::new();
    for _ in 0..50 {
        let page = command(server, "find -t Many --json").args(flags).args(&cursor).run().json();
        all.push(column(&page["messages"], "body").into_iter().map(str::to_owned).collect());
        let Some(next) = page["cursor"].as_str() else { return all };
        cursor = vec!["--cursor".to_owned(), next.to_owned()];
    }
    panic!("the pages do not end");
}

#[test]
fn pages_cover_a_topic_in_both_directions_and_a_search_is_bounded() {
    let (server, mut client) = start("find", "");
    create(&server, &mut client, "Many", 3);
    let bodies = Vec::from_iter((0..350).map(|number| format!("body {number}.")));
    for (number, body) in bodies.iter().enumerate() {
        client.sent("Many", (number * number % 5 % 3) as i32, &props(&[("n", &number.to_string())]), body.as_bytes());
    }
    assert_eq!(pages(&server, &["-l", "100", "--from", "1h"]).concat(), bodies);
    assert_eq!(pages(&server, &["-l", "33"]).concat(), Vec::from_iter(bodies.iter().rev().cloned()));
    assert_eq!(pages(&server, &["--body", "dy 7.", "--scan", "200"]), [vec![], vec!["body 7.".to_owned()]]);
    assert_eq!(pages(&server, &["--sql", "n > 100 AND n < 103"]).concat(), ["body 102.", "body 101."]);
    assert_eq!(pages(&server, &["--to", "1h"]), [[""; 0]]);
    assert!(run(&server, "find -t Many").stderr.contains("330 are left; continue with --cursor broker-a@"));
    assert_has(&refusal(&server, "find -t Many --cursor x"), "cursor is invalid");
    for (flag, named) in [("--sql n>", "SQL92"), ("--charset latin9000", "--charset")] {
        assert!(misuse(&server, &format!("find -t Many {flag}")).contains(named), "{flag}");
    }
}

#[test]
fn bodies_are_shown_as_json_hex_gbk_and_bytes_and_new_ones_live() {
    let (server, mut client) = start("views", "");
    let gbk = b"\xb6\xa9\xb5\xa5 7";
    client.sent("T", 0, &props(&[("UNIQ_KEY", "gbk")]), gbk);
    client.sent("T", 0, &props(&[("UNIQ_KEY", "json")]), br#"{"a":[12345678901234567890123]}"#);
    let view = |id: &str, view: &str| {
        let mut find = command(&server, &format!("find -t T -i {id} --view {view}"));
        until("the index", || Some(find.output().unwrap()).filter(|done| done.status.success())).stdout
    };
    assert!(text(&view("json", "json")).ends_with("{\n  \"a\": [\n    12345678901234567890123\n  ]\n}\n"));
    assert!(text(&view("gbk", "hex")).contains("00000000  b6 a9 b5 a5 20 37 ") && view("gbk", "raw") == gbk);
    assert_eq!(column(&admin(server.namesrv, "find -t T --body 订单 --charset GBK")["messages"], "body"), ["订单 7"]);
    assert_eq!(admin(server.namesrv, "queryMsgById -t T -i gbk -f GBK")[0]["body"], "订单 7");
    let mut tail = command(&server, "find -t T -f -l 1 --tag new --view raw").stdout(Stdio::piped()).spawn().unwrap();
    assert!(eventually(|| {
        for tag in ["old", "new"] {
            client.sent("T", 0, &props(&[("TAGS", tag)]), tag.as_bytes());
        }
        tail.try_wait().unwrap().is_some()
    }));
    assert_eq!(tail.wait_with_output().unwrap().stdout, b"new");
}

/// What an import must keep: the body, the system flags and the properties.
type Content = (Vec<u8>, i32, Vec<String>);

/// Returns the contents of each queue.
fn contents(client: &mut Client, topic: &str) -> Vec<Vec<Content>> {
    let content = |message: Message| {
        let mut properties = Vec::from_iter(message.properties.split('\u{2}').map(str::to_owned));
        properties.sort();
        (message.body, message.sys_flag, properties)
    };
    (0..4).map(|queue| client.stored_messages(topic, queue).into_iter().map(content).collect()).collect()
}

fn copy_both_ways(count: usize) {
    let (mut server, mut client) = start(&format!("transfer-{count}"), "");
    for topic in ["From", "Live", "Stored"] {
        create(&server, &mut client, topic, 4);
    }
    let mut random = fastrand::Rng::with_seed(51);
    for number in 0..count {
        let body = match number % 4 {
            0 => format!("{{\"n\":{number},\"text\":\"<b>订单\\n\"}}").into_bytes(),
            1 => "line\r\nbreak\0\u{feff}".into(),
            _ => Vec::from_iter((0..random.usize(1..300)).map(|_| random.u8(..))),
        };
        let (id, keys) = (format!("id{number}"), format!("k{} 键", number % 7));
        let all = [
            ("UNIQ_KEY", id.as_str()),
            ("KEYS", &keys),
            ("TAGS", "标签"),
            ("quote", "a\"b\\c\n"),
            ("__SHARDINGKEY", "s"),
        ];
        let has_group = number % 5 == 4;
        let queue = if has_group { uringmq_proto::sharding::queue_of("s", 4) } else { random.usize(0..4) };
        let (queue, properties) = (queue.to_string(), props(&all[..1 + number % 5]));
        // The flag 1 marks a compressed body, which must stay as it is.
        let sys_flag = if number % 4 == 3 { "1" } else { "0" };
        client.ok(
            request::SEND_MESSAGE_V2,
            &with_fields(send_ext("From", &queue, &properties, "0"), &[(send_field::SYS_FLAG, sys_flag)]),
            &body,
        );
    }
    let (peak_kib, exported) = with_peak(command(&server, "export -t From -o live.jsonl --json"));
    assert!(
        exported["exported"] == count && refusal(&server, "export -t From -o live.jsonl").contains("exists already")
    );
    assert!(server.stop().success());
    let mut export = tool::command("store export --topic From -o stored.jsonl -c");
    export.arg(server.conf_path()).arg(server.store()).current_dir(&server.dir).run().succeeds();
    server.start_stopped();
    for (file, topic) in [("live.jsonl", "Live"), ("stored.jsonl", "Stored")] {
        await_route(&server, topic);
        let (import_kib, imported) = with_peak(command(&server, &format!("import {file} -t {topic} --json")));
        println!("{imported}; {peak_kib} KiB for the export, {import_kib} KiB for the import");
        let mut client = server.client();
        assert!(
            imported["imported"] == count && contents(&mut client, topic) == contents(&mut client, "From"),
            "{file}"
        );
    }
}

#[test]
fn both_exports_are_imported_unchanged() {
    copy_both_ways(600);
}

#[test]
#[ignore = "takes minutes; ./test.sh bulk runs it"]
fn a_hundred_thousand_messages_are_exported_and_imported() {
    copy_both_ways(100_000);
}

#[test]
fn an_import_is_the_same_with_a_mark_and_as_utf16_and_refuses_other_encodings() {
    let (server, _client) = start("import-encodings", "");
    let text = "{\"body\":\"订单\"}\n{\"body\":\"\u{a05}😀\"}\n";
    let import = |bytes: &[u8]| {
        std::fs::write(server.dir.join("in"), bytes).unwrap();
        run(&server, "import in -t T")
    };
    import(&utf16(text, u16::to_le_bytes)).fails_with("line 1: it has a zero byte");
    import(b"{\"body\":\"\xb6\xa9\xb5\xa5\"}\r\n").fails_with("line 1: byte 10 is not UTF-8");
    for bytes in marked(text).into_iter().chain([text.into()]) {
        import(&bytes).succeeds();
    }
    let mut bodies = Vec::from_iter(run(&server, "consume -t T").succeeds().lines().map(str::to_owned));
    bodies.sort();
    assert_eq!(bodies, [["\u{a05}😀"; 4], ["订单"; 4]].concat());
}

#[test]
fn a_bad_line_is_reported_by_number_before_anything_is_sent() {
    let (server, mut client) = start("bad-lines", "maxMessageSize=2048");
    let write = |last: &str| {
        std::fs::write(server.dir.join("in"), format!("\u{feff}{{\"body\":\"a\"}}\r\n\r\n{last}")).unwrap()
    };
    for (line, why) in [
        ("{\"body\":", "ends within its object"),
        ("{}", "one of body and bodyBase64"),
        (r#"{"bodyBase64":"*"}"#, "bodyBase64"),
        (r#"{"body":"b","properties":{"a":"\u0001"}}"#, "the property \"a\""),
        (r#"{"body":"b","queue":-1}"#, "queue is -1; expected an integer from 0 to 65535"),
        (r#"[{"body":"b"}]"#, "a JSON array, but each line must be one JSON object; convert the file with jq"),
        (r#"{"body":"b","tag":"paid"}"#, "the field 'tag' is unknown"),
        (r#"{"body":"b","body":"c"}"#, "body is given twice"),
        (r#"{"body":"b","properties":{"n":7}}"#, "the property n is 7; expected text"),
        (r#"{"body":"b","tags":"x","properties":{"TAGS":"y"}}"#, "both 'x' and 'y'"),
    ] {
        write(line);
        let said = refusal(&server, "import in -t T");
        assert!(said.contains("line 3: ") && said.contains(why) && client.bounds("T", 0).1 == 0, "{said}");
    }
    assert!(refusal(&server, "import in").contains("line 1: it has no topic"));
    write(&json!({"body": "b".repeat(3000)}).to_string());
    assert!(refusal(&server, "import in -t T").contains("line 3: the body has 3000 bytes, limit 2048"));
    assert!(refusal(&server, "import in -t T --from-line 9").contains("beyond the last line, 3"));
    write(r#"{"body":"b","properties":{"INNER_NUM":"2"}}"#);
    assert!(refusal(&server, "import in -t T").contains("imported before it: 1; resume with --from-line 3"));
    write(r#"{"body":"b"}"#);
    run(&server, "import in -t T --from-line 3").succeeds();
    assert_eq!(run(&server, "consume -t T").succeeds(), "a\nb\n");
}
