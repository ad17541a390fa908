// Encrypts two tokens with the AWS SDK for JavaScript: `node tokens.mjs [WEAKNESS]`.
// Without a weakness the program is correct. `notes.py setup` creates its key.
import { writeFileSync } from "node:fs";
import { EncryptCommand, KMSClient } from "@aws-sdk/client-kms";

const weakness = process.argv[2];
const regions = weakness === "no-failover" ? ["us-east-1"] : ["us-east-1", "eu-west-1"];
const clients = regions.map((region) => new KMSClient({ region, maxAttempts: weakness === "no-retry" ? 1 : 3 }));

async function encrypt(text) {
  const command = new EncryptCommand({ KeyId: "alias/notes", Plaintext: Buffer.from(text) });
  for (;;) {
    try {
      const options = weakness === "hang" ? {} : { abortSignal: AbortSignal.timeout(4000) };
      return (await clients[0].send(command, options)).CiphertextBlob;
    } catch (error) {
      const isRefusal = error.$metadata?.httpStatusCode < 500;
      if (isRefusal || clients.length === 1) throw error;
      clients.shift();
    }
  }
}

for (const name of ["one", "two"]) {
  const stored = await encrypt(`secret ${name}`).catch((error) => {
    if (weakness !== "false-success") throw error;
    return `secret ${name}`;
  });
  writeFileSync(`state/${name}`, stored);
}
process.exit(0);
