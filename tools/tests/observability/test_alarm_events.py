"""Alarms as events of `--hook-event`. AlarmAnnouncerTests has the decisions."""

import json

from replica_group import Group
from streamdiff_tools import wait_until

FIELDS = {"event", "text", "warning", "time", "keyspace", "channel", "version", "previous_version", "writer", "message"}


def test_a_dead_member_and_a_lost_quorum_reach_the_hook_and_so_does_their_end(tmp_path):
    hook = tmp_path / "events"

    def latest(problem):
        """The last event about this problem from each member."""
        lines = hook.read_text().splitlines(keepends=True) if hook.exists() else []
        events = [json.loads(line) for line in lines if line.endswith("\n")]
        return {each["alarm"]["node_id"]: each for each in events if problem in each["alarm"]["problem"]}

    def standing(problem):
        return [each for each in latest(problem).values() if each["event"] == "alarm"]

    with Group(tmp_path, arguments=["--hook-event", f"cat >> {hook}"]) as group:
        group.leader()
        survivor, second, third = group.replicas
        dead, leaderless = f"member 3 at {third.address} is unreachable", "member 1 has no leader"
        third.kill()
        event = wait_until(lambda: standing(dead), 120, "the alarm")[0]
        assert FIELDS <= set(event) and event["warning"] and event["keyspace"] is None and event["problems"] == []
        assert dead in event["text"] and event["alarm"]["remedy"] in event["text"]

        second.kill()
        [event] = wait_until(lambda: standing(leaderless), 120, "the loss of the quorum")
        assert (event["alarm"]["health"], event["alarm"]["node_id"]) == ("critical", survivor.number)

        second.start()
        third.start()
        # The second member has forgotten what it announced before its death.
        wait_until(
            lambda: not standing(leaderless) and all(each["alarm"]["node_id"] == 2 for each in standing(dead)),
            120,
            "the end of the alarms",
        )
        assert latest(leaderless)[1]["event"] == "alarm_ended" and not latest(leaderless)[1]["warning"]
