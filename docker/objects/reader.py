"""Creates the object store's read-only account: ``reader.py ENDPOINT BUCKET``. Safe to repeat; updates the secret.

Keys come from S3_ACCESS_KEY, S3_SECRET_KEY, S3_READER_ACCESS_KEY and S3_READER_SECRET_KEY. Requests are signed here
(AWS Signature Version 4) because the image has no S3 client that can call versitygw's admin interface.
"""

import hashlib
import hmac
import json
import os
import sys
import time
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection
from urllib.parse import quote, urlsplit
from xml.sax.saxutils import escape


def call(host: str, method: str, target: str, body: str) -> int:
    """Send a signed request and return its status. Exits on any refusal but a conflict."""
    now, digest = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body.encode()).hexdigest()
    headers = {"host": host, "x-amz-content-sha256": digest, "x-amz-date": now}
    path, _, query = target.partition("?")
    names, scope = ";".join(headers), f"{now[:8]}/us-east-1/s3/aws4_request"
    request = "\n".join([method, path, query, *(f"{k}:{v}" for k, v in headers.items()), "", names, digest])
    signed = "\n".join(["AWS4-HMAC-SHA256", now, scope, hashlib.sha256(request.encode()).hexdigest()])
    key = f"AWS4{os.environ['S3_SECRET_KEY']}".encode()
    for part in (*scope.split("/"), signed):
        key = hmac.digest(key, part.encode(), "sha256")
    credential = f"{os.environ['S3_ACCESS_KEY']}/{scope}"
    headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={names}, Signature={key.hex()}"
    with closing(HTTPConnection(host, timeout=30)) as connection:
        connection.request(method, target, body.encode(), headers)
        answer = connection.getresponse()
        if answer.status >= HTTPStatus.MULTIPLE_CHOICES and answer.status != HTTPStatus.CONFLICT:
            sys.exit(f"the object store refused {method} {path}: {answer.status} {answer.read().decode()}")
        return answer.status


def main(endpoint: str, bucket: str) -> None:
    """Create or update the account, and allow it to list and read the bucket."""
    host, reader = urlsplit(endpoint).netloc, os.environ["S3_READER_ACCESS_KEY"]
    if reader == os.environ["S3_ACCESS_KEY"]:
        sys.exit("expected S3_READER_ACCESS_KEY to differ from S3_ACCESS_KEY, which may write")
    secret = f"<Secret>{escape(os.environ['S3_READER_SECRET_KEY'])}</Secret>"
    account = f"<Account><Access>{escape(reader)}</Access>{secret}<Role>user</Role></Account>"
    if call(host, "PATCH", "/create-user", account) == HTTPStatus.CONFLICT:
        call(host, "PATCH", f"/update-user?access={quote(reader, safe='')}", f"<MutableProps>{secret}</MutableProps>")
    statement = {
        "Effect": "Allow",
        "Principal": {"AWS": [reader]},
        "Action": ["s3:GetObject", "s3:ListBucket"],
        "Resource": [f"arn:aws:s3:::{bucket}", f"arn:aws:s3:::{bucket}/*"],
    }
    call(host, "PUT", f"/{bucket}?policy=", json.dumps({"Version": "2012-10-17", "Statement": [statement]}))


if __name__ == "__main__":
    main(*sys.argv[1:])
