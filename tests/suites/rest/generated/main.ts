// Uses the client of openapi-generator's typescript-fetch.
import { Configuration, DocumentsApi, ManyKeysApi, OneKeyApi } from "./client";

declare const process: { env: Record<string, string> };

function expect(found: unknown, wanted: unknown) {
  if (JSON.stringify(found) !== JSON.stringify(wanted)) throw new Error(JSON.stringify(found));
}

async function main() {
  const settings = new Configuration({ basePath: process.env.URL, accessToken: process.env.TOKEN });
  const [values, documents] = [new OneKeyApi(settings), new DocumentsApi(settings)];
  const [key, everyByte] = ["a/b c", [...Array(256).keys()]];
  const document = { name: "Ada", tags: ["a", 1, null] };
  const blob = (bytes: number[]) => new Blob([new Uint8Array(bytes)]);
  const read = async () => [...new Uint8Array(await (await values.getValue({ key })).arrayBuffer())];

  const stored = await values.putValueRaw({ key, body: blob(everyByte), ttl: "1h" });
  expect(await read(), everyByte);
  await documents.putDocument({ key: "doc", body: document });
  expect(await documents.getDocument({ key: "doc" }), document);
  expect((await new ManyKeysApi(settings).listKeys()).keys.sort(), [key, "doc"]);

  const ifMatch = stored.raw.headers.get("etag")!;
  await values.putValue({ key, body: blob([2]), ifMatch });
  const refusal = await values.putValue({ key, body: blob([3]), ifMatch }).catch((error) => error);
  expect([refusal.response.status, await read()], [412, [2]]);

  await values.deleteValue({ key });
  await documents.deleteDocument({ key: "doc" });
  await values.putValue({ key: "done", body: blob([0, 255]), ifNoneMatch: "*" });
}

main();
