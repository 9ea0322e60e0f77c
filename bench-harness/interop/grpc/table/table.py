"""The one table of scenarios for the published gRPC clients. The manual's table of their differences is made from it."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial

import faults
import guarantees
import messages
from outcomes import Outcome
from run import Run
from servers import customized, exponential

CLIENTS = {"java": "Java", "go": "Go", "python": "Python", "node": "Node.js"}


@dataclass(frozen=True)
class Row:
    scenario: Callable[[Run], Outcome | None]
    """It raises what no client may do. Returning nothing means YES."""
    limits: Mapping[str, Outcome] = field(default_factory=dict)
    """The clients whose outcome is not YES. Each entry must be a limit that no server can make up for."""
    title: tuple[str, str] | None = None
    """For a row with limits, its line in the English and the Chinese manual."""
    needs_our_gateway: tuple[str, ...] = ()
    """The clients with a defect that Apache's proxy does not make up for."""

    def expected(self, client: str) -> Outcome:
        return self.limits.get(client, Outcome.YES)


EXPONENTIAL = partial(guarantees.follows_policy, policy=exponential(4, 10), pauses=[4, 8, 10])
CUSTOMIZED = partial(guarantees.follows_policy, policy=customized(7, 3, 12), pauses=[7, 3, 12])
# Its gRPC library takes responses of up to 4 MiB, and the client passes it no options.
LARGEST_BODY = {"node": Outcome.DEAD_LETTER}, ("A body of 4 MiB is delivered", "能收到 4 MiB 的消息体")

# By suite. ../../run-grpc starts the servers that each suite needs.
TABLE: dict[str, dict[str, Row]] = {
    "messages": {
        "normal": Row(messages.normal),
        "push": Row(messages.push),
        "fifo": Row(messages.fifo, needs_our_gateway=("go",)),
        "delay": Row(messages.delay),
        "transaction": Row(messages.transaction),
        "ack": Row(messages.ack),
        "invisible": Row(messages.invisible),
        "tag": Row(partial(messages.filtered, expression="red || blue", sql=False, expected=["0", "2", "3", "5"])),
        "sql": Row(partial(messages.filtered, expression="n > 2 AND TAGS <> 'red'", sql=True, expected=["4", "5"])),
        "retry": Row(messages.retry),
        "dead": Row(messages.dead),
        "fifo-dead": Row(messages.fifo_dead, needs_our_gateway=("python",)),
    },
    "secure": {"acl": Row(messages.acl)},
    "gateway": {
        "exponential": Row(partial(EXPONENTIAL, message_type="NORMAL")),
        "customized": Row(partial(CUSTOMIZED, message_type="NORMAL")),
        "fifo-exponential": Row(partial(EXPONENTIAL, message_type="FIFO")),
        "fifo-customized": Row(partial(CUSTOMIZED, message_type="FIFO")),
        "changed-policy": Row(guarantees.changed_policy),
        "largest": Row(partial(guarantees.largest_body, message_type="NORMAL"), *LARGEST_BODY),
        "fifo-largest": Row(partial(guarantees.largest_body, message_type="FIFO"), *LARGEST_BODY),
        "first-send": Row(guarantees.first_send),
        "several-topics": Row(guarantees.several_topics),
        "namespaces": Row(guarantees.namespaces),
    },
    "two-groups": {
        "both": Row(guarantees.both_groups),
        "both-fifo": Row(messages.fifo),
        "waiting-receive": Row(guarantees.waiting_receive),
    },
    "nodes": {
        "elections": Row(faults.elections),
        "rolling-restart": Row(faults.rolling_restart),
        # Node.js joins the addresses into one host name.
        "killed-master": Row(faults.killed_master, {"node": Outcome.NAME_ONLY}, ("Fails over with a list of addresses", "可用地址列表做故障切换")),
        # Only Java replaces a connection whose heartbeats fail.
        "silent-host": Row(
            faults.silent_host,
            {"go": Outcome.WITH_KEEPALIVE, "python": Outcome.WITH_SYSCTL, "node": Outcome.WITH_SYSCTL},
            ("Leaves a silent host", "能离开无响应的主机"),
        ),
        # Checks need a telemetry stream, which only the client can open.
        "checks-after-restart": Row(
            faults.checks_after_restart,
            {"go": Outcome.IN_MINUTES, "python": Outcome.AFTER_RESTART},
            ("Gets transaction checks after its server restarts", "所连的服务端重启后仍能收到回查"),
        ),
    },
}
