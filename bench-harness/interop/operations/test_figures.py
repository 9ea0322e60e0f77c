"""What the console says of a load, of old figures and of work that was done is true."""

import json
import re
import signal
import time

from pages import charted_messages, dialog, log_in, pictures, plotted, press, status, submit, tile, views, visit
from playwright.sync_api import expect
from support import BROKER, admin, create, dead_letters, produce, run, stored, text, until
from traffic import COMMIT_OFFSET, POP, Broker

# How late a busy broker may count the sends of a step.
SLACK_S = 3
GREEN = "rgb(21, 128, 61)"


def test_a_load_with_a_gap_is_charted_point_by_point(page):
    create("Gapped", 1)
    broker, sent_at = Broker(BROKER, ""), []

    def load(rate, seconds):
        begun = time.time()
        for number in range(rate * seconds):
            time.sleep(max(0, begun + number / rate - time.time()))
            broker.send("Gapped")
            sent_at.append(time.time())

    def check_each_point():
        steps = plotted(page)
        assert steps[-1][1] <= time.time() and all(abs(end - start - 10) < 0.1 for start, end, _ in steps)
        for start, end, rate in steps:
            least, most = (sum(start + slack <= at < end - slack for at in sent_at) for slack in (SLACK_S, -SLACK_S))
            assert least <= round(rate * 10) <= most, (start, steps)
        return [rate for _, _, rate in steps]

    with broker.stream:
        load(100, 30)
        time.sleep(20 + 2 * SLACK_S)
        load(40, 30)
    visit(page, "topic?name=Gapped")
    page.get_by_label("Period").select_option("Last minute")
    until("the last minute", lambda: 0 < len(plotted(page)) <= 6)
    check_each_point()
    page.get_by_label("Period").select_option("Last hour")
    until("every message, once", lambda: charted_messages(page) == len(sent_at))
    assert re.fullmatch(r"0*1+0+1+0*", "".join(str(int(rate > 0)) for rate in check_each_point()))
    expect(page.locator(".chart > p")).to_contain_text("Steps of 10 s, until")
    pictures(page, "gap")


def test_a_chart_adds_up_two_broker_groups_and_a_hanging_master_is_never_green(page, servers):
    console = servers.start("first", command="standalone")
    servers.start("second", "brokerName=broker-b")
    until("both brokers", lambda: len(servers.admin("clusterList")) == 2)
    servers.create("Spread")
    visit(page, "topic?name=Spread", console)
    # The chart begins with the first step that both brokers have.
    until("a first step", lambda: plotted(page))
    for name, count in [("first", 30), ("second", 70)]:
        broker = Broker(f"127.0.0.1:{servers.ports[name]}", "")
        with broker.stream:
            for _ in range(count):
                broker.send("Spread")
    until("the sends of both", lambda: charted_messages(page) == 100)

    visit(page, "overview", console)
    expect(tile(page, "Brokers ready")).to_have_text("2 of 2")
    ready = page.get_by_text("ready", exact=True).first
    expect(ready).to_have_css("color", GREEN)
    servers.processes["second"].send_signal(signal.SIGSTOP)
    expect(page.locator(".age")).to_have_text(re.compile(r"These figures are 1\d s old"))
    assert GREEN not in page.locator("main .good").evaluate_all("(all) => all.map((it) => getComputedStyle(it).color)")
    expect(tile(page, "Brokers ready")).to_have_text("1 of 2")
    expect(tile(page, "Lag of all groups")).to_have_text("≥ 0")
    views(page, "hanging")
    servers.processes["second"].send_signal(signal.SIGCONT)
    expect(tile(page, "Brokers ready")).to_have_text("2 of 2")
    expect(ready).to_have_css("color", GREEN)


def test_a_reset_counts_the_messages_in_flight_and_calls_its_counts_upper_bounds(page):
    create("Flying", 1)
    produce("Flying", 30)
    admin("updateSubGroup", "-g", "fliers")
    broker = Broker(BROKER, "")
    with broker.stream:
        place = {"consumerGroup": "fliers", "topic": "Flying", "queueId": 0}
        broker.call(COMMIT_OFFSET, **place, commitOffset=19)
        broker.call(POP, **place, maxMsgNums=11, initMode=0, invisibleTime=600_000, pollTime=60_000, bornTime=int(time.time() * 1000))
    visit(page, "group?name=fliers")
    expect(tile(page, "Lag")).to_have_text("11")
    press(page, "Reset offsets")
    # After a move back, those in flight come again at their timeout too.
    for typed, repeated, skipped in [("1h", 30 + 11, 0), ("now", 0, 11)]:
        submit(page, "Preview", {"To this time": typed})
        expect(dialog(page)).to_contain_text(f"At most {repeated} messages are delivered again, and at most {skipped} are skipped.")
        expect(dialog(page).get_by_role("cell")).to_contain_text([str(repeated), str(skipped)])
        press(dialog(page), "Cancel")


def test_a_redrive_sends_what_was_confirmed_and_says_where_it_was_stopped(page):
    dead_letters("contract", 2)
    visit(page, "dead-letters?group=contract")
    log_in(page)
    press(page, "Redrive all that match")
    expect(dialog(page)).to_contain_text("Redrive 2 dead letters?")
    produce("%DLQ%contract", 218)
    press(dialog(page), "Redrive")
    expect(status(page)).to_have_text("2 dead letters were redriven.")
    assert stored("%RETRY%contract") == 2

    press(page, "Redrive all that match")
    submit(page, "Redrive", {"Messages per second": "1"})
    press(status(page), "Stop")
    expect(status(page)).to_have_text(re.compile(r"^Stopped. \d+ of 218 dead letters were redriven. Redrive again to send the rest.$"))
    sent = int(status(page).inner_text().split()[1])
    assert stored("%RETRY%contract") == 2 + sent
    views(page, "redrive-stopped")

    press(page, "Redrive all that match")
    submit(page, "Redrive", {"Messages per second": "1"})
    expect(status(page).get_by_role("progressbar")).to_be_visible()
    page.get_by_role("link", name="Topics").click()
    notice = page.locator("#notice")
    expect(notice).to_contain_text(f"of {218 - sent} dead letters were redriven")
    visit(page, "dead-letters?group=contract")
    page.reload()
    press(notice, "Dismiss")
    expect(notice).to_be_empty()

    press(page, "Redrive all that match")
    submit(page, "Redrive", {"Messages per second": "1"})
    expect(status(page).get_by_role("progressbar")).to_be_visible()
    page.on("dialog", lambda question: question.accept())
    page.reload()
    expect(notice).to_contain_text("dead letters were redriven. The next ones may have been sent too.")


def test_an_import_that_loses_the_network_says_where_to_go_on(page, tmp_path):
    create("Resumed", 1)
    file = tmp_path / "messages.jsonl"
    file.write_text("".join(json.dumps({"body": str(number)}) + "\n" for number in range(4500)))
    visit(page, "topic?name=Resumed")
    log_in(page)

    def start(left_out, count):
        press(page, "Import")
        dialog(page).get_by_label("An export").set_input_files(file)
        submit(page, "Check", {"Lines to leave out": left_out})
        press(page.get_by_role("dialog", name=f"Send {count} messages to Resumed?"), "Import")

    def is_fourth_piece(request):
        return "firstLine=3001" in request.post_data and "check" not in request.post_data

    page.route("**/api/import", lambda route: route.abort() if is_fourth_piece(route.request) else route.continue_())
    start("", "4,500")
    expect(status(page)).to_contain_text("3,000 of 4,500 messages were imported. To go on, import the file again and leave out the lines 1-3000.")
    expect(status(page)).to_contain_text("Some of the lines 3001 to 4000 may be stored too.")
    views(page, "import-cut-off")
    page.unroute_all()
    start("1 - 3000", "1,500")
    expect(status(page)).to_have_text("1,500 messages were imported.")
    assert text("consume", "-t", "Resumed").split() == [str(number) for number in range(4500)]


def test_a_send_that_is_under_way_cannot_be_cancelled_in_silence(page):
    create("Insisted", 1)
    visit(page, "topic?name=Insisted")
    log_in(page)
    held = []
    page.route("**/api/send", lambda route: held.append(route))
    press(page, "Send a message")
    submit(page, "Send", {"Body": "on its way"})
    expect(dialog(page).get_by_role("button", name="Cancel")).to_be_disabled()
    # A browser lets no page refuse Escape for ever.
    page.evaluate("document.querySelector('dialog').close()")
    until("the request", lambda: page.wait_for_timeout(10) or held)[0].continue_()
    expect(status(page)).to_contain_text("SEND_OK")


def test_a_group_that_does_not_exist_is_not_said_to_be_deleted(page):
    visit(page, "group?name=never")
    log_in(page)
    press(page, "Delete")
    expect(status(page)).to_have_text("group never is on no broker of cluster DefaultCluster")
    admin("updateSubGroup", "-g", "never")
    press(page, "Delete")
    expect(dialog(page)).to_contain_text("Delete never?")
    assert run("deleteSubGroup", "-g", "never").returncode == 0
    submit(page, "Delete", {"Type the name": "never"})
    expect(status(page)).to_have_text("never did not exist.")
