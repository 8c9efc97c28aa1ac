"""An acknowledged request and its reply over UDP, without threads: ``python examples/udp_sockets.py``."""

from __future__ import annotations

import select

from relay_accel.net import SafeDealer


def main() -> None:
    """Step a server and a client from one loop."""
    with SafeDealer.bind("127.0.0.1:0") as server, SafeDealer.connect(server.address) as client:

        def step() -> None:
            select.select([server, client], [], [], 0.01)
            server.tick()
            client.tick()

        while not client.peers():
            step()
        client.send([b"buy", b"BTC/USDT"])
        while (reply := client.recv()) is None:
            step()
            if request := server.recv():
                server.send([b"filled", request[1]])
        print(reply)


if __name__ == "__main__":
    main()
