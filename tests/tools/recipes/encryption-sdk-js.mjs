// name: AWS Encryption SDK for JavaScript
// npm: @aws-crypto/client-node@5.0.2
import { buildClient, CommitmentPolicy, KmsKeyringNode } from "@aws-crypto/client-node";
import fs from "node:fs";

const client = buildClient(CommitmentPolicy.REQUIRE_ENCRYPT_REQUIRE_DECRYPT);
const keyring = new KmsKeyringNode({ generatorKeyId: process.env.KEY });
if (fs.existsSync("kept")) {
  const { plaintext } = await client.decrypt(new KmsKeyringNode({ discovery: true }), fs.readFileSync("kept"));
  if (plaintext.toString() !== "text") throw new Error("another text");
}
fs.writeFileSync("kept", (await client.encrypt(keyring, "text")).result);
