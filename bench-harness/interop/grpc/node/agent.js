// Drives the Node.js gRPC client as ../table/agent.py tells it.
'use strict';

const { Console } = require('node:console');
const { createInterface } = require('node:readline');
const { inspect } = require('node:util');
const { ConsumeResult, FilterExpression, Producer, PushConsumer, SimpleConsumer } = require('rocketmq-client-nodejs');
const { FilterType, TransactionResolution } = require('rocketmq-client-nodejs/proto/apache/rocketmq/v2/definition_pb');

/**
 * @import { MessageView } from 'rocketmq-client-nodejs'
 * @typedef {Record<string, any>} Command
 */

const logger = new Console(process.stderr); // the default logger also writes to standard output
/** @type {Map<string, any>} */
const clients = new Map();
/** @type {MessageView[]} */
const received = [];
/** @type {((answer: boolean) => void)[]} */
const questions = [];

/** @param {object} line */
const emit = line => process.stdout.write(`${JSON.stringify(line)}\n`);

/** @param {MessageView} message */
const describe = message => ({
  id: message.messageId,
  topic: message.topic,
  body: message.body.toString('base64'),
  tag: message.tag,
  keys: message.keys,
  properties: Object.fromEntries(message.properties),
  messageGroup: message.messageGroup,
  attempt: message.deliveryAttempt,
  bornMs: message.bornTimestamp?.getTime(),
  dueMs: message.deliveryTimestamp?.getTime(),
  corrupted: message.corrupted,
});

/** @type {(client: string, message: MessageView) => Promise<boolean>} */
const ask = (client, message) => new Promise(resolve => emit({ question: questions.push(resolve) - 1, client, message: describe(message) }));

/** @param {Command} c */
const options = c => ({
  endpoints: c.endpoints,
  namespace: c.namespace,
  requestTimeout: c.timeoutSeconds * 1000,
  sessionCredentials: c.user ? { accessKey: c.user, accessSecret: c.secret } : undefined,
  logger,
});

/** @param {Command} c */
const consumerOptions = c => ({
  ...options(c),
  consumerGroup: c.group,
  subscriptions: new Map([[c.topic, new FilterExpression(c.filter, c.sql ? FilterType.SQL : FilterType.TAG)]]),
});

/** @type {(c: Command, client: Producer | SimpleConsumer | PushConsumer) => Promise<void>} */
function start(c, client) {
  clients.set(c.client, client);
  return client.startup();
}

/** @type {Record<string, (c: Command) => Promise<unknown>>} */
const COMMANDS = {
  producer: c => start(c, new Producer({
    ...options(c),
    topic: c.topics,
    maxAttempts: c.attempts,
    checker: { check: async got => await ask(c.client, got) ? TransactionResolution.COMMIT : TransactionResolution.TRANSACTION_RESOLUTION_UNSPECIFIED },
  })),
  simple: c => start(c, new SimpleConsumer({ ...consumerOptions(c), awaitDuration: c.seconds * 1000, maxRetryAttempts: 1 })),
  push: c => start(c, new PushConsumer({
    ...consumerOptions(c),
    messageListener: { consume: async got => await ask(c.client, got) ? ConsumeResult.SUCCESS : ConsumeResult.FAILURE },
  })),
  async send(c) {
    const producer = clients.get(c.client);
    const transaction = c.transaction ? producer.beginTransaction() : undefined;
    const { messageId } = await producer.send({
      topic: c.topic,
      body: Buffer.from(c.body, 'base64'),
      tag: c.tag,
      keys: c.keys,
      properties: new Map(Object.entries(c.properties)),
      messageGroup: c.messageGroup,
      deliveryTimestamp: c.dueMs && new Date(c.dueMs),
    }, transaction);
    if (c.transaction === 'commit') await transaction.commit();
    if (c.transaction === 'rollback') await transaction.rollback();
    return messageId;
  },
  async receive(c) {
    /** @type {MessageView[]} */
    const messages = await clients.get(c.client).receive(16, c.seconds * 1000);
    return messages.map(message => ({ ...describe(message), handle: received.push(message) - 1 }));
  },
  ack: c => clients.get(c.client).ack(received[c.handle]),
  hide: c => clients.get(c.client).changeInvisibleDuration(received[c.handle], c.seconds * 1000),
  close: c => clients.get(c.client).shutdown(),
};

createInterface(process.stdin).on('close', () => process.exit()).on('line', async line => {
  const c = JSON.parse(line);
  if (c.op === 'answer') return questions[c.id](c.answer === 'yes');
  try {
    emit({ id: c.id, result: await COMMANDS[c.op](c) });
  } catch (error) {
    emit({ id: c.id, error: inspect(error, { depth: 5 }) });
  }
});
