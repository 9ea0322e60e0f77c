"""The console in headless Chromium."""

import re
import time

from pages import MARKUP, charted_messages, dialog, follow, picture, press, row, tile, visit
from playwright.sync_api import Browser, expect
from support import PATIENCE_S, WORK, admin, create, fetch, mqadmin, produce, run, text, until


def test_a_message_is_found_by_key_and_its_markup_stays_text(page, java):
    create("Orders")
    body = f"</pre><script>window.hit=1</script>{MARKUP}"
    sent = java.send("Orders", MARKUP, body)
    until("its trace", lambda: admin("queryMsgTraceById", "-i", sent))
    visit(page, "messages")
    page.get_by_label("Topic", exact=True).fill("Orders")
    page.get_by_label("Find").select_option("By key")
    page.get_by_label("Key", exact=True).fill(MARKUP)
    page.get_by_role("button", name="Search").click()
    expect(page.locator("#message pre")).to_have_text(body)
    expect(page.get_by_role("cell", name=MARKUP, exact=True)).to_be_visible()
    expect(page.locator("#message").get_by_role("row").filter(has_text="sent")).to_contain_text("shop")
    assert page.locator("main img, main script").count() == 0 and page.evaluate("window.hit") is None
    picture(page, "messages")
    for query, found in [(f"id={sent}", "1 message"), ("from=2001-01-01", "1 message"), ("from=2001-01-01&to=20020101", "0 messages"), ("key=absent", "0 messages")]:
        visit(page, f"messages?topic=Orders&{query}")
        expect(page.get_by_role("heading", name=found, exact=True)).to_be_visible()


def test_a_lag_grows_and_shrinks(page, java):
    create("Payments", 4)
    produce("Payments", 1)
    text("consume", "-t", "Payments", "-g", "billing")
    visit(page, "groups")
    follow(page.get_by_role("link", name="billing"))
    expect(tile(page, "Lag")).to_have_text("0")
    for step in (1, 2, 3):
        produce("Payments", 400, "-q", step)
        expect(tile(page, "Lag")).to_have_text(f"{400 * step:,}")
    expect(page.locator("#findings")).to_contain_text("No consumer of the group is connected.")
    picture(page, "group-behind")
    java.do("start", "billing", "Payments")
    expect(tile(page, "Lag")).to_have_text("0")
    expect(page.locator("#findings")).to_have_text("The group has no lag.")
    expect(page.get_by_role("cell", name="Payments (*)")).to_be_visible()
    picture(page, "group")
    java.do("stop", "billing")


def test_a_dead_letter_is_resent_after_a_login(page, java):
    create("Parcels")
    java.do("refuse", "true")
    java.do("start", "shipping", "Parcels")
    sent = java.send("Parcels", "parcel-7", '{"parcel": 7, "to": "nowhere"}')
    until("the dead letter", lambda: run("consume", "-t", "%DLQ%shipping").stdout)
    java.do("refuse", "false")
    visit(page, "dead-letters")
    expect(row(page, "shipping")).to_be_visible()
    picture(page, "dead-letters")
    follow(page.get_by_role("link", name="shipping"))
    page.get_by_role("button", name="Resend", exact=True).click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("A change needs a login.")
    dialog.get_by_label("Password").fill("a guess")
    dialog.get_by_role("button", name="Log in").click()
    expect(dialog).to_contain_text("The name or the password is wrong.")
    picture(page, "login")
    assert ("shipping", "Parcels", sent) not in java.got
    dialog.get_by_label("Password").fill((WORK / "store/config/consolePassword").read_text().strip())
    dialog.get_by_role("button", name="Log in").click()
    expect(page.get_by_role("status").first).to_have_text(f"{sent} was sent again.")
    until("its delivery", lambda: ("shipping", "Parcels", sent) in java.got)
    picture(page, "resent")
    java.do("stop", "shipping")


def test_metrics_mqadmin_admin_and_the_console_agree_with_a_known_load(page):
    create("Known", 4)
    begun = time.monotonic()
    produce("Known", 640, "-q", 0)
    produce("Known", 260, "-q", 1)
    # A first pull of a queue takes one message, and the reader has that of the second queue in hand.
    assert len(text("consume", "-t", "Known", "-g", "auditors", "-c", 640).splitlines()) == 640
    counts = {"in": 900, "out": 641, "lag": 260}

    def is_rate_of(count, rate):
        """A rate covers at least 10 s, and starts up to 10 s before the first message. After 50 s the load leaves the window."""
        elapsed = time.monotonic() - begun
        return (count / (elapsed + 10) if elapsed < 50 else 0) - 0.1 <= float(rate) <= count / 10 + 0.1

    scrape = fetch("metrics")

    def sample(name):
        return float(re.search(rf'^{name}\{{.*topic="Known".*\}} (\S+)$', scrape, re.MULTILINE)[1])

    assert [sample(f"rocketmq_{name}") for name in ("messages_in_total", "messages_out_total", "consumer_lag_messages")] == list(counts.values())
    [lag] = admin("lag", "-t", "Known")
    assert (lag["lag"], lag["outTotal"]) == (counts["lag"], counts["out"]) and is_rate_of(counts["out"], lag["outRate"])
    # mqadmin prints no row if its first request misses a fixed timeout of 5 s.
    [line] = until("mqadmin's row", lambda: [line.split() for line in mqadmin("statsAll", "-t", "Known").splitlines() if line.startswith("Known")])
    assert [line[1], *map(int, (line[5], line[6], line[2]))] == ["auditors", *counts.values()]
    assert is_rate_of(counts["in"], line[3]) and is_rate_of(counts["out"], line[4]), line
    visit(page, "topics")
    expect(row(page, "Known")).to_be_visible()
    _, _, stored, size, _, sent, in_rate, delivered, out_rate, behind = row(page, "Known").get_by_role("cell").all_inner_texts()
    assert [int(stored), int(sent), int(delivered), int(behind)] == [counts["in"], *counts.values()]
    assert is_rate_of(counts["in"], in_rate) and is_rate_of(counts["out"], out_rate)
    assert sample("uringmq_topic_disk_bytes") == sample("rocketmq_throughput_in_total")
    assert abs(float(size.removesuffix(" KiB")) * 1024 - sample("uringmq_topic_disk_bytes")) <= 512


def test_every_other_page_shows_its_figures(page):
    create("Clicks")
    for place, words in [("overview", "broker-a"), ("topics", "Clicks"), ("topic?name=Clicks", "read, write"), ("groups", "Lag"), ("latency", "Writing to the disk")]:
        produce("Clicks", 20)
        text("consume", "-t", "Clicks", "-g", "analytics", "-c", 10)
        visit(page, place)
        expect(page.locator("main table").filter(has_text=words)).to_be_visible()
        picture(page, place.split("?")[0])
    visit(page, "topic?name=Clicks")
    page.get_by_label("Period").select_option("Last minute")
    until("the sends in the chart", lambda: charted_messages(page) > 0)
    visit(page, "topic?name=Absent")
    expect(page.locator("#problems")).to_have_text("topic Absent does not exist")


def test_a_typed_date_is_read_in_the_zone_that_the_browser_had_then(browser: Browser) -> None:
    create("Zoned", 1)
    admin("updateSubGroup", "-g", "zoned")
    produce("Zoned", 1)
    run("consume", "-t", "Zoned", "-g", "zoned")
    year = time.gmtime().tm_year - 1
    with browser.new_context(timezone_id="Europe/Berlin") as context:
        for month in ("01", "07"):
            page = context.new_page()
            page.set_default_timeout(PATIENCE_S * 1000)
            visit(page, "group?name=zoned")
            expect(row(page, "Zoned").first).to_be_visible()
            press(page, "Reset offsets")
            dialog(page).get_by_label("To this time").fill(f"{year}{month}151916")
            press(dialog(page), "Preview")
            expect(dialog(page)).to_contain_text(f"Reset Zoned to {year}-{month}-15 19:16:00?")
