"""Checks that each text that a server can show in the console has a Chinese one, and that no translation is left over.

A text is a string literal of several words, outside tests and log lines. Its key is the literal with `{}` for each value.
"""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path

REPO = Path(__file__).resolve().parent.parent
# The sources of each table in tools/console/assets. Any file of the broker that raises a finding is a source too.
SOURCES = {
    "zh-checks.js": ["tools/admin/src/cluster/health.rs", "tools/admin/src/cluster/health/*.rs", "tools/admin/src/cluster/findings.rs", "tools/admin/src/cluster/failures.rs"],
    "zh-server.js": ["tools/admin/src/cluster.rs", "tools/admin/src/cluster/**/*.rs", "tools/admin/src/calls.rs", "tools/admin/src/calls/*.rs", "tools/admin/src/time.rs", "tools/console/src/api.rs", "tools/console/src/health.rs", "lib/config/src/typed.rs"],
    "zh-broker.js": [
        "broker/src/access/judge.rs",
        "broker/rules/src/config/group/*.rs",
        "broker/rules/src/config/group_keys.rs",
        "broker/rules/src/config/rates.rs",
        "broker/rules/src/config/risks.rs",
        "broker/rules/src/config/values.rs",
        "broker/src/control/members/conflicts.rs",
        "broker/src/handlers/configuration.rs",
        "broker/src/handlers/security_findings.rs",
        "broker/src/handlers/stats/expiring.rs",
        "broker/src/handlers/stats/holders.rs",
        "broker/src/handlers/stats/members.rs",
        "broker/src/handlers/stats/report.rs",
        "broker/src/handlers/stats/visible.rs",
        "broker/src/handlers/untaken_resets.rs",
        "broker/rules/src/metadata/attributes.rs",
        "broker/rules/src/state_log/start.rs",
        "broker/rules/src/state_log/verify.rs",
        "broker/rules/src/transaction/stuck.rs",
        "broker/src/replication/peers/agree.rs",
        "broker/src/replication/election/controller/agent.rs",
        "broker/src/replication/election/controller/leader.rs",
        "broker/src/replication/state/group_settings/*.rs",
        "broker/src/replication/election/probe.rs",
        "broker/src/replication/log_copy/slave/intake.rs",
        "broker/src/replication/log_copy/slave/known_master.rs",
        "broker/rules/src/repair/extent.rs",
        "broker/src/server/start_checks.rs",
        "broker/src/tiering/read_only.rs",
        "broker/src/tiering/retention.rs",
        "controller/src/identity/*.rs",
        "lib/monitor/src/conflicts.rs",
        "lib/monitor/src/log_level.rs",
        "lib/config/src/settings.rs",
        "lib/config/src/settings/ignored.rs",
        "lib/config/src/settings/key.rs",
        "lib/config/src/settings/listed.rs",
        "lib/config/src/settings/update.rs",
        "lib/config/src/settings/reader.rs",
        "lib/runtime/src/selection.rs",
        "lib/security/src/acl/admin.rs",
        "lib/security/src/acl/error.rs",
        "lib/security/src/acl/ineffective.rs",
        "lib/security/src/acl/policy.rs",
        "lib/security/src/acl/surprises.rs",
        "lib/security/src/tls/expiry.rs",
        "lib/security/src/tls/review.rs",
        "lib/tier/src/error.rs",
        "lib/tier/src/lost.rs",
        "lib/tier/src/write/rewrite.rs",
        "lib/tier/src/write/undo.rs",
        "lib/tier/src/write/upkeep.rs",
        "uringmq/src/node/links.rs",
        "uringmq/src/node/roster.rs",
    ],
}
# Only the command line reaches these.
NOT_SHOWN = {f"tools/admin/src/cluster/holdings/{name}.rs" for name in ("compacted", "copy", "definitions", "retire", "sender")}
NOT_SHOWN |= {str(path.relative_to(REPO)) for path in REPO.glob("tools/admin/src/cluster/holdings/definitions/*.rs")}
SILENT_CALLS = {"debug!", "info!", "warn!", "error!", "expect", "panic!", "assert!", "unreachable!", "deprecated", "Check::ok", "contains", "starts_with"}
RAISES_FINDING = re.compile(r"findings\s*\.set\(")
STRING = r'"(?:\\.|[^"\\])*"'
TOKEN = re.compile(rf"""//[^\n]*|r#".*?"#|{STRING}|'(?:\\.|[^'\\])'|(?:Check::)?\w*!?\(|\)""", re.DOTALL)
ENTRY = re.compile(rf"^  ({STRING}|\w+):\s+({STRING}),$", re.MULTILINE)


def literals(source: str) -> Iterator[str]:
    """Yields the key of each string literal that can reach a user."""
    calls: list[str] = []
    for token in TOKEN.findall(source.partition("#[cfg(test)]\nmod tests {")[0]):
        if token.startswith("//"):
            continue
        if token.endswith("("):
            calls.append(token[:-1])
        elif token == ")":
            calls.pop()
        elif token.startswith('"') and SILENT_CALLS.isdisjoint(calls):
            text = re.sub(r"\\\n\s*", "", token[1:-1]).replace('\\"', '"')
            key = re.sub(r"\{[^{}]*\}", "{}", text)
            if calls[-1:] == ["join"]:
                yield "{}" + key + "{}"
            else:
                # A text that starts or ends with a separator is joined to another.
                before = "{}" if key.startswith((" ", "; ", ", ", ". ")) else ""
                yield before + key + ("{}" if before and key.endswith(" ") else "")


def is_prose(key: str) -> bool:
    return " " in key.strip() and re.search("[a-z]{2}", key) is not None and not key.startswith(("uringmq admin ", "# "))


def server_texts(repo: Path) -> dict[str, tuple[str, str]]:
    """Maps each key to its table and its source file."""
    raising = [str(path.relative_to(repo)) for path in sorted(repo.glob("broker/**/src/**/*.rs")) if RAISES_FINDING.search(path.read_text())]
    found: dict[str, tuple[str, str]] = {}
    for table, patterns in [*SOURCES.items(), ("zh-broker.js", raising)]:
        for pattern in patterns:
            for path in sorted(repo.glob(pattern)):
                name = str(path.relative_to(repo))
                if name not in NOT_SHOWN and path.name != "tests.rs":
                    for key in literals(path.read_text()):
                        found.setdefault(key, (table, name))
    return found


def translations(repo: Path) -> dict[str, str]:
    tables = "".join(path.read_text() for table in SOURCES for path in repo.glob(f"tools/console/assets/{table}"))
    return {json.loads(key) if key.startswith('"') else key: json.loads(text) for key, text in ENTRY.findall(tables)}


def faults(repo: Path) -> list[str]:
    texts = server_texts(repo)
    chinese = translations(repo)
    found = [f'{source}: "{key}" has no Chinese text in tools/console/assets/{table}' for key, (table, source) in texts.items() if is_prose(key) and key not in chinese]
    for key, text in chinese.items():
        indexes = [int(index or position) for position, index in enumerate(re.findall(r"\{[=+]?(\d?)\}", text))]
        # A value that directly follows a word may be a plural ending.
        needed = {index for index, before in enumerate(key.split("{}")[:-1]) if not before[-1:].isalpha()}
        if key not in texts:
            found.append(f'"{key}" is translated, but no server says it')
        elif not needed <= set(indexes) <= set(range(key.count("{}"))):
            found.append(f'"{key}" and its Chinese text have different values')
    return found


if __name__ == "__main__":
    sys.exit("\n".join(faults(REPO)) or None)
