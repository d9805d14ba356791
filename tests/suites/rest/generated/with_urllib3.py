"""Uses the Python client of openapi-generator."""

import os

import pytest
from openapi_client import ApiClient, ApiException, Configuration, api

client = ApiClient(Configuration(host=os.environ["URL"], access_token=os.environ["TOKEN"]))
values, documents, keys = api.OneKeyApi(client), api.DocumentsApi(client), api.ManyKeysApi(client)
every_byte, document = bytes(range(256)), {"name": "Ada", "tags": ["a", 1, None]}

tag = values.put_value_with_http_info("a/b c", body=every_byte, ttl="1h").headers["etag"]
assert values.get_value("a/b c") == every_byte
documents.put_document("doc", document)
assert documents.get_document("doc") == document
api.CollectionsApi(client).put_hash("hash", {"f": "v"})
assert api.CollectionsApi(client).get_hash("hash") == {"f": "v"}
assert sorted(keys.list_keys().keys) == ["a/b c", "doc", "hash"]

values.put_value("a/b c", body=b"second", if_match=tag)
with pytest.raises(ApiException, match="412"):
    values.put_value("a/b c", body=b"third", if_match=tag)
assert values.get_value("a/b c") == b"second"

values.delete_value("a/b c")
values.delete_value("hash")
documents.delete_document("doc")
values.put_value("done", body=b"\0\xff", if_none_match="*")
