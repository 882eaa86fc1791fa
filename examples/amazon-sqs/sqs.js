/** Receives, deletes and sends the messages of an Amazon SQS queue. */
import { createHmac, hash } from "node:crypto";

let settings;
let endpoint;

export function configure(given) {
  settings = given;
  endpoint = new URL(given.queue);
}

/** The source. It must not delete: its records are stored only after it has returned. */
export async function timer({ state }, out) {
  const { Messages = [] } = await call("ReceiveMessage", { MaxNumberOfMessages: 10, WaitTimeSeconds: 1 });
  for (const { MessageId, Body, ReceiptHandle } of Messages) {
    out.row({ key: MessageId, value: Body, headers: [["receipt", ReceiptHandle]] });
  }
  state.setTimerIn(Messages.length > 0 ? 0 : 2000);
}

export const process = (record) => (settings.acknowledge ? acknowledge(record) : send(record));

async function acknowledge(record) {
  const ReceiptHandle = Buffer.from(new Map(record.headers()).get("receipt")).toString();
  await call("DeleteMessage", { ReceiptHandle }).catch((error) => {
    // The message is deleted already, or comes again with a new receipt.
    if (!/ReceiptHandleIsInvalid|receipt handle has expired/.test(error.message)) throw error;
  });
}

async function send(record) {
  const fifo = settings.queue.endsWith(".fifo") && {
    MessageGroupId: hash("sha256", record.key ?? ""),
    MessageDeduplicationId: hash("sha256", record.idempotencyKey),
  };
  await call("SendMessage", { MessageBody: record.text(), ...fifo });
}

async function call(action, parameters) {
  const body = JSON.stringify({ QueueUrl: settings.queue, ...parameters });
  const response = await fetch(endpoint.origin, { method: "POST", headers: signedHeaders(action, body), body });
  if (!response.ok) throw new Error(`${action} got status ${response.status}: ${await response.text()}`);
  return JSON.parse((await response.text()) || "{}");
}

/** AWS Signature Version 4, which needs the headers in the order of their names. */
function signedHeaders(action, body) {
  const time = new Date().toISOString().replace(/[-:]|\.\d+/g, "");
  const headers = { "content-type": "application/x-amz-json-1.0", host: endpoint.host, "x-amz-date": time, "x-amz-target": `AmazonSQS.${action}` };
  const names = Object.keys(headers).join(";");
  const request = ["POST", "/", "", ...Object.entries(headers).map((pair) => pair.join(":")), "", names, hash("sha256", body)];
  const scope = [time.slice(0, 8), settings.region, "sqs", "aws4_request"];
  const text = ["AWS4-HMAC-SHA256", time, scope.join("/"), hash("sha256", request.join("\n"))].join("\n");
  const signature = [...scope, text].reduce((key, part) => createHmac("sha256", key).update(part).digest(), `AWS4${settings.secret}`);
  const authorization = `AWS4-HMAC-SHA256 Credential=${settings.key_id}/${scope.join("/")}, SignedHeaders=${names}, Signature=${signature.toString("hex")}`;
  return { ...headers, authorization };
}
