// Kills a Region through the control API, and decrypts in another one.
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { KMS } from "@aws-sdk/client-kms";

const base = new URL(process.env.MERIDIAN_CONTROL_URL);

async function control(method, path, body) {
  const response = await fetch(new URL(path, base), {
    method,
    headers: { authorization: `Bearer ${process.env.MERIDIAN_CONTROL_TOKEN}` },
    body: JSON.stringify(body),
  });
  const result = await response.json();
  assert.ok(response.ok, result.error);
  return result;
}

const variables = await control("GET", `/v1/environment?host=${base.hostname}`);
const [home, other] = ["us-east-1", "eu-west-1"].map(
  (region) =>
    new KMS({
      region,
      maxAttempts: 1,
      endpoint: variables.AWS_ENDPOINT_URL_KMS,
      credentials: { accessKeyId: variables.AWS_ACCESS_KEY_ID, secretAccessKey: variables.AWS_SECRET_ACCESS_KEY },
    }),
);

after(() => control("DELETE", "/v1/faults"));

test("a ciphertext outlives its Region", { timeout: 120_000 }, async ({ signal }) => {
  const { KeyId } = (await home.createKey({ MultiRegion: true })).KeyMetadata;
  await home.replicateKey({ KeyId, ReplicaRegion: "eu-west-1" });
  const isEnabled = () => other.describeKey({ KeyId }).then((key) => key.KeyMetadata.Enabled, () => false);
  while (!(await isEnabled())) await sleep(50, null, { signal });
  const { CiphertextBlob } = await home.encrypt({ KeyId, Plaintext: Buffer.from("hello") });

  await control("POST", "/v1/faults", { fault: "kill", target: "us-east-1" });

  await assert.rejects(home.decrypt({ CiphertextBlob }), { name: "ServiceUnavailableException" });
  const { Plaintext } = await other.decrypt({ CiphertextBlob });
  assert.equal(Buffer.from(Plaintext).toString(), "hello");
});
