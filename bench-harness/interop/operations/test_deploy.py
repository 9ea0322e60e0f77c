"""The metrics, and the files of deploy/ that depend on them."""

import json
import os
import re
import shlex
import subprocess
from pathlib import Path

import pytest
import yaml
from support import REPO, URINGMQ, create, fetch, produce, text

DEPLOY = REPO / "deploy"
# The table is generated from the list that the servers export.
LABELS = {
    name: {*labels.split(", "), "cluster", "node_type", "node_id", "job", "instance", "le"}
    for name, labels in re.findall(r"^\| `(\w+)` \| (?:Counter|Gauge|Histogram) \| (.*?) \|", (REPO / "docs/reference/monitoring.md").read_text(), re.MULTILINE)
}


def promtool(*words, stdin=""):
    done = subprocess.run([os.environ["PROMTOOL"], *words], input=stdin, capture_output=True, check=False, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def assert_real(query, template):
    names = [re.sub(r"_(bucket|sum|count)$", "", name) for name in re.findall(r"\b(?:rocketmq|uringmq)_\w+", query)]
    assert names and set(names) <= set(LABELS), query
    grouped = [label.strip() for labels in re.findall(r"\b(?:by|on) \((.*?)\)", query) for label in labels.split(",")]
    used = {*grouped, *re.findall(r"(\w+)(?:=~?|!=|!~)\"", query), *re.findall(r"\{\{ ?(?:\$labels\.)?(\w+) ?\}\}", template)}
    assert used <= set().union(*(LABELS[name] for name in names)), query


def test_promtool_accepts_the_metrics():
    create("Scraped")
    produce("Scraped", 3)
    text("consume", "-t", "Scraped", "-g", "scraper", "-c", 1)
    scrape = fetch("metrics")
    # promtool wants base units, which Apache's names do not have.
    promtool("check", "metrics", stdin=scrape.replace("_milliseconds", "_seconds"))
    names = set(re.findall(r"^# TYPE (\w+)", scrape, re.MULTILINE))
    assert {"rocketmq_consumer_lag_latency", "uringmq_stage_duration_seconds", "uringmq_namesrv_brokers"} <= names <= set(LABELS)


def test_the_rules_are_valid_and_name_real_metrics():
    promtool("check", "rules", DEPLOY / "alerts.yml")
    for rule in yaml.safe_load((DEPLOY / "alerts.yml").read_text())["groups"][0]["rules"]:
        assert_real(rule["expr"], rule["annotations"]["summary"])


def test_the_dashboard_has_valid_queries_of_real_metrics(tmp_path):
    targets = [target for panel in json.loads((DEPLOY / "grafana.json").read_text())["panels"] for target in panel["targets"]]
    for target in targets:
        assert_real(target["expr"], target["legendFormat"])
    rules = [{"record": f"query_{n}", "expr": target["expr"].replace("$__rate_interval", "1m")} for n, target in enumerate(targets)]
    (tmp_path / "rules.yml").write_text(yaml.safe_dump({"groups": [{"name": "dashboard", "rules": rules}]}))
    promtool("check", "rules", tmp_path / "rules.yml")


def test_a_replicated_group_counts_once(tmp_path: Path) -> None:
    """Broker a has a master and a slave with late offsets. Broker b has two slaves and no master."""
    series = []
    replicas = [("a0", 1, 7, 10), ("a1", 0, 90, 10**6), ("b1", 0, 3, 20), ("b2", 0, 3, 20)]
    for instance, is_master, lag, age_ms in replicas:
        node = f'cluster="c",node_id="{instance[0]}",instance="{instance}"'
        group = f'{node},consumer_group="g",topic="T",is_system="false"'
        samples = {
            f"uringmq_replication_master{{{node}}}": is_master,
            f'rocketmq_consumer_lag_messages{{{group},is_retry="false"}}': lag,
            f'rocketmq_consumer_lag_messages{{{group},is_retry="true"}}': 1,
            f'rocketmq_consumer_lag_latency{{{group},is_retry="false"}}': age_ms,
        }
        series += [{"series": name, "values": f"{value}+0x10"} for name, value in samples.items()]
    panels = json.loads((DEPLOY / "grafana.json").read_text())["panels"]
    queries = {panel["title"]: panel["targets"][0]["expr"].replace("$cluster", "c") for panel in panels}
    labels = '{consumer_group="g",topic="T"}'
    test = {
        "interval": "1m",
        "input_series": series,
        "promql_expr_test": [
            {"expr": queries[title], "eval_time": "9m", "exp_samples": [{"labels": labels, "value": value}]}
            for title, value in [("Lag", 12), ("Age of the lag", 20)]
        ],
        "alert_rule_test": [{"alertname": "UringMQGroupBehind", "eval_time": "9m", "exp_alerts": []}],
    }
    (tmp_path / "test.yml").write_text(yaml.safe_dump({"rule_files": [str(DEPLOY / "alerts.yml")], "tests": [test]}))
    promtool("test", "rules", tmp_path / "test.yml")


def test_a_filling_disk_names_its_largest_holder(tmp_path: Path) -> None:
    """The finding of `calm` is no warning, and only `short` is nearly full."""
    holders = {
        "a": ('topic="T|U",cause="backlog",consumer_group="g"', "Topic T|U holds the most, 3GiB, for group g. To skip it: uringmq admin skipAccumulatedMessage -g='g' -t='T|U' --dry-run"),
        "b": ('topic="%DLQ%g",cause="dead_letters",consumer_group="g"', "Topic %DLQ%g holds the most, 3GiB. To send them again: uringmq admin dlq redrive -g='g' --dry-run"),
        "short": ('topic="T",cause="no_group"', "Topic T holds the most, 3GiB. To empty it: uringmq admin purgeTopic -t='T' --dry-run"),
    }
    samples: dict[str, float] = {'uringmq_disk_used_ratio{node_id="n",instance="short",path="/s"}': 0.82}
    for instance, (labels, _) in holders.items():
        samples[f'uringmq_disk_held_bytes{{instance="{instance}",{labels}}}'] = 3 << 30
        samples[f'uringmq_disk_held_bytes{{instance="{instance}",topic="Small",cause="reserve_time"}}'] = 1 << 20
    for instance, level, hours in [("a", "Warning", 5), ("b", "Warning", 5), ("none", "Warning", 5), ("calm", "Fine", 100), ("short", "Warning", 900)]:
        samples[f'uringmq_disk_full_in_seconds{{node_id="n",instance="{instance}"}}'] = hours * 3600
        samples[f'uringmq_finding{{instance="{instance}",finding="diskOutlook",level="{level}"}}'] = 1

    def alert(name: str, instance: str, summary: str, **labels: str) -> dict[str, dict[str, str]]:
        description = holders[instance][1] if instance in holders else "No topic holds any of it."
        runbook = f"file:///usr/share/doc/uringmq/docs/operate/runbooks.md#{name.lower()}"
        return {
            "exp_labels": {"severity": "warning", "node_id": "n", "instance": instance, **labels},
            "exp_annotations": {"summary": summary, "description": description, "runbook_url": runbook},
        }

    alerts = {
        "UringMQDiskWillFill": [alert("UringMQDiskWillFill", it, f"The disk of n at {it} will be full in about 5h 0m 0s.") for it in ("a", "b", "none")],
        "UringMQDiskFilling": [alert("UringMQDiskFilling", "short", "/s of n is over 80 % full; from 90 %, sends are refused.", path="/s")],
    }
    test = {
        "interval": "1m",
        "input_series": [{"series": name, "values": f"{value}+0x20"} for name, value in samples.items()],
        "alert_rule_test": [{"alertname": name, "eval_time": "19m", "exp_alerts": wanted} for name, wanted in alerts.items()],
    }
    (tmp_path / "test.yml").write_text(yaml.safe_dump({"rule_files": [str(DEPLOY / "alerts.yml")], "tests": [test]}))
    promtool("test", "rules", tmp_path / "test.yml")


@pytest.mark.parametrize(
    ("alert", "counter"),
    [
        ("UringMQMessagesSkipped", "uringmq_consumer_skipped_messages_total"),
        ("UringMQUnconsumedExpired", "uringmq_consumer_expired_messages_total"),
        ("UringMQDeadLetters", "rocketmq_send_to_dlq_messages_total"),
    ],
)
def test_a_counter_alerts_for_new_events_and_not_for_failed_scrapes(tmp_path: Path, alert: str, counter: str) -> None:
    """Each case has the counter and the CPU time for each minute, and the minutes in which the alert fires. `ax3` is four samples, `_x3` three gaps."""
    steady = "100+1x70"
    cases = {
        "one failed scrape": ("5x29 stale 5x39", "100+1x29 stale 131+1x39", []),
        "a long outage": ("5x29 stale _x19 5x20", "100+1x29 stale _x19 150+1x20", []),
        "an event during an outage": ("5x29 stale _x19 6x20", "100+1x29 stale _x19 150+1x20", range(50, 60)),
        "a further event": ("5x29 6x40", steady, range(30, 40)),
        "the first event": ("_x30 1x40", steady, range(30, 40)),
        "a series that begins at zero": ("_x30 0x40", steady, []),
        "an event soon after the start": ("_x32 1x38", "_x30 1+1x40", range(32, 42)),
        "an event before the first scrape": ("_x30 1x40", "_x30 1+1x40", range(30, 40)),
        "the same count right after a restart": ("1x29 stale 1x39", "100+1x29 stale 1+1x39", range(31, 41)),
        "the same count long after a restart": ("1x29 stale _x19 1x20", "100+1x29 stale 1+1x39", range(50, 60)),
    }
    target = 'cluster="c",node_id="n",job="j",instance="i"'
    tests = []
    for name, (counts, cpu, minutes) in cases.items():
        series = {f'{counter}{{{target},topic="T",consumer_group="g"}}': counts, f'uringmq_core_cpu_seconds_total{{{target},core="0"}}': cpu}
        # Prometheus 2 and 3 differ in whether a range includes its start, so the last minute of an alert is not checked.
        unchecked = {minutes[-1], minutes[-1] + 1} if minutes else set()
        firing = f'count(ALERTS{{alertname="{alert}",alertstate="firing"}})'
        checks = [
            {"expr": firing, "eval_time": f"{minute}m", "exp_samples": [{"labels": "{}", "value": 1}] if minute in minutes else []}
            for minute in range(15, 70)
            if minute not in unchecked
        ]
        tests.append({"name": name, "interval": "1m", "input_series": [{"series": key, "values": values} for key, values in series.items()], "promql_expr_test": checks})
    (tmp_path / "test.yml").write_text(yaml.safe_dump({"rule_files": [str(DEPLOY / "alerts.yml")], "tests": tests}))
    promtool("test", "rules", tmp_path / "test.yml")


def test_each_alert_links_to_its_runbook() -> None:
    runbooks = (REPO / "docs/operate/runbooks.md").read_text()
    rules = yaml.safe_load((DEPLOY / "alerts.yml").read_text())["groups"][0]["rules"]
    assert sorted(re.findall(r"^### (\w+)$", runbooks, re.MULTILINE)) == sorted(rule["alert"] for rule in rules)
    for rule in rules:
        assert rule["annotations"]["runbook_url"].endswith(f"/docs/operate/runbooks.md#{rule['alert'].lower()}")


def test_the_commands_for_operators_are_understood(tmp_path: Path) -> None:
    """An unknown subcommand or flag is refused before --help is reached."""
    pages = [page for folder in ("deploy", "operate", "migrate") for page in (REPO / "docs" / folder).glob("*.md")]
    commands = {command for page in pages for command in re.findall(r"[`\n]uringmq ((?:admin|store|node) [^`\n]*)", page.read_text())}
    assert "admin doctor" in commands
    for command in commands:
        done = subprocess.run([URINGMQ, *shlex.split(command.split(" > ")[0], comments=True), "--help"], capture_output=True, check=False, text=True, cwd=tmp_path)
        assert done.returncode == 0 and "Usage:" in done.stdout, f"{command}: {done.stderr}"
