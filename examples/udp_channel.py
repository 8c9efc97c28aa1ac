"""One reliable multicast stream and two asyncio subscribers, on loopback: ``python examples/udp_channel.py``."""

from __future__ import annotations

import asyncio

from relay_accel import net

GROUP = "239.255.10.1:40123"
INTERFACE = "127.0.0.1"  # on a LAN, each machine's own address


async def publish() -> None:
    """Wait for both subscribers, then send at the pace of the slower one."""
    async with net.Publication(GROUP, interface=INTERFACE, flow_control="min", receivers_min=2) as publication:
        for number in range(1000):
            await publication.put_async(b"tick %d" % number)


async def subscribe(name: str) -> str:
    """Read until the publisher closes."""
    async with net.Subscription(GROUP, interface=INTERFACE) as subscription:
        messages = [message async for message in subscription]
    return f"{name}: {len(messages)} messages, the last is {messages[-1]!r}"


async def main() -> None:
    """Run all three."""
    first, second, _ = await asyncio.gather(subscribe("first"), subscribe("second"), publish())
    print(first, second, sep="\n")


if __name__ == "__main__":
    asyncio.run(main())
