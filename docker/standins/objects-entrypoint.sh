#!/bin/sh
# SeaweedFS with the two accounts that versitygw would have. Only its S3 port is open to other containers.
set -eu
cat >/tmp/accounts.json <<END
{"identities": [
  {"name": "writer", "actions": ["Admin", "Read", "Write", "List"],
   "credentials": [{"accessKey": "$ROOT_ACCESS_KEY", "secretKey": "$ROOT_SECRET_KEY"}]},
  {"name": "reader", "actions": ["Read", "List"],
   "credentials": [{"accessKey": "$S3_READER_ACCESS_KEY", "secretKey": "$S3_READER_SECRET_KEY"}]}
]}
END
exec weed server -s3 -dir=/objects -s3.config=/tmp/accounts.json \
    -ip=127.0.0.1 -s3.ip.bind=0.0.0.0 -s3.port=7070 -s3.port.iceberg=0 -master.telemetry=false \
    -volume.max=100 -volume.preStopSeconds=0 -master.volumeSizeLimitMB=256 -master.raftHashicorp
