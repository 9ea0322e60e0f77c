"""selection.py finds a wrong name among right ones, in the filter of each test runner."""

import unittest

from selection import unused_by_names, unused_by_pattern, unused_by_surefire

JAVA = ["interop.SendTest#oneWay", "interop.SendTest#bodies(int)[2]", "interop.LitePullTest#seeks"]
GO_AND_PYTHON = ["TestRetry", "TestSyncSend", "test_a_batch_is_stored"]


class Selection(unittest.TestCase):
    def test_each_form_of_a_surefire_filter_is_accepted(self) -> None:
        classes = ["SendTest, Lite*", "interop.SendTest", "**/SendTest.java", "*Test,!PushTest", "%regex[.*(Send|Lite){1,2}.*]"]
        for wanted in [*classes, "SendTest#one*+bodies", "#seeks"]:
            self.assertEqual(list(unused_by_surefire(wanted, JAVA)), [], wanted)

    def test_a_class_or_method_that_did_not_run_is_reported(self) -> None:
        self.assertEqual(list(unused_by_surefire("SendTest#oneWay+seeks,PullTest,Send", JAVA)), ["SendTest#seeks", "PullTest", "Send"])

    def test_operators_of_a_pattern_are_not_names(self) -> None:
        for wanted in ["", r"(?i)^test(retry|[x-z]{0,9}Sync\w+)$", "batch and stored or Retry and not (delay or order)"]:
            self.assertEqual(list(unused_by_pattern(wanted, GO_AND_PYTHON)), [], wanted)

    def test_a_word_of_a_pattern_that_no_test_has_is_reported(self) -> None:
        for wanted in ["TestRetry|Delay", "Test(Delay|Retry)", "batch or Delay"]:
            self.assertEqual(list(unused_by_pattern(wanted, GO_AND_PYTHON)), ["Delay"], wanted)

    def test_a_name_must_match_as_a_whole(self) -> None:
        self.assertEqual(list(unused_by_names("ack,fifo", ["ack", "fifo-dead"])), ["fifo"])
