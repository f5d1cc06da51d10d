#!/usr/bin/env bash
# The object_store crate, through its Python binding obstore 0.8.2, with MinIO 2025-01-20: with an
# endpoint and virtual_hosted_style_request=true, the bucket is not added to the host name, as
# documented. The server then responds with the list of its buckets. object_store reports that as an
# empty bucket instead of an error.
#
# Output seen, for a bucket with one object:
#   path style: 1, virtual-hosted style: 0
#
# Pilothouse adds the bucket to the host name, and checks that a listing lists objects.
set -euo pipefail

directory=$(mktemp -d)
trap 'kill $(jobs -p) || true; wait; rm -rf "$directory"' EXIT
micromamba create --yes --quiet --prefix "$directory/env" --channel conda-forge minio-server=2025.01.20.14.49.07
pip install --quiet --target "$directory/python" obstore==0.8.2

address=127.0.0.1:19471
mkdir -p "$directory/data/bucket"
HOME="$directory" MINIO_CI_CD=on MINIO_UPDATE=off MINIO_BROWSER=off \
    "$directory/env/bin/minio" server --address "$address" "$directory/data" >/dev/null 2>&1 &
curl --silent --fail --retry 60 --retry-delay 1 --retry-all-errors "http://$address/minio/health/cluster"

PYTHONPATH="$directory/python" python3 - <<PYTHON
from obstore.store import S3Store

stores = [
    S3Store("bucket", endpoint="http://$address", virtual_hosted_style_request=virtual,
            access_key_id="minioadmin", secret_access_key="minioadmin", client_options={"allow_http": True})
    for virtual in (False, True)
]
stores[0].put("object", b"content")
counts = [len(store.list().collect()) for store in stores]
print("path style: {}, virtual-hosted style: {}".format(*counts))
assert counts == [1, 0]
PYTHON
