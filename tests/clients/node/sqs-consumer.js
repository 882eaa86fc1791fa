// Runs `sqs-consumer` with AWS's SDK, which verifies the MD5 of every body. Arguments: the node's HTTP address and an access key.
// Prints the bodies of the finished jobs, each with the number of its deliveries.

const assert = require('node:assert/strict')
const { setTimeout: sleep } = require('node:timers/promises')
const { SQS, QueueDoesNotExist } = require('@aws-sdk/client-sqs')
const { Consumer } = require('sqs-consumer')

const [, , address, accessKeyId, secretAccessKey] = process.argv
const sqs = new SQS({ endpoint: `http://${address}`, region: 'eu-west-1', credentials: { accessKeyId, secretAccessKey } })
const JOBS = ['plain', 'fails once', 'slow', 'delayed']

async function main() {
  await assert.rejects(sqs.getQueueUrl({ QueueName: 'jobs' }), QueueDoesNotExist)
  const { QueueUrl } = await sqs.createQueue({ QueueName: 'jobs' })
  const MessageAttributes = { city: { DataType: 'String', StringValue: 'Köln' } }
  const Entries = JOBS.map((MessageBody, id) => ({ Id: String(id), MessageBody, MessageAttributes, DelaySeconds: MessageBody === 'delayed' ? 1 : 0 }))
  await sqs.sendMessageBatch({ QueueUrl, Entries })

  const finished = {}
  async function handleMessage(message) {
    const deliveries = Number(message.Attributes.ApproximateReceiveCount)
    assert.equal(message.MessageAttributes.city.StringValue, 'Köln')
    if (message.Body === 'fails once' && deliveries === 1) throw new Error('the first attempt fails')
    // Only the heartbeats keep this message from the other consumer.
    if (message.Body === 'slow') await sleep(7000)
    finished[message.Body] = Math.max(deliveries, finished[message.Body] ?? 0)
    return message
  }
  const options = {
    sqs, queueUrl: QueueUrl, handleMessage, visibilityTimeout: 5, heartbeatInterval: 1, terminateVisibilityTimeout: true,
    messageAttributeNames: ['All'], messageSystemAttributeNames: ['All'],
  }
  const consumers = [Consumer.create(options), Consumer.create(options)]
  let deleted = 0
  await new Promise((resolve, reject) => {
    setTimeout(() => reject(new Error(`only these jobs have ended: ${JSON.stringify(finished)}`)), 90_000)
    for (const consumer of consumers) {
      consumer.on('error', reject).on('message_processed', () => ++deleted === JOBS.length && resolve())
      consumer.start()
    }
  })
  console.log(JSON.stringify(finished))
}

main().then(
  () => process.exit(0),
  (error) => {
    console.error(error)
    process.exit(1)
  },
)
