"""What a scenario can observe of a client, in the words of the manual."""

from enum import Enum


class Outcome(Enum):
    """The English and the Chinese text."""

    YES = ("Yes", "是")
    DEAD_LETTER = ("No, a dead letter", "否，成为死信")
    NAME_ONLY = ("No, use a name", "否，须用主机名")
    WITH_KEEPALIVE = ("With keepalive", "需要 keepalive")
    WITH_SYSCTL = ("With `tcp_retries2`", "需要 `tcp_retries2`")
    IN_MINUTES = ("Within 5 minutes", "5 分钟内")
    AFTER_RESTART = ("Restart the producer", "须重启生产者")
