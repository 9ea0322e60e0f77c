// Sends a plain, an ordered, a delayed and a transactional message, and consumes them.
import { EventEmitter, once } from 'node:events';
import { ConsumeResult, Producer, PushConsumer, SimpleConsumer } from 'rocketmq-client-nodejs';
import definitions from 'rocketmq-client-nodejs/proto/apache/rocketmq/v2/definition_pb.js';

/** @import { MessageView } from 'rocketmq-client-nodejs' */

const { COMMIT, ROLLBACK } = definitions.TransactionResolution;
const [PLACED, STEPS, REMINDERS, REFUNDS] = ['placed', 'steps', 'reminders', 'refunds'].map(name => `Orders-node-${name}`);
const demoTimeout = AbortSignal.timeout(180_000);

const { MQ_ENDPOINTS = '127.0.0.1:8081', MQ_USER, MQ_PASSWORD = '', MQ_CA } = process.env;
const options = {
  endpoints: MQ_ENDPOINTS,
  namespace: '',
  requestTimeout: 10_000,
  sessionCredentials: MQ_USER ? { accessKey: MQ_USER, accessSecret: MQ_PASSWORD } : undefined,
  sslEnabled: Boolean(MQ_CA),
  logger: { debug() {}, info() {}, warn: console.warn, error: console.error },
};

/**
 * The first outcome of each refund. A real service keeps it in a database that all its instances share.
 * @type {Map<string, number>}
 */
const refunds = new Map();
const mailed = new EventEmitter();

/** @type {(topic: string, order: string, text: string) => {topic: string, keys: string[], body: Buffer}} */
const event = (topic, order, text) => ({ topic, keys: [order], body: Buffer.from(text) });

/** @param {number} run */
async function sendAll(run) {
  await producer.send(event(PLACED, `book-${run}`, 'placed'));

  for (const text of ['packed', 'shipped', 'delivered']) {
    // The messages of one group keep their order.
    await producer.send({ ...event(STEPS, `lamp-${run}`, text), messageGroup: `lamp-${run}` });
  }

  await producer.send({ ...event(REMINDERS, `sofa-${run}`, 'reminded'), delay: 3000 });

  await refund(`piano-${run}`, ROLLBACK);
  await refund(`desk-${run}`, COMMIT);
}

/**
 * @param {string} order
 * @param {number} outcome
 */
async function refund(order, outcome) {
  const transaction = producer.beginTransaction();
  await producer.send(event(REFUNDS, order, 'refunded'), transaction);
  if (refunds.getOrInsert(order, outcome) === COMMIT) { // The local transaction.
    await transaction.commit();
  } else {
    await transaction.rollback();
    console.log(`${order}: rolled back`);
  }
}

/** @param {MessageView} message */
async function check(message) {
  // Saving the rollback keeps a slow local transaction from committing after it.
  return refunds.getOrInsert(message.keys[0], ROLLBACK);
}

/** @param {MessageView} message */
async function consume(message) {
  try {
    await mail(message);
    return ConsumeResult.SUCCESS;
  } catch (error) {
    console.log(`${message.keys[0]}: attempt ${message.deliveryAttempt} failed: ${Error.isError(error) ? error.message : error}`);
    return ConsumeResult.FAILURE;
  }
}

/** @param {MessageView} message */
async function mail(message) {
  const [order] = message.keys;
  let text = message.body.toString();
  if (text === 'placed' && message.deliveryAttempt === 1) throw new Error('the mail server timed out');
  if (text === 'reminded') text += ` after ${Math.round((Date.now() - Number(message.bornTimestamp)) / 1000)} s`;
  console.log(`${order}: ${text}`);
  mailed.emit(order);
}

/** @param {string} order */
async function trackUntilDelivered(order) {
  const seen = new Set();
  while (!seen.has(`${order}: delivered`)) {
    demoTimeout.throwIfAborted();
    for (const message of await steps.receive(16, 30_000)) {
      const step = `${message.keys[0]}: ${message.body}`;
      console.log(step);
      await steps.ack(message);
      seen.add(step);
    }
  }
}

const producer = new Producer({ ...options, topic: [PLACED, STEPS, REMINDERS, REFUNDS], checker: { check } });
const subscriptions = new Map([PLACED, REMINDERS, REFUNDS].map(topic => [topic, '*']));
const mails = new PushConsumer({ ...options, consumerGroup: 'orders-node-mails', subscriptions, messageListener: { consume } });
const steps = new SimpleConsumer({ ...options, consumerGroup: 'orders-node-steps', subscriptions: new Map([[STEPS, '*']]), awaitDuration: 20_000 });
for (const client of [producer, mails, steps]) await client.startup();

// A real service would run until it is stopped.
const run = Date.now();
const allMailed = ['book', 'sofa', 'desk'].map(item => once(mailed, `${item}-${run}`, { signal: demoTimeout }));
await Promise.all([sendAll(run), trackUntilDelivered(`lamp-${run}`), ...allMailed]);
for (const client of [steps, mails, producer]) await client.shutdown();
process.exit(); // The clients leave handles open.
