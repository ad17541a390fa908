// Uses the LocalStack module as its documentation does, with another image.
import { KMS } from "@aws-sdk/client-kms";
import { LocalstackContainer } from "@testcontainers/localstack";

const container = await new LocalstackContainer("meridian-emulator:latest").start();
const credentials = { accessKeyId: "dummy", secretAccessKey: "dummy" };
const kms = new KMS({ endpoint: container.getConnectionUri(), region: "eu-central-1", credentials, maxAttempts: 1 });
const { KeyMetadata } = await kms.createKey({});
const { CiphertextBlob } = await kms.encrypt({ KeyId: KeyMetadata.Arn, Plaintext: Buffer.from("kept") });
const { Plaintext } = await kms.decrypt({ CiphertextBlob });
console.log(Buffer.from(Plaintext).toString());
await container.stop();
