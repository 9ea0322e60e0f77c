"""What a team's user does with `uringmq admin` on rare occasions, done in the console."""

import json

import pytest
from pages import dialog, download, log_in, press, status, submit, views, visit
from playwright.sync_api import expect
from support import admin, create, produce, run, stored, text, until


@pytest.fixture
def team(page, servers):
    """Logs in as a team's user, who has the topic team-orders with one queue on each of two broker groups."""
    console, root = servers.start_for_team()
    root("updateTopic", "-t", "team-orders", "-r", 1, "-w", 1)
    until("its route", lambda: len(root("topicStatus", "-t", "team-orders")) == 2)
    visit(page, "topics", console)
    submit(page, "Log in", {"User": "team", "Password": "team-s3cret"})
    expect(page.locator("dialog")).to_have_count(0)
    return console, root


def save(page, values):
    press(page, "Edit")
    dialog(page).get_by_text("More settings").click()
    for label, value in values.items():
        field = dialog(page).get_by_label(label)
        field.select_option(label=value) if field.evaluate("(it) => it.tagName") == "SELECT" else field.fill(value)
    views(page, "more-settings")
    press(dialog(page), "Save")


def test_the_rare_settings_are_changed_as_by_the_commands(page, team):
    console, root = team
    root("updateSubGroup", "-g", "team-by-form")
    policy = {"type": "EXPONENTIAL", "exponentialRetryPolicy": {"initial": 2000, "max": 3_600_000, "multiplier": 3}}
    root("updateSubGroup", "-g", "team-by-command", "-o", "false", "-q", 2, "-m", "true", "-i", 1, "-w", 2, "-a", "false", "-p", json.dumps(policy))
    visit(page, "group?name=team-by-form", console)
    save(page, {
        "Consumes in order": "never", "Queues of its retry": "2", "May start at": "yes", "The replica that": "1", "The replica for": "2",
        "Notifies": "no", "Growing pauses": "2s, 1h",
    })
    expect(dialog(page).locator('label:has([name="retryBackoff"]) > .mistake')).to_contain_text("expected the first pause")
    submit(page, "Save", {"Growing pauses": "2s, 1h, 3"})
    press(dialog(page), "Change")
    expect(status(page)).to_have_text("Saved on broker-a, broker-b.")
    by_form, by_command = (root("getConsumerConfig", "-g", f"team-by-{way}")[1]["config"] | {"groupName": "", "createdMs": 0} for way in ("form", "command"))
    assert by_form == by_command
    press(page, "Edit")
    expect(dialog(page).get_by_label("Growing pauses")).to_have_value("2s, 3600s, 3")
    press(dialog(page), "Cancel")

    visit(page, "topic?name=team-orders", console)
    for answer, expected in [("yes", (True, 3)), ("no", (False, 0))]:
        save(page, dict.fromkeys(["Ordered topic", "Unit topic", "Has unit"], answer))
        press(dialog(page), "Change")
        expect(page.locator("dialog")).to_have_count(0)
        assert [(it["config"]["order"], it["config"]["topicSysFlag"]) for it in root("getTopicConfig", "-t", "team-orders")] == [expected] * 2


def test_a_message_is_found_by_its_offset_and_sent_again(page, team):
    console, root = team
    for broker in "ab":
        for number in range(2):
            root("sendMessage", "-t", "team-orders", "-b", f"broker-{broker}", "-i", 0, "-p", f"{broker}{number}")
    visit(page, "messages?topic=team-orders", console)
    page.get_by_label("Find").select_option("By offset")
    for label, value in [("Queue", "1"), ("Offset", "1")]:
        page.get_by_label(label, exact=True).fill(value)
    press(page, "Search")
    expect(page.locator('label:has([name="queue"]) > .mistake')).to_contain_text("a number from 0 to 0")
    page.locator('[name="queue"]').fill("0")
    press(page, "Search")
    expect(page.locator('td[data-heading="Body"]')).to_have_text(["a1", "b1"])
    page.get_by_label("Broker", exact=True).fill("broker-b")
    press(page, "Search")
    expect(page.locator("#message pre")).to_have_text("b1")
    views(page, "by-offset")
    press(page, "Send again")
    press(dialog(page), "Send")
    expect(page.locator("#message")).to_contain_text("SEND_OK")
    assert root("queryMsgByOffset", "-t", "team-orders", "-b", "broker-b", "-i", 0, "-o", 2)["body"] == "b1"


def test_offsets_are_copied_as_shown_over_a_pending_reset(page, team):
    console, root = team
    for group in ("team-old", "team-new"):
        root("updateSubGroup", "-g", group)
    for _ in range(3):
        root("sendMessage", "-t", "team-orders", "-b", "broker-a", "-i", 0, "-p", "x")
    root("resetOffsetByTime", "-t", "team-orders", "-g", "team-old", "-s", 0)
    root("skipAccumulatedMessage", "-t", "team-orders", "-g", "team-new")
    visit(page, "group?name=team-new", console)
    press(page, "Copy offsets")
    submit(page, "Preview", {"From the group": "team-old", "Topic": "team-orders"})
    expect(dialog(page)).to_contain_text("At most 3 messages are delivered again")
    root("skipAccumulatedMessage", "-t", "team-orders", "-g", "team-old")
    press(dialog(page), "Copy")
    expect(status(page)).to_contain_text("At most 3 messages are delivered again")
    assert {row["group"]: row["lag"] for row in root("lag", "-t", "team-orders")} == {"team-old": 0, "team-new": 3}


def test_an_export_with_waiting_messages_has_each_once_although_one_arrives_meanwhile(page):
    create("Awaited", 1)
    produce("Awaited", 2)
    admin("produce", "-t", "Awaited", "--delay", 3600, "later")
    visit(page, "messages?topic=Awaited")
    log_in(page)
    page.locator('[name="sql"]').fill("= =")
    press(page, "Export with waiting messages")
    expect(page.locator('label:has([name="sql"]) > .mistake')).to_be_visible()
    page.locator('[name="sql"]').fill("")
    admin("produce", "-t", "Awaited", "--delay", 8, "soon")

    def hold(route):
        until("the delivery", lambda: stored("Awaited") == 3)
        route.continue_()

    page.route("**/api/export?*part=queues*", hold)
    lines = download(page, page, "Export with waiting messages").read_text().splitlines()
    assert [json.loads(line)["body"] for line in lines] == ["message 0", "message 1", "soon", "later"]
    assert lines == text("export", "-t", "Awaited", "--waiting").splitlines()
    expect(status(page)).to_have_text("4 messages were exported.")


def test_a_member_reports_its_state_and_consumes_one_message(page, java):
    create("Asked", 1)
    java.do("start", "asked", "Asked")
    sent = java.send("Asked", "k", "hello")
    until("its delivery", lambda: ("asked", "Asked", sent) in java.got)
    [member] = admin("consumerConnection", "-g", "asked")["members"]
    visit(page, "group?name=asked")
    log_in(page)
    page.get_by_role("button", name="State", exact=True).evaluate("(it) => it.click()")
    dialog(page).get_by_label("With the stacks").select_option(label="yes")
    state = download(page, dialog(page), "Download").read_text()
    assert '"topic": "Asked"' in state and "\nConsumeMessageThread" in state

    until("its commit", lambda: run("cloneGroupOffset", "-s", "asked", "-d", "asked", "-t", "Asked").returncode == 0)
    press(page, "Copy offsets")
    submit(page, "Preview", {"From the group": "asked", "Topic": "Asked"})
    expect(dialog(page).locator(".finding")).to_contain_text("has members, whose next commits can undo this")

    for _ in range(2):
        press(dialog(page), "Cancel")
    visit(page, f"messages?topic=Asked&id={sent}")
    press(page, "Deliver to one member")
    submit(page, "Deliver", {"Group": "asked", "Client": member["client"]})
    expect(page.locator("#message")).to_contain_text("The member answered CR_SUCCESS.")
    until("the second delivery", lambda: [topic for _, topic, _ in java.got].count("Asked") == 2)
