"""The forwarder that publishes Spark's UI under Compose."""

import asyncio

from relay.supervisor.port_forward import start_forwarding
from tests.support.processes import free_port


async def ask_through_forwarder(target_port, request):
    async with await start_forwarding(("127.0.0.1", 0), ("127.0.0.1", target_port)) as server:
        reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
        writer.write(request)
        writer.write_eof()
        answer = await reader.read()
        writer.close()
        return answer


def test_a_large_answer_arrives_whole_after_the_request_has_ended():
    async def repeat(reader, writer):
        writer.write(await reader.read() * 500_000)
        await writer.drain()
        writer.close()

    async def ask():
        async with await asyncio.start_server(repeat, "127.0.0.1", 0) as target:
            return await ask_through_forwarder(target.sockets[0].getsockname()[1], b"page")

    assert asyncio.run(ask()) == b"page" * 500_000


def test_a_connection_is_closed_while_the_target_is_away():
    assert asyncio.run(ask_through_forwarder(free_port(), b"")) == b""
