"""A file of a stream that no node has any longer."""

from history import IMPLEMENTATION_SPECIFIC, MIB, WAIT, History, numbered, publish, take

from support.cluster import Cluster
from support.packets import DISCONNECT
from support.polling import until
from support.spaces import Space


def test_skipped_messages_are_reported_from_every_start():
    with Cluster(1) as cluster, Space(cluster) as broker:
        history = History(broker, maxBytes=4 * MIB)
        # One at a time, so that each has its own time.
        for payload in numbered(64, 16_000):
            publish(broker, "t", [payload])
        kept, spools = history.records(), cluster.data / "n0/spools"
        until("three chunks are written", lambda: len(list(spools.glob("*.chunk"))) >= 3, WAIT)
        sorted(spools.glob("*.chunk"))[1].unlink()
        until("the loss is noticed", lambda: history.apis[0].call("GET", f"{history.path}/messages")[0] == 503, WAIT)
        cluster.local("cluster", "skip-damaged")

        left = history.records()
        lost = [one for one in kept if one not in left]
        after = kept[kept.index(lost[-1]) + 1]
        for start in f"offset:{lost[0].offset}", str(lost[1].time):
            page, reader = history.page(start), history.reader(start)
            assert (int(page["missed"]), int(page["messages"][0]["offset"])) == (len(lost), after.offset)
            assert "no longer in the stream" in reader.response.properties["reason_string"] and take(reader, 1) == [after]
        assert "missed" not in history.page(str(left[-1].time))
        reader = history.reader("earliest")
        assert take(reader, kept.index(lost[0])) == kept[: kept.index(lost[0])]
        assert reader.next()[0] == DISCONNECT
        assert reader.response.codes == [IMPLEMENTATION_SPECIFIC]
