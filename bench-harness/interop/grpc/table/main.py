"""Runs a suite of table.py with several clients side by side, and prints a line for each scenario and client. ../../run-grpc calls it.

The scenarios of a suite run at the same time. Those of `nodes` run in turn, each in a private network of its own.
"""

import argparse
import os
import subprocess
import sys
import time
import traceback
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from agent import Agent, Connection
from checks import equal
from outcomes import Outcome
from run import Run, Together
from servers import Admin, Nodes, on_host
from table import CLIENTS, TABLE, Row

EXAMPLES_TIMEOUT_SECONDS = 10


def report(line: str) -> None:
    print(f"{line}\n", end="", flush=True)


def judge(label: str, row: Row, run: Run) -> bool:
    begun = time.monotonic()
    try:
        if run.is_apache and run.client in row.needs_our_gateway:
            report(f"skip  {label}: this client fails it with Apache's proxy")
            return True
        equal("the outcome that the table and the manual give", row.expected(run.client).name, (row.scenario(run) or Outcome.YES).name)
    except Exception as error:  # noqa: BLE001 - any error fails the scenario
        frames = [f"{Path(frame.filename).name}:{frame.lineno}" for frame in traceback.extract_tb(error.__traceback__)]
        report(f"FAIL  {label}: {type(error).__name__}: {error!s:.1500}\n        at {' '.join(frames)}")
        return False
    finally:
        run.together.leave()
    report(f"ok    {label} ({time.monotonic() - begun:.1f} s)")
    return True


def run_rows(options: argparse.Namespace, rows: dict[str, Row], nodes: Nodes | None) -> bool:
    agents: list[Agent] = []

    def start_agent(client: str, before: Sequence[str], after: Sequence[str]) -> Agent:
        command = (options.agents / client).read_text().splitlines()
        agent = Agent([*before, *command, *after], options.work / f"{client}-agent.log")
        agents.append(agent)
        return agent

    def connect(client: str) -> Connection:
        if nodes:
            return Connection(start_agent(client, on_host(nodes.DEFAULT_HOST), []), nodes.endpoints([nodes.NAME]), timeout_seconds=EXAMPLES_TIMEOUT_SECONDS)
        return Connection(start_agent(client, [], []), os.environ["GRPC"])

    admin = nodes.admin if nodes else Admin([options.binary, "admin", *options.admin_option], options.broker)
    connections = {client: connect(client) for client in options.client}
    verdicts = []
    with ThreadPoolExecutor(len(rows) * len(connections)) as pool:
        for scenario, row in rows.items():
            together = Together(len(connections))
            for client, connection in connections.items():
                prefix = f"{os.environ['PREFIX']}-{client}"
                run = Run(client, f"{prefix}-{scenario}", connection, admin, os.environ["TARGET"] == "apache", together, partial(start_agent, client), nodes)
                verdicts.append(pool.submit(judge, f"{prefix}: {scenario}", row, run))
    with ThreadPoolExecutor() as pool:  # All of them stop, even if one has crashed.
        list(pool.map(Agent.stop, agents))
    return all(verdict.result() for verdict in verdicts)


def run_in_network(scenario: str) -> bool:
    hosts = Path(__file__).parents[2] / "hosts.sh"
    return subprocess.run(["bash", hosts, ",".join(Nodes.ALL_HOSTS), sys.executable, "-B", *sys.argv, "--inside", scenario], check=False).returncode == 0


def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("suite", choices=TABLE)
    parser.add_argument("--client", action="append", required=True, choices=CLIENTS)
    parser.add_argument("--agents", type=Path, required=True, help="has a file for each client, with an argument of its agent on each line")
    parser.add_argument("--work", type=Path, required=True, help="for logs and stores")
    parser.add_argument("--binary", required=True)
    parser.add_argument("--admin-option", action="append", default=[])
    parser.add_argument("--broker", action="append", default=[], help="where topics and groups are created")
    parser.add_argument("--inside", help="the scenario for which this process has a private network")
    options = parser.parse_args()
    selected = os.getenv("SCENARIOS")
    rows = {name: row for name, row in TABLE[options.suite].items() if not selected or name in selected.split(",")}
    if options.inside:
        options.work /= options.inside
        options.work.mkdir()
        nodes = Nodes(options.binary, options.work)
        has_passed = run_rows(options, {options.inside: rows[options.inside]}, nodes)
        nodes.stop()
        return has_passed
    if options.suite == "nodes":
        verdicts = [run_in_network(scenario) for scenario in rows]
        return all(verdicts)
    return not rows or run_rows(options, rows, None)


if __name__ == "__main__":
    sys.exit(not main())
