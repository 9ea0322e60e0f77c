"""The console of one of three nodes, while the master dies."""

import json
import random
import re
import subprocess

import pytest
from pages import charted_messages, dialog, line, log_in, pictures, press, status, submit, tile, visit
from playwright.sync_api import expect
from servers import Servers
from support import URINGMQ, until

SETTINGS = "shards=1\nmappedFileSizeCommitLog=8388608\nmaxHashSlotNum=10000\nmaxIndexNum=40000\nwarmAheadBytes=0\nconsolePassword=a-password\n"


class Nodes(Servers):
    """Nodes use the usual ports, so they get a loopback network of their own."""

    def __init__(self, directory):
        super().__init__(directory)
        network = f"127.{random.randrange(1, 255)}.{random.randrange(256)}"
        self.hosts = [f"{network}.{number}" for number in (1, 2, 3)]
        self.namesrv = ";".join(self.hosts)

    def start_node(self, host):
        conf = self.directory / f"{host}.conf"
        conf.write_text(SETTINGS)
        with (self.directory / f"{host}.log").open("w") as log:
            command = [URINGMQ, "node", "--peers", ",".join(self.hosts), "--address", host, "--dir", self.directory / host, "-c", conf]
            self.processes[host] = subprocess.Popen(command, stdout=log, stderr=log)

    def master(self, replicas):
        """Waits until so many replicas are in sync, and returns the host of their master."""

        def found():
            done = self.run("getSyncStateSet", "--json")
            members = [it for it in json.loads(done.stdout or "[]") if it["inSync"] and it["alive"]]
            return len(members) == replicas and next((it["address"].split(":")[0] for it in members if it["master"]), None)

        host = until(f"{replicas} replicas in sync", found)
        until("a send", lambda: self.run("produce", "-t", "Probe", "x").returncode == 0)
        return host

    def console(self, host):
        return until("the console", lambda: re.search(r"^console +(\S+)", self.log(host), re.MULTILINE))[1]

    def bodies(self, topic):
        return {json.loads(message)["body"] for message in self.run("export", "-t", topic).stdout.splitlines()}


@pytest.fixture
def nodes(tmp_path):
    own = Nodes(tmp_path)
    try:
        for host in own.hosts:
            own.start_node(host)
        yield own
    finally:
        own.close()


def test_a_setting_goes_to_all_replicas_without_a_false_warning(page, nodes):
    master = nodes.master(3)
    visit(page, f"broker?address={master}:10911", nodes.console(master))
    log_in(page, "a-password")
    for key, value in [("defaultTopicQueueNums", "3"), *(("fileReservedTime", hours) for hours in ("90", "80", "70"))]:
        page.get_by_label("Search the settings").fill(key)
        press(line(page, "#settings", key), "Edit")
        submit(page, "Save", {"Value": value})
        press(dialog(page), "Change")
        expect(line(page, "#settings", key).get_by_text(value, exact=True)).to_be_visible()
        assert "not in force" not in page.locator("#problems").inner_text()
        assert [nodes.admin("getBrokerConfig", "-b", f"{host}:10911")[f"{host}:10911"][key] for host in nodes.hosts] == [value] * 3


def test_a_redrive_and_an_import_go_on_after_a_failover(page, nodes, tmp_path):
    master = nodes.master(3)
    nodes.admin("updateSubGroup", "-g", "patient")
    for topic in ("%DLQ%patient", "%RETRY%patient", "Copy"):
        nodes.create(topic)
    letters = {f"letter-{number}" for number in range(300)}
    assert nodes.run("produce", "-t", "%DLQ%patient", *letters).returncode == 0
    # Either slave may be elected, so both consoles are open.
    other = page.context.browser.new_page()
    tabs = dict(zip([host for host in nodes.hosts if host != master], [page, other], strict=True))
    for host, tab in tabs.items():
        visit(tab, "topic?name=%25DLQ%25patient", nodes.console(host))
        log_in(tab, "a-password")
    for tab in tabs.values():
        until("the sends in the chart", lambda tab=tab: charted_messages(tab) == 300)

    console = page.url.split("#")[0]
    visit(page, "dead-letters?group=patient", console)
    press(page, "Redrive all that match")
    submit(page, "Redrive", {"Messages per second": "20"})
    expect(status(page)).to_contain_text(re.compile(r"[1-9]\d* / 300"))
    nodes.processes[master].kill()
    expect(status(page)).to_contain_text("dead letters were redriven.")
    dead, master = master, nodes.master(2)
    # The election may have fitted between two steps.
    if status(page).inner_text() != "300 dead letters were redriven.":
        expect(status(page)).to_contain_text(re.compile(r"[1-9]\d* of 300 dead letters were redriven.*Redrive again"))
        press(page, "Redrive all that match")
        press(dialog(page), "Redrive")
        expect(status(page)).to_have_text(re.compile(r"^\d+ dead letters were redriven.$"))
    assert nodes.bodies("%RETRY%patient") == letters

    promoted = tabs[master]
    visit(promoted, "topic?name=%25DLQ%25patient", nodes.console(master))
    promoted.reload()
    expect(promoted.locator("#account")).to_have_text("Log out admin")
    until("the earlier sends in the chart", lambda: charted_messages(promoted) == 300)
    other.close()

    visit(page, "overview", console)
    expect(tile(page, "Brokers ready")).to_have_text("2 of 3")
    expect(page.locator("#checks > .fault > b")).to_have_text([re.compile(f"^node {dead}: "), re.compile("has 2 of 3 replicas in sync")])
    pictures(page, "dead-node")
    press(page, "English")

    nodes.start_node(dead)
    master = nodes.master(3)
    file = tmp_path / "messages.jsonl"
    file.write_text("".join(json.dumps({"body": str(number)}) + "\n" for number in range(3000)))
    visit(page, "topic?name=Copy", nodes.console(dead))
    log_in(page, "a-password")

    def start(left_out):
        press(page, "Import")
        dialog(page).get_by_label("An export").set_input_files(file)
        submit(page, "Check", {"Lines to leave out": left_out})
        press(page.get_by_role("dialog", name=re.compile("^Send")), "Import")

    def kill_at_the_second_piece(route):
        if "firstLine=1001" in route.request.post_data and "check" not in route.request.post_data:
            nodes.processes[master].kill()
        route.continue_()

    page.route("**/api/import", kill_at_the_second_piece)
    start("")
    expect(status(page)).to_contain_text("messages were imported.")
    page.unroute_all()
    nodes.master(2)
    # An import waits a while for a new master, so it may have needed no help.
    if left_out := re.search(r"leave out the lines ([-\d, ]+)", status(page).inner_text()):
        start(left_out[1])
        expect(status(page)).to_have_text(re.compile(r"^[\d,]+ messages were imported.$"))
    assert nodes.bodies("Copy") == {str(number) for number in range(3000)}
