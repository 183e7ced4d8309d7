"""The script of a seed."""

import random
from dataclasses import replace

from support.packets import NO_RETAINED, RETAINED_IF_NEW

from .script import (
    BUFFER_BYTES, JOBS, QUEUE_WINDOW, WINDOW, Burst, Client, Connect, DeleteRetained, Expire, Filter, Leave, Pipeline,
    Publish, PublishAndClose, Resume, Script, Stall, Step, Subscribe, Unsubscribe,
)


def generate(seed: int) -> Script:
    return Generator(seed).script()


class Generator(random.Random):
    def script(self) -> Script:
        self.has_group = self.chance(0.35)
        self.clients = [self.client(is_first=number == 0) for number in range(self.randint(2, 4))]
        steps: list[Step] = []
        # So that the first subscriptions find retained messages, sometimes more than a window of mixed QoS.
        for _ in range(self.choice([0, 0, 0, 1, 2])):
            steps.append(Publish(0, replace(self.burst(0), tree="a", retain=True)))
        if self.chance(0.06):
            count = QUEUE_WINDOW + self.randint(1, 9)
            many = Burst(qos=self.choice([0, 0, 0, 1]), count=count, first=1, spread=count, retain=True)
            steps += [Publish(0, Burst(qos=1, retain=True)), Publish(0, many)]
        for number in range(len(self.clients)):
            steps.append(replace(self.connect(number), subscribe=self.filter(number), burst=None))
        for _ in range(self.randint(3, 9)):
            steps += self.steps(self.randrange(len(self.clients)))
        return Script(tuple(self.clients), tuple(steps), self.randrange(3), self.choice([0, 1, 1, 2]))

    def client(self, is_first: bool) -> Client:
        client = Client(5 if self.chance(0.5) else 3, self.chance(0.65))
        client = replace(client, member=self.has_group and not is_first and self.chance(0.7))
        receive_maximum = self.choice([0, 0, 1, 3, 8]) if client.version == 5 else 0
        window = receive_maximum or WINDOW
        skips = min(window - 1, self.choice([0, 0, 0, 1, 2]))
        return replace(
            client, receive_maximum=receive_maximum, no_local=client.version == 5 and self.chance(0.2), skips=skips,
            batch=self.randint(1, window - skips) if self.chance(0.35) else 1,
            delay_ms=self.choice([0, 0, 0, 0, 2, 50]), read_bytes=self.choice([0, 0, 0, 0, 0, 150]),
            acknowledge_ms=self.choice([0, 0, 0, 0, 0, 20]), resend_ms=self.choice([0, 0, 1, 5]) if client.version == 3 else 0,
        )

    def steps(self, client: int) -> list[Step]:
        other = self.choice([number for number in range(len(self.clients)) if number != client])
        publish = Publish(other, self.burst(other))
        expire = Expire(other, replace(self.burst(other), qos=self.choice([1, 2]), tree="a"))
        status = Burst(qos=self.randrange(3), retain=self.chance(0.2))
        announce = [replace(self.connect(client), will=status, burst=replace(status, retain=self.chance(0.2))) for _ in range(2)]
        choices: list[tuple[int, list[Step]]] = [
            (25, [publish]),
            (20, [self.leave(client), self.connect(client)]),
            (5, [self.connect(client)]),
            (6, [announce[0], replace(self.leave(client), burst=self.choice([None, replace(status, count=9)])), announce[1]]),
            (5, [self.leave(client)]),
            (8, [self.leave(client), publish, self.connect(client)]),
            (2, [self.leave(client), publish, expire, publish, self.connect(client)]),
            (5, [Stall(client, self.choice([0, self.randint(1, 400)])), publish, Resume(client)]),
            (7, [Stall(client, self.choice([0, self.randint(1, 400)])), publish, self.leave(client), self.connect(client)]),
            (4, [self.leave(client), publish, Connect(client, self.randrange(3), stall_bytes=self.randint(1, 400)),
                 self.leave(client), self.connect(client)]),
            (7, [Subscribe(client, self.filter(client))]),
            (10, [self.pipeline(client)]),
            (3, [Unsubscribe(client, self.filter(client).tree)]),
            (2, [DeleteRetained(client, self.choice("ab"), self.randrange(3))]),
            (4, [PublishAndClose(client, self.burst(client), self.randrange(3))]),
        ]
        return self.choices([steps for _, steps in choices], [weight for weight, _ in choices])[0]

    def pipeline(self, client: int) -> Pipeline:
        tree = self.choice("aaab")
        publish = Publish(client, replace(self.burst(client), tree=tree, retain=self.chance(0.7)))
        subscribe, unsubscribe = Subscribe(client, replace(self.filter(client), tree=tree)), Unsubscribe(client, tree)
        delete = DeleteRetained(client, tree, self.randrange(3))
        choices: list[tuple[Step, ...]] = [
            (publish, subscribe), (publish, delete, subscribe), (delete, subscribe), (publish, subscribe, publish),
            (publish, unsubscribe), (unsubscribe, publish), (unsubscribe, publish, subscribe),
        ]
        return Pipeline(client, self.choice(choices))

    def connect(self, client: int) -> Connect:
        will = replace(self.burst(client), count=1, spread=1) if self.chance(0.4) else None
        return Connect(
            client, self.randrange(3), self.chance(0.1), will, self.filter(client) if self.chance(0.4) else None,
            self.burst(client) if self.chance(0.5) else None, self.chance(0.4),
        )

    def leave(self, client: int) -> Leave:
        burst = self.burst(client) if self.chance(0.6) else None
        lost_bytes = self.randint(1, 30 * burst.count if burst else 2) if self.chance(0.4) else 0
        return Leave(client, self.choice(["disconnect", "close", "silence"]), burst, lost_bytes, self.chance(0.25))

    def burst(self, client: int) -> Burst:
        is_job = self.has_group and not self.clients[client].member and self.chance(0.5)
        count = self.choices([0, WINDOW, QUEUE_WINDOW], [87, 10, 3])[0] + self.randint(1, 4)
        return Burst(
            JOBS if is_job else self.choice("aaab"), self.randint(int(is_job), 2), count, self.choice([0, 0, 0, 1]),
            self.choice([1, 1, count]), not is_job and self.chance(0.3),
            self.choices([0, BUFFER_BYTES + 44, 12_000], [70, 27, 3])[0], self.chance(0.15),
        )

    def filter(self, client: int) -> Filter:
        if self.clients[client].member and self.chance(0.6):
            return Filter(JOBS, 1)
        options = self.choice([0, 0, 0, 0, RETAINED_IF_NEW, NO_RETAINED]) if self.clients[client].version == 5 else 0
        return Filter(self.choice("aaab"), self.choice([0, 1, 1, 2, 2]), options)

    def chance(self, probability: float) -> bool:
        return self.random() < probability
