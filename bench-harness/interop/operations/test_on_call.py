"""The tasks of an incident in the console. uringmq/tests/integration/operating/on_call does them by `uringmq admin`."""

import json
import re

from pages import MARKUP, assert_no_markup, dialog, download, log_in, picture, press, row, status, tile, visit
from playwright.sync_api import expect
from support import BROKER, REPO, admin, create, produce, run, stream, text, until
from traffic import HEARTBEAT, Broker


def test_too_few_replicas_and_a_dead_master_lead_the_first_page(page, servers):
    console = servers.start("master", "brokerRole=SYNC_MASTER", "inSyncReplicas=1", command="standalone")
    servers.start("other", "brokerName=broker-b")
    until("both brokers", lambda: len(servers.admin("clusterList")) == 2)
    servers.create("Orders")
    servers.processes["other"].kill()
    visit(page, "overview", console)
    expect(page.locator("#checks .fault")).to_contain_text(["has 1 of 2 replicas in sync"])
    expect(page.locator("#checks .fault")).to_contain_text(["has been missing"])
    expect(tile(page, "Brokers ready")).to_have_text("1 of 2")
    picture(page, "unwell")
    visit(page, "messages?topic=Orders", console)
    expect(page.locator("#problems")).to_contain_text("the result is partial: broker broker-b is missing")


def test_a_failing_group_is_explained_and_its_500_dead_letters_are_redriven_once(page, java):
    create("Invoices", 1)
    java.do("refuse", "true")
    java.do("start", "mailer", "Invoices")
    sent = [message["id"] for message in produce("Invoices", 500)]
    visit(page, "group?name=mailer")
    expect(tile(page, "Dead letters, not redriven")).to_have_text("500")
    expect(page.locator("#findings")).to_contain_text(re.compile(r"The group failed \d+ % of its deliveries"))
    picture(page, "failing")
    until("the route of the dead letters", lambda: run("topicRoute", "-t", "%DLQ%mailer").returncode == 0)
    visit(page, f"messages?topic=Invoices&id={sent[0]}")
    expect(row(page, "mailer")).to_contain_text("dead letter")

    java.do("refuse", "false")
    visit(page, "dead-letters?group=mailer")
    log_in(page)
    assert len(download(page, page, "Export").read_text().splitlines()) == 500
    press(page, "Redrive all that match")
    expect(dialog(page)).to_contain_text("Redrive 500 dead letters?")
    picture(page, "redrive")
    press(dialog(page), "Redrive")
    expect(status(page)).to_have_text("500 dead letters were redriven.")
    until("their delivery", lambda: sorted(id for group, _, id in java.got if group == "mailer") == sorted(sent))
    page.reload()
    expect(page.get_by_role("button", name="Resend again").first).to_be_visible()
    picture(page, "redriven")
    press(page, "Redrive all that match")
    expect(status(page)).to_have_text("No dead letter is left to redrive.")
    java.do("stop", "mailer")


def test_the_message_that_blocks_a_queue_is_shown(page):
    create("Stuck", 1)
    sent = produce("Stuck", 40)
    text("consume", "-t", "Stuck", "-g", "slow", "-c", 3)
    # The group has pulled more than it has committed, which counts once it has a member.
    member = Broker(BROKER, "")
    group = {"groupName": "slow", "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING", "consumeFromWhere": "CONSUME_FROM_FIRST_OFFSET"}
    subscription = {"topic": "Stuck", "subString": "*", "expressionType": "TAG"}
    with member.stream:
        member.call(HEARTBEAT, json.dumps({"clientID": "stuck", "consumerDataSet": [{**group, "subscriptionDataSet": [subscription]}]}).encode())
        visit(page, "group?name=slow")
        expect(page.locator("#blocking")).to_contain_text(sent[3]["id"])


def test_a_timer_is_recalled_and_a_transaction_is_checked_again(page, servers):
    console = servers.start("broker", "transactionTimeOut=100", "transactionCheckInterval=100", "transactionCheckMax=0", command="standalone")
    servers.create("Later")
    servers.admin("produce", "-t", "Later", "-k", MARKUP, "--property", "TIMER_DELAY_SEC=3600", "a timer")
    servers.admin("produce", "-t", "Later", "--property", "TRAN_MSG=true", "--property", "PGROUP=shop", "a half message")
    until("the discarded transaction", lambda: servers.admin("waiting", "list", "-t", "Later")["discarded"] == 1)
    servers.admin("updateBrokerConfig", "-k", "transactionCheckMax", "-v", 100000)
    visit(page, "topic?name=Later", console)
    log_in(page, "a-password")
    page.get_by_role("link", name="Waiting messages: 2").click()
    expect(page.get_by_role("cell", name=MARKUP, exact=True)).to_be_visible()
    picture(page, "waiting")
    assert_no_markup(page)
    press(page, "Recall")
    press(dialog(page), "Cancel")
    assert servers.admin("waiting", "list", "-t", "Later")["timers"] == 1
    for verb, figure, value in [("Recall", "Timers", "0"), ("Check again", "Open transactions", "1")]:
        press(page, verb)
        press(dialog(page), verb)
        expect(tile(page, figure)).to_have_text(value)


def test_messages_are_paged_searched_followed_and_viewed(page):
    create("Events", 1)
    produce("Events", 250)
    body = f'{{"id":12345678901234567890,"note":"{MARKUP}"}}'
    admin("produce", "-t", "Events", "--property", "region=eu", body)
    stream("produce", "-t", "Events", "--whole", stdin="订单已支付".encode("gbk"))
    until("the messages", lambda: admin("topicStatus", "-t", "Events")[0]["maxOffset"] == 252)
    visit(page, "messages?topic=Events&order=oldest")
    for _ in range(2):
        expect(page.get_by_role("heading", name="100 messages")).to_be_visible()
        shown = page.get_by_text(re.compile("^Page ")).inner_text()
        press(page, "Next page")
        expect(page.get_by_text(re.compile("^Page "))).not_to_have_text(shown)
    expect(page.get_by_role("heading", name="52 messages")).to_be_visible()
    page.get_by_label("SQL92").fill("region = 'eu'")
    press(page, "Search")
    shown = page.locator("#message pre")
    expect(page.get_by_label("View")).to_have_value("json")
    assert shown.inner_text() == f'{{\n  "id": 12345678901234567890,\n  "note": "{MARKUP}"\n}}'
    picture(page, "search")
    assert_no_markup(page)
    visit(page, "messages?topic=Events&body=已支付&charset=gbk")
    expect(shown).to_have_text("订单已支付")
    page.get_by_label("View").select_option("Hex")
    expect(shown).to_contain_text("00000000  b6 a9 b5 a5")
    assert download(page, page, "Download").read_bytes() == "订单已支付".encode("gbk")
    visit(page, "messages?topic=Events&order=live")
    expect(page.get_by_text("Live: the newest")).to_be_visible()
    admin("produce", "-t", "Events", "just now")
    expect(page.get_by_role("cell", name="just now")).to_be_visible()


def test_a_group_is_rewound_after_a_preview(page):
    create("Ledger", 1)
    produce("Ledger", 30)
    text("consume", "-t", "Ledger", "-g", "bookkeeping")
    visit(page, "group?name=bookkeeping")
    log_in(page)
    expect(row(page, "Ledger")).to_be_visible()
    press(page, "Reset offsets")
    dialog(page).get_by_label("To this time").fill("yesterday-ish")
    press(dialog(page), "Preview")
    expect(dialog(page).get_by_role("alert")).to_contain_text("yesterday-ish")
    dialog(page).get_by_label("To this time").fill("1h")
    press(dialog(page), "Preview")
    expect(dialog(page)).to_contain_text("At most 30 messages are delivered again, and at most 0 are skipped.")
    picture(page, "reset")
    assert admin("lag", "-t", "Ledger")[0]["lag"] == 0
    press(dialog(page), "Reset")
    expect(tile(page, "Lag")).to_have_text("30")


def test_forms_create_edit_and_send_without_resetting_other_settings(page):
    visit(page, "topics")
    log_in(page)
    press(page, "Create a topic")
    dialog(page).get_by_label("Name").fill(MARKUP)
    press(dialog(page), "Create")
    expect(dialog(page).get_by_role("alert")).not_to_be_empty()
    assert_no_markup(page)
    for label, value in [("Name", "Wide"), ("Queues to write", "16"), ("Queues to read", "16")]:
        dialog(page).get_by_label(label).fill(value)
    picture(page, "create")
    press(dialog(page), "Create")
    expect(page.get_by_role("cell", name="read, write")).to_be_visible()
    press(page, "Send a message")
    dialog(page).get_by_label("Body").fill("from a form")
    press(dialog(page), "Send")
    expect(status(page)).to_contain_text("SEND_OK")
    admin("updateSubGroup", "-g", "ordered", "-o", "true")
    for place, label, choice in [("topic?name=Wide", "Permission", "read"), ("group?name=ordered", "May consume", "no")]:
        visit(page, place)
        press(page, "Edit")
        dialog(page).get_by_label(label).select_option(label=choice)
        press(dialog(page), "Save")
        press(dialog(page), "Change")
        expect(status(page)).to_contain_text("Saved on")
    group = admin("getConsumerConfig", "-g", "ordered")[0]["config"]
    assert (group["consumeEnable"], group["consumeMessageOrderly"]) == (False, True)
    assert len(admin("topicStatus", "-t", "Wide")) == 16 and text("consume", "-t", "Wide") == "from a form\n"


def test_the_form_of_a_group_leaves_order_and_strictness_to_their_defaults(page):
    visit(page, "groups")
    log_in(page)
    press(page, "Create a group")
    dialog(page).get_by_label("Name", exact=True).fill("formed")
    press(dialog(page), "Create")
    expect(page.locator("h1")).to_have_text("formed")
    group = admin("getConsumerConfig", "-g", "formed")[0]["config"]
    assert (group["consumeMessageOrderly"], group.get("ignoresOrder"), group["attributes"]) == (False, None, {})
    press(page, "Edit")
    order = dialog(page).get_by_label("Consumes in order").locator("option:checked")
    expect(order).to_have_text("on FIFO and ordered topics")
    dialog(page).get_by_label("Refuses members").select_option(label="never")
    press(dialog(page), "Save")
    press(dialog(page), "Change")
    expect(status(page)).to_contain_text("Saved on")
    assert admin("getConsumerConfig", "-g", "formed")[0]["config"] == {**group, "attributes": {"subscription.strict": "false"}}
    admin("updateSubGroup", "-g", "formed", "-o", "false")
    press(page, "Edit")
    expect(order).to_have_text("never")


def test_messages_are_copied_by_export_and_import(page, tmp_path):
    for topic in ("Source", "Copy"):
        create(topic, 1)
    stream("produce", "-t", "Source", "-k", "k1", "--tag", "paid", "--property", "region=eu", "--whole", stdin=bytes(range(256)))
    produce("Source", 120)
    visit(page, "messages?topic=Source")
    log_in(page)
    exported = download(page, page, "Export")
    # The bad line is in the second piece of the upload.
    (tmp_path / "bad.jsonl").write_text(exported.read_text() * 9 + "{\n")
    visit(page, "topic?name=Copy")
    press(page, "Import")
    dialog(page).get_by_label("An export").set_input_files(tmp_path / "bad.jsonl")
    press(dialog(page), "Check")
    expect(dialog(page).get_by_role("alert")).to_contain_text("line 1090")
    dialog(page).get_by_label("An export").set_input_files(exported)
    press(dialog(page), "Check")
    press(page.get_by_role("dialog", name="Send 121 messages to Copy?"), "Import")
    expect(status(page)).to_have_text("121 messages were imported.")

    def contents(topic):
        lines = map(json.loads, text("export", "-t", topic).splitlines())
        return [(line.get("body"), line.get("bodyBase64"), [line["properties"].get(name) for name in ("UNIQ_KEY", "KEYS", "TAGS", "region")]) for line in lines]

    until("equal topics", lambda: contents("Copy") == contents("Source"))


def test_a_colleague_has_exactly_that_users_rights(page, servers, tmp_path):
    users = ['initAuthenticationUser={"username":"root","password":"root-s3cret"}', 'innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"inner-s3cret"}']
    console = servers.start("broker", "authenticationEnabled=true", "authorizationEnabled=true", *users, command="standalone")
    (tmp_path / "password").write_text("root-s3cret\n")
    as_root = ["--user", "root", "--user-password-file", tmp_path / "password"]
    servers.create("Orders", *as_root)
    servers.admin("createUser", "-u", "colleague", "-p", "a-s3cret", *as_root)
    servers.admin("createAcl", "-s", "User:colleague", "-r", "Cluster:*,Topic:Orders", "-a", "Get,Pub", "-d", "Allow", *as_root)
    visit(page, "topic?name=Orders", console)
    dialog(page).get_by_label("User").fill("colleague")
    dialog(page).get_by_label("Password").fill("a-s3cret")
    press(dialog(page), "Log in")
    expect(page.get_by_role("cell", name="read, write")).to_be_visible()
    press(page, "Send a message")
    dialog(page).get_by_label("Body").fill("allowed")
    press(dialog(page), "Send")
    expect(status(page)).to_contain_text("SEND_OK")
    expect(page.get_by_role("button", name="Edit")).to_be_disabled()
    assert re.search(r'changed from the console.*"colleague"', servers.log("broker"))


def test_the_console_speaks_chinese(page):
    create("Chinese", 1)
    produce("Chinese", 2)
    text("consume", "-t", "Chinese", "-g", "readers", "-c", 1)
    visit(page, "group?name=readers")
    press(page, "中文")
    expect(page.locator("html")).to_have_attribute("lang", "zh-CN")
    expect(page.locator("#findings")).to_contain_text(re.compile("[一-龥]"))
    picture(page, "chinese")
    sources = "".join(path.read_text() for path in (REPO / "tools/console/assets").glob("*.js"))
    used = {json.loads(literal) for literal in re.findall(r'\bt\(\s*("(?:\\.|[^"\\])*")', sources)}
    assert used == set(page.evaluate("import('./zh.js').then((zh) => [...zh.TEXTS.keys()])"))
