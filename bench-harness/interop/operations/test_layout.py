"""What the console shows in a list of messages, on a phone, in Chinese, and to a user with few rights."""

import re
from pathlib import Path

from pages import dialog, follow, picture, press, row, tile, visit
from playwright.sync_api import Page, expect
from servers import Servers
from support import admin, create, produce, stream, text, until

# The texts with a digit that lie beyond the screen, or beyond a box that clips them.
CUT_NUMBERS = """() => {
  const cut = [];
  const walker = document.createTreeWalker(document.querySelector("main"), NodeFilter.SHOW_TEXT);
  while (walker.nextNode()) {
    const node = walker.currentNode;
    const range = document.createRange();
    range.selectNode(node);
    const box = node.parentElement.closest(".scroll, .tile, .card, main").getBoundingClientRect();
    const isWrapped = /^[\\d,]+$/.test(node.data) && range.getClientRects().length > 1;
    if (/\\d/.test(node.data) && (isWrapped || range.getBoundingClientRect().right > Math.min(box.right, innerWidth) + 1)) cut.push(node.data);
  }
  return cut;
}"""


def test_a_message_opens_in_its_row_and_formatting_keeps_its_json(page: Page) -> None:
    create("Rows", 1)
    produce("Rows", 98)
    long_body = '{"pad":"' + "x" * 40_000 + '"}'
    body = r'{"id":12345678901234567890,"id":1.10,"2":[1E400,-0],"1":"\u00e9 ,\" {:\\","none":{}}'
    stream("produce", "-t", "Rows", stdin=f"{long_body}\n{body}\n".encode())
    until("the messages", lambda: admin("topicStatus", "-t", "Rows")[0]["maxOffset"] == 100)
    visit(page, "messages?topic=Rows")
    openers = page.locator(".opener")
    openers.first.click()
    shown = page.locator("tr.open + tr pre")
    expect(shown).to_be_in_viewport()
    expect(openers.first).to_be_in_viewport()
    expect(openers.first).to_be_focused()
    lines = ['"id": 12345678901234567890,', '"id": 1.10,', '"2": [', "  1E400,", "  -0", "],", r'"1": "\u00e9 ,\" {:\\",', '"none": {}']
    assert shown.text_content() == "{\n" + "".join(f"  {line}\n" for line in lines) + "}"
    picture(page, "message-in-row")
    page.get_by_label("View").select_option("Text")
    assert shown.text_content() == body
    openers.nth(1).click()
    expect(page.get_by_label("View")).to_have_value("json")
    assert shown.text_content() == '{\n  "pad": "' + "x" * 40_000 + '"\n}'
    openers.nth(1).click()
    expect(shown).to_have_count(0)


def test_on_a_phone_the_navigation_folds_and_no_number_is_cut(page: Page) -> None:
    topic = "OrdersOfTheEuropeanWarehouses"
    create(topic, 1)
    produce(topic, 1191)
    text("consume", "-t", topic, "-g", "warehouse-notifications", "-c", 1)
    page.set_viewport_size({"width": 390, "height": 844})
    for place in ["overview", "topics", "groups", f"topic?name={topic}", "group?name=warehouse-notifications", f"messages?topic={topic}"]:
        page.goto("about:blank")
        visit(page, place)
        expect(page.get_by_role("cell", name=re.compile("1,?190")).first).to_be_visible()
        assert page.evaluate(CUT_NUMBERS) == [], place
        assert page.evaluate("document.documentElement.scrollWidth") == 390, place
        picture(page, "narrow-" + place.split("?")[0])
    tabs = page.get_by_role("navigation")
    expect(tabs).to_be_hidden()
    press(page, "Menu")
    tabs.get_by_role("link", name="Groups").click()
    expect(page.locator("h1")).to_have_text("Groups")
    expect(tabs).to_be_hidden()


def test_dead_letters_count_those_still_pending(page: Page) -> None:
    admin("updateSubGroup", "-g", "refunds")
    for topic in ("%DLQ%refunds", "%RETRY%refunds"):
        create(topic, 1)
    produce("%DLQ%refunds", 3, "--tag", "fixed")
    produce("%DLQ%refunds", 2)
    visit(page, "dead-letters")
    expect(row(page, "refunds").get_by_role("cell")).to_have_text(["refunds", "5", "5", "0"])
    text("dlq", "redrive", "-g", "refunds", "--tag", "fixed")
    expect(row(page, "refunds").get_by_role("cell")).to_have_text(["refunds", "2", "5", "0"])
    visit(page, "groups")
    follow(row(page, "refunds").get_by_role("link", name="2", exact=True))
    expect(tile(page, "Not redriven")).to_have_text("2")


def test_warnings_from_the_server_are_shown_in_chinese(page: Page, servers: Servers) -> None:
    """scripts/translations.py checks that each text has a translation. This checks how they are put together."""
    console = servers.start("master", "brokerRole=SYNC_MASTER", "sendMessageThreadPoolNums=77", command="standalone")
    visit(page, "overview", console)
    press(page, "中文")
    expect(page.locator("#checks")).to_contain_text("sendMessageThreadPoolNums 已被忽略：没有线程池和请求队列")
    expect(page.locator("#checks")).not_to_contain_text(re.compile(r"\b(the|is|has|at|its)\b "))
    picture(page, "chinese-checks")
    for english, chinese in [
        ("Queues 1, 2 of ready on b: no consumer is pulling.", "b 上的 ready 的队列 1, 2：无人拉取。"),
        ("Orders on b is not readable.", "b 上的 Orders 不可读。"),
        ("fileReservedTime = 'abc' is not a whole number from 0 to 9", "fileReservedTime = 'abc' 不是 0 到 9 之间的整数"),
        ("a new finding on T", "a new finding on T"),
        ("topic missing does not exist; the result is partial: broker b is missing", "主题 missing 不存在；结果不完整：Broker b 已失联"),
        ("The members' subscriptions differ: a subscribes to T (x is null or y); b subscribes to T (*).", "成员的订阅关系不一致：a 订阅了 T (x is null or y)；b 订阅了 T (*)。"),
        ("something new, unknown: here", "something new, unknown: here"),
    ]:
        assert page.evaluate("(text) => import('./i18n.js').then((it) => it.fromBroker(text))", english) == chinese


def test_a_user_sees_one_topic_and_group_and_nothing_of_the_last_session(page: Page, servers: Servers, tmp_path: Path) -> None:
    users = ['initAuthenticationUser={"username":"root","password":"root-s3cret"}', 'innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"inner-s3cret"}']
    console = servers.start("broker", "authenticationEnabled=true", "authorizationEnabled=true", *users, command="standalone")
    (tmp_path / "password").write_text("root-s3cret\n")
    as_root = ["--user", "root", "--user-password-file", tmp_path / "password"]
    for topic in ("Orders", "foreign-topic"):
        servers.create(topic, *as_root)
        for _ in range(3):
            servers.admin("produce", "-t", topic, f"of {topic}", *as_root)
    for topic, group in [("Orders", "billing"), ("Orders", "foreign-group"), ("foreign-topic", "foreign-group")]:
        servers.admin("consume", "-t", topic, "-g", group, "-c", 1, *as_root)
    servers.admin("createUser", "-u", "team", "-p", "team-s3cret", *as_root)
    servers.admin("createAcl", "-s", "User:team", "-r", "Topic:Orders,Group:billing", "-a", "Sub", "-d", "Allow", *as_root)

    def answer_login(user: str) -> None:
        dialog(page).get_by_label("User").fill(user)
        dialog(page).get_by_label("Password").fill(f"{user}-s3cret")
        press(dialog(page), "Log in")
        expect(page.locator("#account")).to_have_text(f"Log out {user}")

    visit(page, "group?name=foreign-group", console)
    answer_login("root")
    expect(row(page, "foreign-topic").first).to_be_visible()
    press(page, "Log out root")
    page.wait_for_url(console)
    answer_login("team")
    expect(tile(page, "Lag")).to_have_text("2")
    expect(page.get_by_role("navigation").get_by_role("link")).to_have_text(["Cluster", "Topics", "Groups", "Messages", "Waiting", "Dead letters"])
    for place, name in [("overview", "billing"), ("topics", "Orders"), ("groups", "billing"), ("group?name=billing", "Orders"), ("topic?name=Orders", "billing")]:
        visit(page, place, console)
        expect(row(page, name).first).to_be_visible()
        assert "foreign" not in page.content(), place
        picture(page, "restricted-" + place.split("?")[0])
    page.get_by_role("link", name="Newest messages").click()
    page.locator(".opener").first.click()
    expect(page.locator("#message pre")).to_have_text("of Orders")
    expect(page.locator("#message").get_by_role("link")).to_have_text(["Orders", "billing"])
    for place in ["latency", "group?name=foreign-group", "messages?topic=foreign-topic"]:
        visit(page, place, console)
        page.reload()
        expect(page.locator("body")).to_contain_text("no permission")
        expect(page.get_by_role("table")).to_have_count(0)
