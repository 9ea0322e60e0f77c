"""Each task in the console can be finished, also by a team's user, and a mistake is told where it was made."""

import json
import os
import re
import socket
import subprocess
import time

import pytest
from pages import dialog, line, log_in, pictures, press, status, submit, tile, views, visit
from playwright.sync_api import expect
from ports import free_port
from support import BROKER, admin, create, dead_letters, produce, stored, stream, text, until
from traffic import Broker

SET_BAN = 353


def test_a_teams_user_manages_its_own_topic_and_groups_on_two_broker_groups(page, servers, tmp_path):
    console, root = servers.start_for_team()
    visit(page, "topics", console)
    submit(page, "Log in", {"User": "team", "Password": "team-s3cret"})
    for kind, name in [("topic", "team-orders"), ("group", "team-old"), ("group", "team-new")]:
        visit(page, f"{kind}s", console)
        press(page, f"Create a {kind}")
        dialog(page).get_by_label("Name", exact=True).fill(name)
        press(dialog(page), "Create")
        expect(page.locator("h1")).to_have_text(name)
    press(page, "Edit")
    submit(page, "Save", {"Retries before": "-1", "Pauses before": "5s，2m"})
    expect(dialog(page).locator("dd")).to_have_text(["16 → -1", "– → 5s，2m"])
    press(dialog(page), "Change")
    expect(status(page)).to_have_text("Saved on broker-a, broker-b.")
    configs = [found["config"] for found in root("getConsumerConfig", "-g", "team-new")]
    assert [(it["retryMaxTimes"], it["groupRetryPolicy"]["customizedRetryPolicy"]["next"]) for it in configs] == [(-1, [5000, 120_000])] * 2

    for number in range(5):
        root("produce", "-t", "team-orders", f"order {number}")
    servers.run("consume", "-t", "team-orders", "-g", "team-old", "--user", "root", "--user-password-file", tmp_path / "password")
    press(page, "Copy offsets")
    submit(page, "Preview", {"From the group": "team-old", "Topic": "team-orders"})
    expect(dialog(page)).to_contain_text("Move team-new to the offsets of team-old?")
    root("produce", "-t", "team-orders", "after the preview")
    root("skipAccumulatedMessage", "-t", "team-orders", "-g", "team-old")
    press(dialog(page), "Copy")
    expect(status(page)).to_contain_text("are skipped")
    assert {row["group"]: row["lag"] for row in root("lag", "-t", "team-orders")} == {"team-old": 0, "team-new": 1}

    root("updateTopic", "-t", "secret", "-r", 1, "-w", 1)
    until("its route", lambda: len(root("topicStatus", "-t", "secret")) == 2)
    root("resetOffsetByTime", "-t", "secret", "-g", "team-new", "-s", 0)
    root("produce", "-t", "secret", "of another team")
    seen_at = time.time()
    steps = "import('./api.js').then((it) => it.api('lag-history', {group: 'team-new'}))"
    later = until("a later sample", lambda: [step for step in page.evaluate(steps) if step["fromTime"] / 1000 > seen_at + 11])
    assert round(later[0]["values"][0], 3) == 1

    visit(page, "topic?name=team-orders", console)
    press(page, "Purge")
    press(dialog(page), "Preview")
    expect(dialog(page)).to_contain_text("Drop 6 messages of team-orders?")
    views(page, "purge")
    root("produce", "-t", "team-orders", "after the question")
    press(dialog(page), "Purge")
    expect(status(page)).to_have_text("6 messages were dropped.")
    expect(tile(page, "Stored")).to_have_text("1")

    visit(page, "groups", console)
    press(page, "Create a group")
    dialog(page).get_by_label("Name", exact=True).fill("foreign")
    press(dialog(page), "Create")
    expect(dialog(page).locator(".mistake")).to_contain_text("no permission")


def test_one_queue_is_reset_to_an_offset(page):
    create("Exact", 2)
    for queue in (0, 1):
        produce("Exact", 10, "-q", queue)
    text("consume", "-t", "Exact", "-g", "exacting")
    visit(page, "group?name=exacting")
    log_in(page)
    press(page, "Reset offsets")
    submit(page, "Preview", {"Topic": "Exact", "To this offset": "7"})
    expect(dialog(page).locator(".mistake")).to_contain_text("needs one queue")
    submit(page, "Preview", {"Only this queue": "1"})
    press(dialog(page), "Reset")
    expect(status(page)).to_contain_text("At most 3 messages are delivered again")
    assert text("consume", "-t", "Exact", "-g", "exacting") == "message 7\nmessage 8\nmessage 9\n"


def test_a_ban_is_lifted(page):
    create("Banned", 1)
    produce("Banned", 1)
    admin("updateSubGroup", "-g", "outlaws")
    broker = Broker(BROKER, "")
    with broker.stream:
        broker.call(SET_BAN, group="outlaws", topic="Banned", readable="false")
    visit(page, "group?name=outlaws")
    log_in(page)
    press(page, "Lift a ban")
    submit(page, "Allow", {"Topic": "Banned"})
    expect(status(page)).to_contain_text("Saved on")
    assert text("consume", "-t", "Banned", "-g", "outlaws") == "message 0\n"


def test_one_of_150_timers_is_found_and_recalled_by_default(page, servers):
    console = servers.start("broker", command="standalone")
    servers.create("Later")
    broker = Broker(f"127.0.0.1:{servers.ports['broker']}", "")
    with broker.stream:
        for number in range(150):
            broker.send("Later", KEYS=f"order-{number} shop", TIMER_DELAY_SEC=3600, UNIQ_KEY=f"{number:032X}")
    until("the timers", lambda: servers.admin("waiting", "list", "-t", "Later")["timers"] == 150)
    visit(page, "waiting?topic=Later", console)
    log_in(page, "a-password")
    keys = page.locator('td[data-heading="Keys"]')
    expect(keys).to_have_count(100)
    first_page = keys.all_inner_texts()
    press(page, "Next page")
    expect(keys).to_have_count(50)
    assert len({*first_page, *keys.all_inner_texts()}) == 150
    for typed in (f"{140:032x}", "order-140"):
        page.get_by_label("Key or id").fill(typed)
        press(page, "Search")
        expect(keys).to_have_text(["order-140 shop"])
    press(page, "Recall")
    expect(dialog(page)).to_contain_text("order-140 shop")
    press(dialog(page), "Recall")
    expect(tile(page, "Timers")).to_have_text("149")
    expect(keys).to_have_count(0)
    visit(page, "waiting?topic=Later", console)
    expect(keys).to_have_count(100)
    pictures(page, "timers")


def test_queues_that_nobody_would_read_are_named_before_the_change(page):
    visit(page, "topics")
    log_in(page)
    press(page, "Create a topic")
    for name in ("Create", "Cancel"):
        expect(dialog(page).get_by_role("button", name=name)).to_be_in_viewport(ratio=1)
    views(page, "create-topic")
    dialog(page).get_by_label("Name", exact=True).fill("Lopsided")
    submit(page, "Create", {"Queues to write": "16", "Queues to read": "8"})
    expect(dialog(page)).to_contain_text("This lets producers write to queues that nobody reads.")
    press(dialog(page), "Cancel")
    assert "Lopsided" not in admin("topicList")
    press(dialog(page), "Cancel")

    admin("updateTopic", "-t", "Halved", "-r", 4, "-w", 4, "-a", "+message.type=FIFO")
    visit(page, "topic?name=Halved")
    press(page, "Edit")
    submit(page, "Save", {"Queues to write": "2", "Queues to read": "2"})
    expect(dialog(page).locator(".finding")).to_contain_text(["hides the messages of the removed queues", "moves message groups"])
    views(page, "fewer-queues")
    assert admin("getTopicConfig", "-t", "Halved")[0]["config"]["readQueueNums"] == 4


def test_a_second_click_on_resend_sends_no_second_letter(page):
    dead_letters("clicked", 3)
    visit(page, "dead-letters?group=clicked&pending=true")
    log_in(page)
    button = page.get_by_role("button", name="Resend", exact=True).nth(1)
    expect(tile(page, "Not redriven")).to_have_text("3")
    button.scroll_into_view_if_needed()
    box = button.bounding_box()
    page.clock.install()
    page.clock.pause_at(page.evaluate("Date.now()") / 1000 + 5)
    page.mouse.click(box["x"] + 10, box["y"] + 10)
    expect(status(page)).to_contain_text("was sent again.")
    page.clock.run_for(450)
    assert page.get_by_role("button", name="Resend again").bounding_box()["y"] == box["y"]
    page.mouse.click(box["x"] + 10, box["y"] + 10)
    page.clock.resume()
    expect(tile(page, "Not redriven")).to_have_text("2")
    assert stored("%RETRY%clicked") == 1


def test_what_a_form_sends_and_a_list_shows_can_be_pasted_into_a_search(page):
    create("Pasted", 1)
    visit(page, "topic?name=Pasted")
    log_in(page)
    press(page, "Send a message")
    submit(page, "Send", {"Body": "the one", "Keys": "c1,c2", "Tag": " sp ", "Properties": "region = eu "})
    expect(status(page)).to_contain_text("SEND_OK")
    [message] = until("the message", lambda: stream("consume", "-t", "Pasted"))
    assert [message["properties"][name] for name in ("KEYS", "TAGS", "region")] == ["c1 c2", "sp", "eu"]
    visit(page, "messages?topic=Pasted")
    shown = {name: page.locator(f'td[data-heading="{name}"]').first.text_content() for name in ("Id", "Stored at", "Keys", "Tag")}
    moment, day = shown["Stored at"], shown["Stored at"][:10]
    for way, values in [
        ("Oldest", {"From": moment, "To": moment}),
        ("Oldest", {"From": day, "To": day}),
        ("Newest", {"Tag": shown["Tag"], "Key": shown["Keys"]}),
        ("Newest", {"Key": shown["Id"].lower()}),
        ("By key", {"Key": shown["Keys"]}),
        ("By id", {"Message id": shown["Id"].lower()}),
    ]:
        visit(page, "messages")
        expect(page.get_by_text("Choose a topic.")).to_be_visible()
        page.get_by_label("Find").select_option(way)
        for label, value in {"Topic": "Pasted", **values}.items():
            page.get_by_label(label, exact=True).fill(value)
        press(page, "Search")
        expect(page.locator("#message pre"), str(values)).to_have_text("the one")
    views(page, "pasted")


def test_a_body_is_found_by_what_its_cell_and_its_json_view_show(page):
    create("Spaced", 1)
    for body in ['{"order":7,"to":["a b"]}', '{"order":8}', "paid   in\nfull"]:
        admin("produce", "-t", "Spaced", body)
    for offset, place, expected in [(0, "#message pre", '"order": 7'), (2, 'td[data-heading="Body"]', "paid")]:
        visit(page, f"messages?topic=Spaced&queue=0&offset={offset}")
        expect(page.locator(place)).to_contain_text(expected)
        shown = page.locator(place).inner_text()
        page.get_by_label("Find").select_option("Newest")
        page.get_by_label("Body contains").fill(shown.replace("\n", " "))
        press(page, "Search")
        expect(page.get_by_text("This is the end.")).to_be_visible()
        expect(page.locator("#message pre")).to_contain_text(expected)


def test_a_long_table_is_searched_by_what_it_shows(page):
    create("Many", 12)
    for queue in range(12):
        produce("Many", 1234 if queue == 7 else 1, "-q", queue)
    admin("updateSubGroup", "-g", "tabled")
    admin("skipAccumulatedMessage", "-t", "Many", "-g", "tabled")
    visit(page, "group?name=tabled")
    page.get_by_label("Search this list").filter(visible=True).fill("1,234")
    expect(page.locator('td[data-heading="Queue"]')).to_have_text(["7"])


@pytest.mark.parametrize("language", ["en", "zh"])
def test_a_mistake_is_told_at_its_field_in_the_pages_language(page, language):
    create("Mistaken", 1)
    visit(page, "topics")
    log_in(page)
    page.evaluate(f"localStorage.language = '{language}'")
    page.reload()

    def expect_told(scope, values, wrong):
        for name, value in values.items():
            scope.locator(f'[name="{name}"]').fill(value)
        scope.locator("button.primary").click()
        expect_told_at(scope, wrong)

    def expect_told_at(scope, wrong):
        told = scope.locator(f'label:has([name="{wrong}"]) > .mistake')
        expect(told).to_be_in_viewport()
        words = re.sub(r"'.*?'", "", told.inner_text())
        assert bool(re.search("[一-龥]", words)) == (language == "zh") and not re.search(r"127\.0|the field|[A-Z]+_[A-Z]+", words), words
        assert language == "en" or not re.search(r"\b(the|is|has|of|nor|seconds|hours)\b", words), words

    page.locator("main .actions button").click()
    expect_told(dialog(page), {"name": ""}, "name")
    expect_told(dialog(page), {"name": "my topic"}, "name")
    views(page, f"mistake-{language}")
    expect_told(dialog(page), {"name": "Mistaken"}, "name")
    expect_told(dialog(page), {"name": "Fine", "readQueueNums": "-1"}, "readQueueNums")
    expect_told(dialog(page), {"readQueueNums": "8", "max.age": "soon"}, "max.age")
    dialog(page).locator('[name="max.age"]').fill("")
    dialog(page).locator('[name="others"]').fill("foo=1")
    dialog(page).locator("button.primary").click()
    expect(dialog(page).locator('[name="others"]')).to_have_attribute("aria-invalid", "true")
    page.keyboard.press("Escape")
    visit(page, "topic?name=Mistaken")
    page.locator(".toolbar button").first.click()
    expect_told(dialog(page), {"body": "x", "delay": "later"}, "delay")
    expect_told(dialog(page), {"delay": "", "properties": "region"}, "properties")
    page.keyboard.press("Escape")
    visit(page, "messages")
    expect_told(page.locator("main form"), {"topic": "Misspelt"}, "topic")
    expect_told(page.locator("main form"), {"topic": "Mistaken", "from": "1h", "to": "2h"}, "from")
    views(page, f"mistake-in-search-{language}")
    for key in ("logLevel", "traceOn", "fileReservedTime", "maxTopicLength"):
        visit(page, f"broker?address={BROKER}")
        page.locator("#settings input[type=search]").fill(key)
        line(page, "#settings", key).get_by_role("button").click()
        dialog(page).locator('[name="value"]').fill("maybe")
        dialog(page).locator("button.primary").click()
        dialog(page).locator("button.danger").click()
        expect_told_at(dialog(page), "value")
        page.keyboard.press("Escape")


@pytest.fixture
def bucket(tmp_path):
    """The settings for a bucket of MinIO."""
    port = free_port()
    (tmp_path / "s3/history").mkdir(parents=True)
    settings = {"MINIO_ROOT_USER": "test", "MINIO_ROOT_PASSWORD": "testsecret", "MINIO_UPDATE": "off", "MINIO_CALLHOME_ENABLE": "off", "MINIO_BROWSER": "off"}
    command = [os.environ["MINIO"], "server", "--address", f"127.0.0.1:{port}", "--certs-dir", tmp_path / "certs", tmp_path / "s3"]

    def listens():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with (tmp_path / "minio.log").open("w") as log, subprocess.Popen(command, env=os.environ | settings, stdout=log, stderr=log) as server:
        try:
            until("MinIO", listens)
            yield ["tieredStoreUrl=s3://history/mq?region=us-east-1", f"objectStoreEndpoint=http://127.0.0.1:{port}", "objectStoreAccessKey=test", "objectStoreSecretKey=testsecret"]
        finally:
            server.kill()


def test_the_earlier_of_two_deletions_is_told_by_its_time_and_undone_from_s3(page, bucket, servers):
    console = servers.start("broker", *bucket, "tieredStoreGroupCommitTimeout=1000", command="standalone")
    for count, body in enumerate(["earlier", "later"], 1):
        servers.create("Twice")
        servers.admin("produce", "-t", "Twice", body)
        servers.admin("deleteTopic", "-t", "Twice")
        until("the removal", lambda count=count: json.dumps(servers.admin("tier", "status")[0]["removals"]).count("Twice") == count)
        page.wait_for_timeout(2000)  # The times are shown in seconds.
    visit(page, "tier", console)
    log_in(page, "a-password")
    times = page.locator('td[data-heading="Since"]')
    expect(times).to_have_count(2)
    earlier, later = sorted(times.all_inner_texts())
    assert earlier < later
    views(page, "two-deletions")
    press(line(page, "main", earlier), "Undelete")
    expect(dialog(page)).to_contain_text(earlier)
    press(dialog(page), "Undelete")
    expect(status(page)).to_have_text("Twice is back on broker-a, with 1 messages.")
    until("the message", lambda: servers.run("consume", "-t", "Twice").stdout == "earlier\n")
