// Scenarios of the Node.js gRPC client, run at the same time. ../../run-grpc creates their topics and groups.
// A scenario gets the name of its own topic and group. Every group allows three attempts, a second apart.
'use strict';

const { deepStrictEqual: equal, ok } = require('node:assert');
const { Console } = require('node:console');
const { randomBytes } = require('node:crypto');
const { createWriteStream } = require('node:fs');
const { setTimeout: sleep } = require('node:timers/promises');
const { ConsumeResult, FilterExpression, Producer, PushConsumer, SimpleConsumer } = require('rocketmq-client-nodejs');
const { FilterType, TransactionResolution } = require('rocketmq-client-nodejs/proto/apache/rocketmq/v2/definition_pb');

const { PREFIX, GRPC, TARGET, SCENARIOS } = process.env;
const PATIENCE = 120_000;
const HOUR = 3_600_000; // an invisible time that outlasts every scenario
const EARLY = TARGET === 'apache' ? 1000 : 0; // Apache's timer rounds a delivery time down to the second before it
const log = new Console(createWriteStream('node-client.log')); // the default logger complains when a client shuts down
const OPTIONS = { endpoints: GRPC, namespace: '', requestTimeout: 30_000, logger: log };

async function started(client) {
  await client.startup();
  return client;
}

// Producers and simple consumers make one attempt, so that no retry hides an error.
const newProducer = (topic, checker) => started(new Producer({ ...OPTIONS, topic, checker, maxAttempts: 1 }));

const newConsumer = (consumerGroup, topic = consumerGroup, filter = '*') =>
  started(new SimpleConsumer({ ...OPTIONS, consumerGroup, subscriptions: new Map([[topic, filter]]), awaitDuration: 5000, maxRetryAttempts: 1 }));

const newPushConsumer = (name, accepts) => started(new PushConsumer({
  ...OPTIONS,
  consumerGroup: name,
  subscriptions: new Map([[name, '*']]),
  messageListener: { consume: async got => accepts(got) ? ConsumeResult.SUCCESS : ConsumeResult.FAILURE },
}));

const message = (topic, body, fields) => ({ topic, body: Buffer.from(body), ...fields });
const texts = messages => messages.map(got => got.body.toString());
const ORDER = { properties: new Map([['order', '7']]) };

// Receives, without acknowledging, up to a number of messages or up to a body.
async function receive(consumer, until, invisible = HOUR) {
  const deadline = Date.now() + PATIENCE;
  const received = [];
  while (typeof until === 'number' ? received.length < until : !texts(received).includes(until)) {
    ok(Date.now() < deadline, `within ${PATIENCE} ms came only [${texts(received)}]`);
    received.push(...await consumer.receive(16, invisible));
  }
  ok(!received.some(got => got.corrupted), 'a body does not match its digest');
  return received;
}

async function waitFor(holds, state) {
  const deadline = Date.now() + PATIENCE;
  while (!holds()) {
    ok(Date.now() < deadline, `within ${PATIENCE} ms came only ${JSON.stringify(state)}`);
    await sleep(50);
  }
}

// The body is larger than HTTP/2's initial window.
async function normal(name) {
  const [consumer, producer] = [await newConsumer(name), await newProducer(name)];
  const body = randomBytes(300_000);
  const fields = { tag: 'paid', keys: ['order-7', 'user-9'], properties: new Map([['city', 'Zürich 杭州'], ['formula', 'a=b, c']]) };
  const { messageId } = await producer.send(message(name, body, fields));
  const [got] = await receive(consumer, 1);
  equal([got.messageId, got.topic, got.deliveryAttempt], [messageId, name, 1]);
  equal({ tag: got.tag, keys: got.keys, properties: got.properties }, fields);
  ok(body.equals(got.body), 'the body differs');
  await consumer.ack(got);
  await consumer.shutdown();
  await producer.shutdown();
}

async function push(name) {
  const [sent, consumed] = [{}, {}];
  await newPushConsumer(name, got => {
    consumed[got.messageId] = got.body.toString();
    return true;
  });
  const producer = await newProducer(name);
  for (let n = 0; n < 50; n++) {
    sent[(await producer.send(message(name, `m${n}`))).messageId] = `m${n}`;
  }
  await waitFor(() => Object.keys(consumed).length >= 50, consumed);
  equal(consumed, sent);
}

// One message fails once; the later ones of its message group must wait for it.
async function fifo(name) {
  const consumed = { a: [], b: [], c: [] };
  await newPushConsumer(name, got => {
    if (got.body.toString() === '3' && got.deliveryAttempt === 1) return false;
    consumed[got.messageGroup].push(got.body.toString());
    return true;
  });
  const producer = await newProducer(name);
  const bodies = Array.from({ length: 15 }, (_, n) => `${n}`);
  for (const body of bodies) {
    for (const messageGroup of Object.keys(consumed)) await producer.send(message(name, body, { messageGroup }));
  }
  await waitFor(() => Object.values(consumed).flat().length >= 45, consumed);
  equal(consumed, { a: bodies, b: bodies, c: bodies });
}

async function delay(name) {
  const [consumer, producer] = [await newConsumer(name), await newProducer(name)];
  const deliveryTimestamp = new Date((Math.floor(Date.now() / 1000) + 8) * 1000);
  const { messageId } = await producer.send(message(name, 'late', { deliveryTimestamp }));
  const [got] = await receive(consumer, 1);
  const early = deliveryTimestamp - Date.now();
  ok(early <= EARLY, `delivered ${early} ms early`);
  equal([got.messageId, got.deliveryTimestamp], [messageId, deliveryTimestamp]);
}

// The checker decides only the open transaction, so the other two depend on the producer's own commit and rollback.
async function transaction(name) {
  const checked = {};
  const consumer = await newConsumer(name);
  const producer = await newProducer(name, {
    async check(got) {
      checked[got.messageId] = [got.topic, got.properties.get('order')];
      return got.body.toString() === 'open' ? TransactionResolution.COMMIT : TransactionResolution.TRANSACTION_RESOLUTION_UNSPECIFIED;
    },
  });
  const [rolledBack, committed] = [producer.beginTransaction(), producer.beginTransaction()];
  await producer.send(message(name, 'rolled back'), rolledBack);
  await rolledBack.rollback();
  await producer.send(message(name, 'committed'), committed);
  await committed.commit();
  equal(texts(await receive(consumer, 1)), ['committed']);

  const { messageId } = await producer.send(message(name, 'open', ORDER), producer.beginTransaction());
  equal(new Set(texts(await receive(consumer, 'open'))), new Set(['open']));
  equal(checked[messageId], [name, '7']);
}

// When the last of three messages returns, the invisible time of the first two has ended too.
async function ack(name) {
  const [consumer, producer] = [await newConsumer(name), await newProducer(name)];
  const bodies = ['acknowledged', 'extended', 'left'];
  for (const body of bodies) await producer.send(message(name, body));
  const before = Date.now();
  const got = await receive(consumer, 3, 15_000);
  equal(texts(got), bodies);
  await consumer.ack(got[0]);
  await consumer.changeInvisibleDuration(got[1], HOUR);
  const again = await receive(consumer, 'left');
  ok(Date.now() - before >= 14_000, 'a message returned before its invisible time had ended');
  equal([texts(again), again[0].deliveryAttempt], [['left'], 2]);
  await consumer.ack(got[1]); // with the receipt handle of the change
}

async function invisible(name) {
  const [consumer, producer] = [await newConsumer(name), await newProducer(name)];
  const { messageId } = await producer.send(message(name, 'shortened'));
  const [first] = await receive(consumer, 1);
  const before = Date.now();
  await consumer.changeInvisibleDuration(first, 4000);
  const [second] = await receive(consumer, 1);
  ok(Date.now() - before >= 3000, 'the message returned before its new invisible time had ended');
  equal([second.topic, second.messageId, second.deliveryAttempt], [name, messageId, 2]);
  await consumer.ack(second);
}

// Message n has the property n, and the tags go red, green, blue. The last one matches.
async function filtered(name, filter, expected) {
  const [consumer, producer] = [await newConsumer(name, name, filter), await newProducer(name)];
  for (let n = 0; n < 6; n++) {
    await producer.send(message(name, `${n}`, { tag: ['red', 'green', 'blue'][n % 3], properties: new Map([['n', `${n}`]]) }));
  }
  equal(texts(await receive(consumer, '5')), expected);
}

async function retry(name) {
  const deliveries = [];
  await newPushConsumer(name, got => {
    deliveries.push([got.topic, got.messageId, got.deliveryAttempt]);
    return got.deliveryAttempt >= 3;
  });
  const { messageId } = await (await newProducer(name)).send(message(name, 'again'));
  await waitFor(() => deliveries.length >= 3, deliveries);
  equal(deliveries, [1, 2, 3].map(attempt => [name, messageId, attempt]));
}

async function deadLetter(group, { messageId }) {
  const [got] = await receive(await newConsumer(`${group}-reader`, `%DLQ%${group}`), 1);
  equal([got.body.toString(), got.messageId, got.properties.get('order')], ['poison', messageId, '7']);
}

async function dead(name) {
  const attempts = [];
  await newPushConsumer(name, got => {
    attempts.push(got.deliveryAttempt);
    return false;
  });
  await deadLetter(name, await (await newProducer(name)).send(message(name, 'poison', ORDER)));
  equal(attempts, [1, 2, 3]);
}

// The client itself retries a FIFO message and forwards it. Then its message group goes on.
async function fifoDead(name) {
  const deliveries = [];
  await newPushConsumer(name, got => {
    deliveries.push(got.body.toString());
    return got.body.toString() !== 'poison';
  });
  const producer = await newProducer(name);
  await deadLetter(name, await producer.send(message(name, 'poison', { ...ORDER, messageGroup: 'a' })));
  await producer.send(message(name, 'next', { messageGroup: 'a' }));
  await waitFor(() => deliveries.includes('next'), deliveries);
  equal(deliveries, ['poison', 'poison', 'poison', 'next']);
}

const ALL = {
  normal, push, fifo, delay, transaction, ack, invisible, retry, dead,
  'fifo-dead': fifoDead,
  tag: name => filtered(name, 'red || blue', ['0', '2', '3', '5']),
  sql: name => filtered(name, new FilterExpression("n > 2 AND TAGS <> 'red'", FilterType.SQL), ['4', '5']),
};

async function passes([name, scenario]) {
  const begun = Date.now();
  try {
    await scenario(`${PREFIX}-${name}`);
    console.log(`ok    ${PREFIX}: ${name} (${((Date.now() - begun) / 1000).toFixed(1)} s)`);
    return true;
  } catch (error) {
    console.log(`FAIL  ${PREFIX}: ${name}: ${error.stack}`);
    return false;
  }
}

process.exitCode = 1; // in case the event loop runs dry before the scenarios end
Promise.all(Object.entries(ALL).filter(([name]) => !SCENARIOS || SCENARIOS.split(',').includes(name)).map(passes))
  .then(results => process.exit(results.every(Boolean) ? 0 : 1));
