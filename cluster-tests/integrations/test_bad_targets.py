"""Failing webhooks cost a node bounded memory and delay no other integration, and a URL that loses messages is refused."""

import contextlib

from servers.webhook import Webhook
from source import Broker
from support.cluster import Cluster
from support.memory import MB, PeakMemory, anonymous_bytes
from support.polling import until

# The backlogs of the two webhooks that confirm nothing add up to twice the bound.
MESSAGES, PAYLOAD_BYTES = 2_500, 80_000
MAX_GROWTH_BYTES = 200 * MB
SECONDS = 180


def test_memory_is_bounded_and_another_integration_delivers():
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(Cluster(1))
        broker, servers, integrations = Broker(cluster), {}, {}
        for mode in ("hang", "error", "endless", "healthy"):
            servers[mode] = server = stack.enter_context(contextlib.closing(Webhook()))
            server.behave(mode)
            server.start()
            topic = "small" if mode == "healthy" else "#"
            integrations[mode] = broker.integration(*server.flags(), "--mqtt-topic", topic, "--batch-size", "10")
        pid, expected = cluster.nodes[0]["pid"], []
        empty = anonymous_bytes(pid)

        with PeakMemory(lambda: [pid]) as peak:
            for part in range(5):
                broker.publish("large", [bytes(PAYLOAD_BYTES)] * (MESSAGES // 5))
                small = [b"%d %d" % (part, number) for number in range(10)]
                broker.publish("small", small)
                expected.extend(small)
                until("the healthy webhook has everything so far",
                      lambda: [message.payload for message in servers["healthy"].received()] == expected, SECONDS)
            integrations["error"].wait_error("500")
            # The status code confirms a request, whatever follows it.
            integrations["endless"].wait_drained(SECONDS)

        for mode in ("hang", "error"):
            status = integrations[mode].status()
            assert servers[mode].requests(), f"{mode} got no request"
            assert (status.backlog_messages, status.dropped, status.dead_letters) == (MESSAGES + len(expected), 0, 0)
        growth = peak.bytes - empty
        print(f"memory grew by {growth / MB:.0f} MB")
        assert growth < MAX_GROWTH_BYTES
        assert not cluster.panics()


def test_a_yandex_cloud_function_gets_the_body_of_a_trigger_only_in_raw_mode(cluster, broker):
    # The broker has no client, so nothing calls the URL.
    url = "https://functions.yandexcloud.net/id?tag=live"
    code, _, err = cluster.run("iot", "integration", "create", "--name", "function", *broker.flags, "--webhook", url)
    assert code != 0 and "only with ?integration=raw" in err, err
    broker.integration("--webhook", f"{url}&integration=raw")
    plain = broker.integration("--webhook", url, "--webhook-body", "plain")
    code, _, err = cluster.run("iot", "integration", "update", plain.id, "--webhook-body", "trigger")
    assert code != 0 and "only with ?integration=raw" in err, err
