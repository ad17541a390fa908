// Usage: node encrypt.mjs ENDPOINT KEY_ARN FILE
// Encrypts FILE with every algorithm suite of the AWS Encryption SDK, into FILE.<suite>.
import { readFileSync, writeFileSync } from "node:fs";
import sdk from "@aws-crypto/client-node";

const [endpoint, generatorKeyId, file] = process.argv.slice(2);
const clientProvider = sdk.getClient(sdk.KMS, { endpoint });
const keyring = new sdk.KmsKeyringNode({ generatorKeyId, clientProvider });
// This SDK may sort names by locale, where the format sorts them by bytes.
const encryptionContext = { a: "1", B: "2", é: "3", z: "4" };

for (const suiteId of Object.values(sdk.AlgorithmSuiteIdentifier).filter(Number.isInteger)) {
  const policy = suiteId < 0x0400 ? "FORBID_ENCRYPT_ALLOW_DECRYPT" : "REQUIRE_ENCRYPT_REQUIRE_DECRYPT";
  const options = { suiteId, encryptionContext };
  const { result } = await sdk.buildClient(policy).encrypt(keyring, readFileSync(file), options);
  writeFileSync(`${file}.${suiteId}`, result);
}
