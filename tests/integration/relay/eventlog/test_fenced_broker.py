"""A single broker that has missed its heartbeats lists no broker at all, itself included."""

import socketserver
import struct
import subprocess
import sys
import threading

ASK = """
import sys
from relay.errors import RetryableError
from relay.eventlog import kafka
kafka._ADMIN_TIMEOUT_S = 2.0
log = kafka.KafkaEventLog(sys.argv[1], client_id="test")
log._admin_client().list_topics(timeout=60)
try:
    log.identity("t")
except RetryableError:
    print("retryable")
"""


class FencedBroker(socketserver.StreamRequestHandler):
    """Answers ApiVersions 3 and Metadata 2. It lists itself only beside all topics, so that clients find it."""

    def handle(self):
        while size := self.rfile.read(4):
            request = self.rfile.read(int.from_bytes(size))
            if request[1] == 18:
                body = struct.pack(">hBhhhxhhhxix", 0, 3, 3, 0, 2, 18, 0, 3, 0)
            else:
                itself = struct.pack(">iih9sih", 1, 1, 9, b"127.0.0.1", self.server.server_address[1], -1)
                topics = struct.pack(">ihhcxi", 1, 5, 1, b"t", 0) if request.endswith(b"t") else bytes(4)
                body = (
                    (itself if request.endswith(b"\xff" * 4) else bytes(4)) + struct.pack(">hci", 1, b"c", 1) + topics
                )
            self.wfile.write((len(body) + 4).to_bytes(4) + request[4:8] + body)


def test_asking_for_the_logs_identity_does_not_abort_the_process():
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), FencedBroker) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        address = f"127.0.0.1:{server.server_address[1]}"
        done = subprocess.run([sys.executable, "-c", ASK, address], capture_output=True, text=True, check=False)
        server.shutdown()
    assert done.stdout == "retryable\n", done.stderr
