"""The console says what it does not know yet, and a healthy server warns of nothing."""

import re
import subprocess
import time

from pages import dialog, log_in, picture, pictures, press, row, status, tile, visit
from playwright.sync_api import expect
from support import BROKER, JAVA, PATIENCE_S, REPO, admin, create, produce, text, until
from traffic import POP, Broker


def test_a_group_that_is_loading_shows_no_lag_and_then_its_past(page):
    create("Backlog", 1)
    produce("Backlog", 401)
    text("consume", "-t", "Backlog", "-g", "laggards", "-c", 1)
    visit(page, "topics")
    past = "import('./api.js').then((it) => it.api('lag-history', {group: 'laggards'}))"
    until("a sample of the lag", lambda: any(step["values"][0] == 400 for step in page.evaluate(past)))
    held = []
    page.route(re.compile(r"api/(group|history|lag-history)\?"), lambda route: held.append(route))
    visit(page, "group?name=laggards")
    expect(page.locator("main")).to_contain_text("Loading…")
    expect(page.locator("#lag-chart .u-value").last).not_to_contain_text("0")
    until("the three calls", lambda: page.wait_for_timeout(10) or len(held) == 3)
    for route in held:
        route.continue_()
    page.unroute_all()
    expect(tile(page, "Lag")).to_have_text("400")
    expect(page.locator("main")).not_to_contain_text("Loading…")
    expect(page.locator("#lag-chart .u-value").last).to_have_text("400")
    pictures(page, "lag-past")


def test_the_first_page_shows_dead_letters_and_groups_without_members(page):
    admin("updateSubGroup", "-g", "abandoned")
    create("%DLQ%abandoned", 1)
    produce("%DLQ%abandoned", 76)
    visit(page, "overview")
    expect(page.locator("#unattended tbody tr").filter(has_text="abandoned").get_by_role("cell")).to_have_text(["abandoned", "0", "–", "76"])
    pictures(page, "unattended")


def test_a_group_with_pop_retries_has_one_row_on_its_topics_page(page):
    create("Retried", 1)
    produce("Retried", 1)
    admin("updateSubGroup", "-g", "poppers")
    broker = Broker(BROKER, "")
    with broker.stream:
        for invisible_ms in (100, 600_000):
            times = {"invisibleTime": invisible_ms, "pollTime": 60_000, "bornTime": int(time.time() * 1000)}
            broker.call(POP, consumerGroup="poppers", topic="Retried", queueId=-1, maxMsgNums=1, initMode=0, **times)
    until("the topic of the retries", lambda: any(name.startswith("%RETRY%poppers") for name in admin("topicList")))
    visit(page, "topic?name=Retried")
    expect(row(page, "poppers")).to_have_count(1)


def test_a_topic_has_fields_for_its_attributes_and_counts_dropped_resends(page):
    visit(page, "topics")
    log_in(page)
    press(page, "Create a topic")
    dialog(page).get_by_label("Name", exact=True).fill("Fielded")
    dialog(page).get_by_label("Message type").select_option("FIFO")
    dialog(page).get_by_label("Retention").fill("30d")
    dialog(page).get_by_label("Age limit").fill("90d")
    dialog(page).get_by_label("Size limit").fill("10GiB")
    dialog(page).get_by_label("Deduplication window").fill("10m")
    dialog(page).get_by_label("Deduplicates").select_option("KEY")
    picture(page, "attributes")
    press(dialog(page), "Create")
    expect(page.locator("h1")).to_have_text("Fielded")
    for _ in range(3):
        text("produce", "-t", "Fielded", "--property", "DEDUP_KEY=once", "body")
    press(page.locator("#storage"), "Refresh")
    expect(page.locator("#storage")).to_contain_text(re.compile("FIFO.*10 min, with a DEDUP_KEY.*start: 2.*30 days.*90d, 10GiB"))

    press(page, "Edit")
    expect(dialog(page).get_by_label("Retention")).to_have_value("720")
    dialog(page).get_by_label("Retention").fill("")
    dialog(page).get_by_label("Age limit").fill("")
    dialog(page).get_by_label("Other attributes").fill("lite.topic.expiration=2h")
    press(dialog(page), "Save")
    press(dialog(page), "Change")
    expect(status(page)).to_contain_text("Saved on")
    attributes = admin("getTopicConfig", "-t", "Fielded")[0]["config"]["attributes"]
    assert attributes == {"message.type": "FIFO", "dedup.window": "600", "dedup.by": "KEY", "max.bytes": "10GiB", "lite.topic.expiration": "120"}
    pictures(page, "deduplicated")

    press(page, "English")
    press(page, "Edit")
    dialog(page).get_by_label("Size limit").fill("10")
    press(dialog(page), "Save")
    expect(dialog(page)).to_contain_text(re.compile(r"This drops up to \d+ messages at once"))


def test_a_search_that_ran_out_of_time_says_not_yet_and_goes_on(page):
    create("Haystack", 1)
    text("produce", "-t", "Haystack", "needle")
    # One search reads at most this many.
    text("import", "-", "-t", "Haystack", stdin=b'{"body":"hay"}\n' * 100_000)
    until("the messages", lambda: admin("topicStatus", "-t", "Haystack")[0]["maxOffset"] == 100_001)
    visit(page, "messages?topic=Haystack&order=newest&body=needle")
    expect(page.get_by_role("heading", name="Not yet")).to_be_visible()
    expect(page.get_by_text("Nothing was found.")).to_be_hidden()
    picture(page, "not-yet")
    press(page, "Keep searching")
    # The search has the lowest priority, so on busy cores only its progress can have a deadline.
    found, progress = page.locator("#message pre"), page.get_by_text("No match among")
    for _ in range(100_000):
        before = progress.all_inner_texts()
        until("the search to go on", lambda before=before: found.count() or progress.all_inner_texts() != before)
        if found.count():
            break
    expect(found).to_have_text("needle")


def test_a_tour_of_the_tools_and_the_console_logs_no_warning(page, servers):
    console = servers.start("broker", command="standalone")
    servers.create("Idle")
    servers.admin("produce", "-t", "Hello", "hello")
    servers.admin("updateSubGroup", "-g", "unused")
    until("the route", lambda: servers.run("consume", "-t", "Hello", "-g", "demo").stdout)
    of_topics = ["topicStatus", "topicRoute", "getTopicConfig", "find", "export", "waiting list", "printMsg"]
    of_groups = ["lag", "consumerProgress", "getConsumerConfig", "dlq list", "dlq export", "dlq redrive"]
    lines = ["doctor", "lag", "topicList -c", "statsAll", "clusterList", "brokerStatus", "consumerProgress"]
    lines += [f"{line} -t {topic}" for line in of_topics for topic in ("Hello", "Idle")]
    lines += [f"{line} -g {group}" for line in of_groups for group in ("demo", "unused")]
    for line in lines:
        done = servers.run(*line.split())
        assert done.returncode == 0, (line, done.stderr)
    # These send the requests with which Apache's exporter polls.
    for line in ["statsAll", "topicStatus -t Idle", "consumerProgress", "consumerConnection -g unused", "brokerStatus -c DefaultCluster"]:
        subprocess.run([*JAVA, "org.apache.rocketmq.tools.command.MQAdminStartup", *line.split(), "-n", servers.namesrv], capture_output=True, check=True, timeout=PATIENCE_S)
    places = ["overview", "topics", "groups", "latency", "controllers", "tier", "users", "messages?topic=Hello", "waiting?topic=Idle"]
    for place in [*places, "topic?name=Idle", "group?name=unused", "dead-letters?group=demo", "group?name=demo"]:
        visit(page, place, console)
        expect(page.locator("main")).not_to_contain_text(re.compile("Loading…|Reading…"))
    expect(row(page, "Hello").first).to_be_visible()
    check = subprocess.run([REPO / "scripts/check-quiet", servers.directory / "broker.log"], capture_output=True, text=True, check=False)
    assert check.returncode == 0, check.stdout
