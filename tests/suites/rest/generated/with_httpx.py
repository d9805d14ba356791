"""Uses the client of openapi-python-client."""

import io
import os

from piccolo import AuthenticatedClient
from piccolo.api.documents import delete_document, get_document, put_document
from piccolo.api.many_keys import list_keys
from piccolo.api.one_key import delete_value, get_value, put_value
from piccolo.types import File

client = AuthenticatedClient(os.environ["URL"], os.environ["TOKEN"])
every_byte, document = bytes(range(256)), {"name": "Ada", "tags": ["a", 1, None]}


def put(key, value, **conditions):
    return put_value.sync_detailed(key, client=client, body=File(io.BytesIO(value)), **conditions)


tag = put("a/b c", every_byte, ttl="1h").headers["etag"]
assert get_value.sync("a/b c", client=client).payload.read() == every_byte
assert put_document.sync_detailed("doc", client=client, body=document).status_code == 201
assert get_document.sync("doc", client=client) == document
assert sorted(list_keys.sync(client=client).keys) == ["a/b c", "doc"]

assert put("a/b c", b"second", if_match=tag).status_code == 204
assert put("a/b c", b"third", if_match=tag).parsed.status == 412
assert get_value.sync("a/b c", client=client).payload.read() == b"second"

delete_value.sync("a/b c", client=client)
delete_document.sync("doc", client=client)
put("done", b"\0\xff", if_none_match="*")
