"""The console's pages for users, deletion, a topic's facts, settings, controllers and the tier."""

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from pages import MARKUP, assert_no_markup, dialog, follow, line, log_in, picture, press, status, submit, tile, visit
from playwright.sync_api import Page, expect
from servers import Servers, free_port
from support import BROKER, Application, admin, create, produce, run, text, until

NO_RIGHT = "You have no right to see this."


class Secured(Servers):
    """A broker with ACL and a tier. `viewer` may view everything, and `team` may only consume. Commands run as root."""

    def open(self) -> None:
        users = ['initAuthenticationUser={"username":"root","password":"root-s3cret"}', 'innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"inner-s3cret"}']
        tier = [f"tieredStoreUrl=file://{self.directory}/tier", "tieredStoreGroupCommitTimeout=1000"]
        (self.directory / "password").write_text("root-s3cret\n")
        self.console = self.start("broker", "authenticationEnabled=true", "authorizationEnabled=true", *users, *tier, command="standalone")
        self.address = f"127.0.0.1:{self.ports['broker']}"
        self.create("Orders", "-a", "+reserve.time=8760")
        self.admin("produce", "-t", "Orders", "an order")
        self.admin("updateSubGroup", "-g", "billing")
        for user, resources, actions in [("viewer", "*", "Get,List"), ("team", "Topic:Orders,Group:billing", "Sub")]:
            self.admin("createUser", "-u", user, "-p", f"{user}-s3cret")
            self.admin("createAcl", "-s", f"User:{user}", "-r", resources, "-a", actions, "-d", "Allow")

    def run(self, *words: object) -> subprocess.CompletedProcess[str]:
        return super().run(*words, "--user", "root", "--user-password-file", self.directory / "password")

    def enter(self, page: Page, user: str, place: str) -> None:
        visit(page, place, self.console)
        submit(page, "Log in", {"User": user, "Password": f"{user}-s3cret"})
        expect(page.locator("#account")).to_have_text(f"Log out {user}")

    def setting(self, key: str) -> str:
        return self.admin("getBrokerConfig")[self.address][key]


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    own = Secured(tmp_path_factory.mktemp("secured"))
    try:
        own.open()
        yield own
    finally:
        own.close()


def expect_refusal(page: Page, words: str) -> None:
    expect(dialog(page).get_by_role("alert")).to_contain_text(words)


def expect_disabled(page: Page, *names: str) -> None:
    for name in names:
        expect(page.get_by_role("button", name=name, exact=True).first).to_be_disabled()


def call(page: Page, name: str, fields: dict[str, str], method: str = "GET") -> Any:
    """Returns the response to a call in the page's session, or its error."""
    return page.evaluate("(args) => import('./login.js').then((it) => it.request(...args)).catch((error) => error.message)", [name, fields, method])


def test_users_and_policies_are_managed_and_no_password_is_shown(page: Page, secured: Secured) -> None:
    def entries() -> list[tuple[object, ...]]:
        return sorted((it["resource"], it["actions"], it["decision"], it["sourceIps"]) for it in secured.admin("getAcl", "-s", f"User:{MARKUP}"))

    secured.enter(page, "root", "users")
    press(page, "Create a user")
    submit(page, "Create", {"Name": MARKUP, "Password": "new-s3cret", "The same again": "a slip"})
    expect_refusal(page, "The passwords differ.")
    submit(page, "Create", {"The same again": "new-s3cret"})
    expect(line(page, "#users", MARKUP)).to_contain_text("enabled")
    press(page, "Add a policy")
    dialog(page).get_by_label("User").select_option(label=MARKUP)
    submit(page, "Save", {"Resources": "Topic:Ledger，Group:audit*", "Actions": "Publish"})
    expect_refusal(page, "Publish")
    submit(page, "Save", {"Actions": "Pub, Sub", "Only from": "10.0.0.0/8"})
    press(line(page, "#policies", "Topic:Ledger"), "Edit")
    dialog(page).get_by_label("Decision").select_option("Deny")
    press(dialog(page), "Save")
    expect(line(page, "#policies", "Topic:Ledger")).to_contain_text("Deny")
    assert entries() == [(resource, ["Pub", "Sub"], decision, ["10.0.0.0/8"]) for resource, decision in [("Group:audit*", "Allow"), ("Topic:Ledger", "Deny")]]
    picture(page, "users")

    press(page, "Add a policy")
    dialog(page).get_by_label("User").select_option(label=MARKUP)
    submit(page, "Save", {"Resources": "topic:Ledger", "Actions": "Get"})
    expect(page.get_by_role("dialog", name="Replace these policies?")).to_contain_text("Deny")
    press(dialog(page), "Replace")
    expect(page.locator("#problems")).to_contain_text("Topic:Ledger")
    expect(line(page, "#policies", "Topic:Ledger")).to_contain_text("Allow")
    press(line(page, "#policies", "Group:audit*"), "Delete")
    press(dialog(page), "Delete")
    expect(line(page, "#policies", "Group:audit*")).to_have_count(0)
    assert "only spaces" in call(page, "delete-policy", {"subject": f"User:{MARKUP}", "resource": " "}, "POST")
    assert entries() == [("Topic:Ledger", ["Get"], "Allow", None)]

    for state, typed, password in [("disabled", "", "new-s3cret"), ("enabled", "next-s3cret", "next-s3cret")]:
        press(line(page, "#users", MARKUP), "Edit")
        dialog(page).get_by_label("State").select_option(label=state)
        submit(page, "Save", {"New password": typed, "The same again": typed})
        expect(line(page, "#users", MARKUP)).to_contain_text(state)
        assert secured.admin("getUser", "-u", MARKUP)[0]["password"] == password
    assert "s3cret" not in str(call(page, "users", {})["result"]) + secured.log("broker")
    press(line(page, "#users", MARKUP), "Delete")
    assert_no_markup(page)
    press(dialog(page), "Delete")
    expect(page.get_by_text(MARKUP)).to_have_count(0)
    assert secured.run("getUser", "-u", MARKUP).returncode == 1


def test_a_deletion_shows_what_would_be_lost_and_needs_the_name(page: Page) -> None:
    for topic, count in [("Doomed", 30), ("%DLQ%leavers", 2)]:
        create(topic, 1)
        produce(topic, count)
    for group, count in [("leavers", 10), ("stayers", 25)]:
        text("consume", "-t", "Doomed", "-g", group, "-c", count)
    visit(page, "groups")
    log_in(page)
    for kind, name, losses in [("group", "leavers", ["20", "0", "2", "0"]), ("topic", "Doomed", ["30", "0", "5"])]:
        visit(page, f"{kind}?name={name}")
        press(page, "Delete")
        expect(dialog(page).locator("dd")).to_have_text(losses)
        submit(page, "Delete", {"Type the name": "yes"})
        expect_refusal(page, f"That is not {name}.")
        picture(page, f"delete-{kind}")
        submit(page, "Delete", {"Type the name": name})
        expect(status(page)).to_have_text(f"{name} was deleted.")
    assert run("getConsumerConfig", "-g", "leavers").returncode == 1
    assert {"Doomed", "%DLQ%leavers"}.isdisjoint(admin("topicList"))


def test_a_user_with_rights_on_one_topic_deletes_its_route_too(page: Page, secured: Secured) -> None:
    secured.create("Owned")
    secured.admin("createUser", "-u", "owner", "-p", "owner-s3cret")
    secured.admin("createAcl", "-s", "User:owner", "-r", "Topic:Owned", "-a", "All", "-d", "Allow")
    secured.enter(page, "owner", "topic?name=Owned")
    expect(page.locator("#storage td")).to_contain_text(["NORMAL", "0 B", "Could not be read"])
    press(page, "Delete")
    submit(page, "Delete", {"Type the name": "Owned"})
    expect(page.get_by_text("no permission to see any topic")).to_be_visible()
    expect(status(page)).to_have_text("Owned was deleted.")
    assert "Owned" not in secured.admin("topicList")


def test_differing_broker_groups_are_named_and_a_missing_one_stops_deletions(page: Page, servers: Servers) -> None:
    console = servers.start("first", command="standalone")
    servers.start("second", "brokerName=broker-b")
    until("both brokers", lambda: len(servers.admin("clusterList")) == 2)
    servers.create("Spread")
    servers.admin("createUser", "-u", "lone", "-p", "a-s3cret", "-b", f"127.0.0.1:{servers.ports['second']}")
    visit(page, "users", console)
    expect(line(page, "#users", "lone")).to_contain_text("only on broker-b")
    expect(page.locator(".finding").first).to_contain_text("authenticationEnabled is off")
    assert call(page, "delete-user", {"name": "lone"}, "POST") == "A change needs a login."
    for name in ("users", "broker-settings"):
        assert page.request.get(f"{console}api/{name}", headers={"Via": "1.1 proxy"}).status == 401
    log_in(page, "a-password")
    servers.processes["second"].kill()
    until("its absence", lambda: "is missing" in servers.run("topicList").stderr)
    assert "broker-b is missing" in call(page, "delete-topic", {"name": "Spread"}, "POST")
    assert [it["broker"] for it in call(page, "topic-storage", {"name": "Spread"})["result"]] == ["broker-a"]


def test_a_topic_shows_its_type_size_retention_and_producers(page: Page, java: Application) -> None:
    create("Facts", 1)
    admin("updateTopic", "-t", "Facts", "--merge", "-a", "+message.type=FIFO")
    text("produce", "-t", "Facts", stdin=(b"x" * 10_240 + b"\n") * 300)
    java.send("Facts", "key", "from Java")
    until("the messages", lambda: admin("topicStatus", "-t", "Facts")[0]["maxOffset"] == 301)
    admin("updateBrokerConfig", "-b", BROKER, "-k", "fileReservedTime", "-v", 96)
    visit(page, "topic?name=Facts")
    expect(page.locator("#storage td")).to_have_text(["broker-a", "FIFO", re.compile("^5 min, with a DEDUP_KEY"), "3 MiB", re.compile("^4 days"), "no tier", "none"])
    until("the producer's heartbeat", lambda: run("producerConnection", "-g", "shop", "-t", "Facts").returncode == 0)
    press(page, "Find producers")
    expect(line(page, "#producers", "1")).to_contain_text(re.compile("shop.*JAVA"))
    expect(line(page, "#producers", "31")).to_contain_text("127.0.0.1")
    picture(page, "topic-facts")


def test_a_setting_is_found_and_changed_and_secrets_stay_hidden(page: Page, secured: Secured) -> None:
    secured.enter(page, "root", "overview")
    follow(page.get_by_role("link", name="Settings"))
    press(page, "Show more")
    expect(line(page, "#settings", "writerCpu")).to_be_visible()
    for key, words in [("listenPort", "with a restart"), ("storePathRootDir", "only in the file"), ("initAuthenticationUser", "******")]:
        page.get_by_label("Search the settings").fill(key.lower())
        expect(line(page, "#settings", key)).to_contain_text(words)
        expect(line(page, "#settings", key).get_by_role("button")).to_have_count(0)
    page.get_by_label("Search the settings").fill("ReservedTime")
    press(line(page, "#settings", "fileReservedTime"), "Edit")
    submit(page, "Save", {"Value": "soon"})
    press(dialog(page), "Change")
    expect_refusal(page, "fileReservedTime = 'soon'")
    submit(page, "Save", {"Value": "168"})
    press(dialog(page), "Change")
    expect(line(page, "#settings", "fileReservedTime")).to_contain_text("168")
    assert secured.setting("fileReservedTime") == "168"
    picture(page, "settings")
    secret = {"address": secured.address, "key": "initAuthenticationUser", "value": "typed-s3cret"}
    assert "security setting" in call(page, "save-broker-setting", secret, "POST")
    assert "s3cret" not in str(call(page, "broker-settings", {"address": secured.address})["result"]) + secured.log("broker")
    visit(page, f"broker?address={secured.namesrv}", secured.console)
    expect(page.locator("main")).to_contain_text(f"Could not be read: no broker is registered at {secured.namesrv}")


def test_the_tier_shows_its_size_and_a_deleted_topic(page: Page, secured: Secured) -> None:
    secured.create("Regretted")
    secured.admin("produce", "-t", "Regretted", "still needed")
    secured.admin("deleteTopic", "-t", "Regretted")
    until("the upload", lambda: (tier := secured.admin("tier", "status")[0])["storedBytes"] > 0 and "Regretted" in str(tier["removals"]))
    secured.enter(page, "viewer", "tier")
    expect(tile(page, "In the tier")).to_have_text(re.compile("^[1-9].*B$"))
    expect(line(page, "main", "Regretted")).to_contain_text("deleted")
    picture(page, "tier")
    expect_disabled(page, "Undelete")
    visit(page, "topic?name=Orders", secured.console)
    expect(page.locator('#storage td[data-heading="Kept in the tier"]')).to_have_text(re.compile("^365 days"))
    visit(page, "tier")
    expect(page.locator("main")).to_contain_text("This broker has no tier.")


def test_a_deleted_topic_is_brought_back_by_a_button(page: Page, secured: Secured) -> None:
    secured.create("Mistaken")
    secured.admin("produce", "-t", "Mistaken", "still needed")
    secured.admin("deleteTopic", "-t", "Mistaken")
    until("the removal", lambda: "Mistaken" in str(secured.admin("tier", "status")[0]["removals"]))
    secured.enter(page, "root", "tier")
    press(line(page, "main", "Mistaken"), "Undelete")
    press(dialog(page), "Undelete")
    expect(status(page)).to_have_text("Mistaken is back on broker-a, with 1 messages.")
    expect(line(page, "main", "Mistaken")).to_have_count(0)
    until("the message", lambda: secured.run("consume", "-t", "Mistaken").stdout == "still needed\n")


def test_the_controllers_show_their_leader_and_its_loss(page: Page, servers: Servers, tmp_path: Path) -> None:
    address = f"127.0.0.1:{servers.ports.setdefault('controller', free_port())}"
    member = ["controllerDLegerGroup=group", f"controllerDLegerPeers=n0-{address}", "controllerDLegerSelfId=n0"]
    servers.start("controller", f"controllerStorePath={tmp_path / 'raft'}", *member, command="controller")
    console = servers.start("broker", "enableControllerMode=true", f"controllerAddr={address}", command="standalone")
    visit(page, "controllers", console)

    def shows(words: str) -> bool:
        with page.expect_response(re.compile("api/controllers")):
            press(page, "Refresh")
        return re.search(words, page.locator("main").inner_text()) is not None

    until("the leader and the master", lambda: shows(rf"(?s){address}\s+leader\s+responds.*broker-a.*master\s+yes\s+yes"))
    picture(page, "controllers")
    servers.stop("controller")
    until("the loss", lambda: shows("No leader responds"))
    visit(page, "controllers")
    expect(page.locator("main")).to_contain_text("uses no controller")


def test_the_editor_sets_and_removes_a_rate_limit(page: Page) -> None:
    admin("updateSubGroup", "-g", "throttled", "--attributes", "+priority.factor=50")
    visit(page, "group?name=throttled")
    log_in(page)
    for before, typed, limit in [("", "250", {"consume.rate": "250"}), ("250", "", {})]:
        press(page, "Edit")
        expect(dialog(page).get_by_label("Rate limit")).to_have_value(before)
        submit(page, "Save", {"Rate limit": typed})
        press(dialog(page), "Change")
        expect(page.locator("dialog")).to_have_count(0)
        assert admin("getConsumerConfig", "-g", "throttled")[0]["config"]["attributes"] == {"priority.factor": "50", **limit}


def test_the_audit_page_finds_a_change_by_its_user_and_subject(page: Page, secured: Secured) -> None:
    secured.enter(page, "root", "users")
    call(page, "save-user", {"name": "audited", "password": "audit-s3cret", "create": "true"}, "POST")
    call(page, "delete-user", {"name": "audited"}, "POST")
    visit(page, "audit", secured.console)
    page.get_by_label("Subject's name").fill("audited")
    page.get_by_label("User", exact=True).fill("root")
    press(page, "Search")
    rows = page.locator("tbody tr:not(.details)", has_text="audited")
    expect(rows).to_have_count(2)
    expect(rows.first).to_contain_text("AUTH_DELETE_USER")
    expect(rows.last).to_contain_text("AUTH_CREATE_USER")
    picture(page, "audit")
    assert "s3cret" not in str(call(page, "audit", {"name": "audited"})["result"])
    page.get_by_label("Any text").fill(MARKUP)
    press(page, "Search")
    expect(page.locator("main")).to_contain_text("No records found.")
    assert_no_markup(page)


def test_a_user_without_rights_on_the_cluster_sees_none_of_its_pages(page: Page, secured: Secured) -> None:
    secured.enter(page, "team", "topic?name=Orders")
    expect(page.locator("#storage")).to_contain_text(NO_RIGHT)
    expect_disabled(page, "Delete")
    assert call(page, "delete-topic-preview", {"name": "Orders"})["result"]["loss"]["unconsumed"] is None
    assert "no permission" in call(page, "producers", {"name": "TBW102"})
    for place, title in [("users", "Users and policies"), (f"broker?address={secured.address}", "Broker settings"), ("controllers", "Controllers"), ("tier", "Tiered storage")]:
        visit(page, place, secured.console)
        expect(page.locator("h1")).to_have_text(title)
        expect(page.locator("main")).to_contain_text(NO_RIGHT)
        expect(page.locator(".card")).to_have_count(0)


def test_a_viewer_can_change_nothing(page: Page, secured: Secured) -> None:
    def state() -> list[object]:
        commands = [["listUser"], ["listAcl"], ["topicStatus", "-t", "Orders"], ["getConsumerConfig", "-g", "billing"]]
        return [secured.setting("fileReservedTime"), *(secured.admin(*words) for words in commands)]

    before = state()
    secured.enter(page, "viewer", "users")
    for place, buttons in [
        ("users", ["Create a user", "Add a policy", "Edit", "Delete"]),
        ("topics", ["Create a topic"]),
        ("groups", ["Create a group"]),
        ("topic?name=Orders", ["Send a message", "Import", "Edit", "Delete"]),
        ("dead-letters?group=billing", ["Redrive all that match"]),
        (f"broker?address={secured.address}", ["Edit"]),
        ("group?name=billing", ["Reset offsets", "Edit", "Delete"]),
    ]:
        visit(page, place, secured.console)
        expect_disabled(page, *buttons)
    picture(page, "viewer")
    for name, fields in [
        ("delete-user", {"name": "team"}),
        ("delete-group", {"name": "billing", "cluster": "DefaultCluster"}),
        ("delete-topic", {"name": "Orders", "cluster": "DefaultCluster"}),
        ("undelete", {"topic": "Regretted", "broker": "broker-a"}),
        ("save-user", {"name": "viewer", "userType": "Super"}),
        ("save-policy", {"subject": "User:viewer", "resources": "*", "actions": "All", "decision": "Allow"}),
        ("delete-policy", {"subject": "User:team", "resource": "Topic:Orders"}),
        ("save-broker-setting", {"address": secured.address, "key": "fileReservedTime", "value": "1"}),
        ("save-group", {"name": "billing", "attributes": "+consume.rate=1"}),
    ]:
        assert "no permission" in call(page, name, fields, "POST"), name
    assert state() == before
