//! Scenarios of the Rust gRPC client, run at the same time. `../../run-grpc` creates their topics and groups.
//!
//! A scenario gets the name of its own topic and group. Every group allows three attempts.

use std::collections::{BTreeMap, HashMap};
use std::env;
use std::pin::Pin;
use std::process::exit;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use rocketmq::conf::{ClientOption, LoggingFormat, ProducerOption, SimpleConsumerOption};
use rocketmq::model::common::{FilterExpression, FilterType};
use rocketmq::model::message::{MessageBuilder, MessageView};
use rocketmq::model::transaction::{Transaction, TransactionResolution};
use rocketmq::{Producer, SimpleConsumer};

const PATIENCE: Duration = Duration::from_secs(120);
/// An invisible time that outlasts every scenario.
const HOUR: Duration = Duration::from_secs(3600);
/// The shortest invisible time that a receive may have.
const SHORT: Duration = Duration::from_secs(10);

fn client_option() -> Result<ClientOption> {
    let mut option = ClientOption::default();
    option.set_access_url(env::var("GRPC")?);
    option.set_timeout(Duration::from_secs(60));
    Ok(option)
}

fn producer_option(topic: &str) -> ProducerOption {
    let mut option = ProducerOption::default();
    option.set_topics(vec![topic]);
    option.set_logging_format(LoggingFormat::Json);
    option
}

async fn producer(topic: &str) -> Result<Producer> {
    let mut producer = Producer::new(producer_option(topic), client_option()?)?;
    producer.start().await?;
    Ok(producer)
}

fn message(topic: &str, body: &str) -> MessageBuilder {
    MessageBuilder::builder().set_topic(topic).set_body(body.into())
}

fn texts(messages: &[MessageView]) -> Vec<String> {
    messages.iter().map(|message| String::from_utf8_lossy(message.body()).into_owned()).collect()
}

struct Consumer {
    client: SimpleConsumer,
    topic: String,
    filter: FilterExpression,
}

impl Consumer {
    async fn start(group: &str, topic: &str) -> Result<Self> {
        let mut option = SimpleConsumerOption::default();
        option.set_consumer_group(group);
        option.set_topics(vec![topic]);
        option.set_logging_format(LoggingFormat::Json);
        let mut client = SimpleConsumer::new(option, client_option()?)?;
        client.start().await?;
        Ok(Self { client, topic: topic.into(), filter: FilterExpression::new(FilterType::Tag, "*") })
    }

    /// Receives messages, without acknowledging them, until `enough` accepts the bodies received so far.
    async fn receive(&self, invisible: Duration, enough: impl Fn(&[String]) -> bool) -> Result<Vec<MessageView>> {
        let begun = Instant::now();
        let mut received = Vec::new();
        while !enough(&texts(&received)) {
            ensure!(begun.elapsed() < PATIENCE, "within {PATIENCE:?} came only {:?}", texts(&received));
            received.extend(self.client.receive_with(&self.topic, &self.filter, 16, invisible).await?);
        }
        Ok(received)
    }

    async fn next(&self, invisible: Duration) -> Result<MessageView> {
        let mut received = self.receive(invisible, |bodies| !bodies.is_empty()).await?;
        assert_eq!(received.len(), 1, "{:?}", texts(&received));
        Ok(received.remove(0))
    }

    async fn through(&self, last: &str) -> Result<Vec<MessageView>> {
        self.receive(HOUR, |bodies| bodies.iter().any(|body| body == last)).await
    }
}

/// Sends and receives a normal message whose body is larger than HTTP/2's initial window.
async fn normal(name: String) -> Result<()> {
    let (consumer, producer) = (Consumer::start(&name, &name).await?, producer(&name).await?);
    let body: Vec<u8> = (0..=250).cycle().take(300_000).collect();
    let properties =
        HashMap::from([("city".to_string(), "Zürich 杭州".to_string()), ("formula".into(), "a=b, c".into())]);
    let sent = message(&name, "")
        .set_body(body.clone())
        .set_tag("paid")
        .set_keys(vec!["order-7", "user-9"])
        .set_properties(properties.clone());
    let receipt = producer.send(sent.build()?).await?;
    let got = consumer.next(HOUR).await?;
    assert_eq!(
        (got.message_id(), got.topic(), got.tag(), got.delivery_attempt()),
        (receipt.message_id(), &*name, Some("paid"), 1)
    );
    assert_eq!(got.keys(), ["order-7", "user-9"]);
    assert_eq!(got.properties(), &properties);
    assert!(got.body() == body, "the body differs");
    consumer.client.ack(&got).await?;
    consumer.client.shutdown().await?;
    Ok(producer.shutdown().await?)
}

async fn fifo(name: String) -> Result<()> {
    let (consumer, producer) = (Consumer::start(&name, &name).await?, producer(&name).await?);
    let bodies: Vec<String> = (0..15).map(|n| n.to_string()).collect();
    for body in &bodies {
        for group in ["a", "b", "c"] {
            producer.send(message(&name, body).set_message_group(group).build()?).await?;
        }
    }
    let mut consumed = BTreeMap::<String, Vec<String>>::new();
    while consumed.values().map(Vec::len).sum::<usize>() < 45 {
        for got in consumer.receive(HOUR, |bodies| !bodies.is_empty()).await? {
            consumed
                .entry(got.message_group().unwrap_or_default().into())
                .or_default()
                .push(String::from_utf8(got.body().into())?);
            consumer.client.ack(&got).await?;
        }
    }
    assert_eq!(consumed, ["a", "b", "c"].map(|group| (group.to_string(), bodies.clone())).into());
    Ok(())
}

async fn delay(name: String) -> Result<()> {
    let (consumer, producer) = (Consumer::start(&name, &name).await?, producer(&name).await?);
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).map(|time| time.as_secs() as i64);
    let due = now()? + 8;
    let receipt = producer.send(message(&name, "late").set_delivery_timestamp(due).build()?).await?;
    let got = consumer.next(HOUR).await?;
    // Apache's timer rounds a delivery time down to the second before it.
    let tolerated = i64::from(env::var("TARGET")? == "apache");
    assert!(now()? >= due - tolerated, "delivered early");
    assert_eq!((got.message_id(), got.delivery_timestamp()), (receipt.message_id(), Some(due)));
    Ok(())
}

/// The checker decides only the open transaction, so the other two depend on the producer's own commit and rollback.
async fn transaction(name: String) -> Result<()> {
    let consumer = Consumer::start(&name, &name).await?;
    let checked = Arc::new(Mutex::new(Vec::new()));
    let record = Arc::clone(&checked);
    let checker = Box::new(move |_, got: MessageView| {
        record.lock().unwrap().push(got.message_id().to_string());
        if got.body() == b"open" { TransactionResolution::COMMIT } else { TransactionResolution::UNKNOWN }
    });
    let mut producer = Producer::new_transaction_producer(producer_option(&name), client_option()?, checker)?;
    producer.start().await?;
    let half = |body| message(&name, body).enable_transaction().build();
    producer.send_transaction_message(half("rolled back")?).await?.rollback().await?;
    producer.send_transaction_message(half("committed")?).await?.commit().await?;
    assert_eq!(consumer.next(HOUR).await?.body(), b"committed");

    let open = producer.send_transaction_message(half("open")?).await?.message_id().to_string();
    let got = consumer.through("open").await?;
    assert!(got.iter().all(|message| message.message_id() == open), "{:?}", texts(&got));
    assert!(checked.lock().unwrap().contains(&open), "the open transaction was delivered without a check");
    Ok(())
}

/// Checks that only the unacknowledged message is redelivered. By the time it is, the invisible time of the
/// acknowledged message has ended too.
async fn ack(name: String) -> Result<()> {
    let (consumer, producer) = (Consumer::start(&name, &name).await?, producer(&name).await?);
    for body in ["acknowledged", "left"] {
        producer.send(message(&name, body).build()?).await?;
    }
    let before = Instant::now();
    let got = consumer.receive(Duration::from_secs(15), |bodies| bodies.len() >= 2).await?;
    assert_eq!(texts(&got), ["acknowledged", "left"]);
    consumer.client.ack(&got[0]).await?;
    assert_eq!(texts(&consumer.through("left").await?), ["left"]);
    assert!(before.elapsed() >= Duration::from_secs(14), "a message returned before its invisible time had ended");
    Ok(())
}

/// Sends six messages and checks which ones pass `filter`. Property `n` holds the message's number, and the tags cycle
/// through red, green and blue. The filter must match the last message.
async fn filtered(name: String, filter: FilterExpression, expected: &[&str]) -> Result<()> {
    let (consumer, producer) = (Consumer { filter, ..Consumer::start(&name, &name).await? }, producer(&name).await?);
    for n in 0..6 {
        let text = n.to_string();
        producer
            .send(
                message(&name, &text)
                    .set_tag(["red", "green", "blue"][n % 3])
                    .set_properties(HashMap::from([("n", &text)]))
                    .build()?,
            )
            .await?;
    }
    assert_eq!(texts(&consumer.through("5").await?), expected);
    Ok(())
}

/// A message that is never acknowledged is redelivered twice. The fourth receive moves it to the dead-letter queue.
async fn dead(name: String) -> Result<()> {
    let (consumer, producer) = (Consumer::start(&name, &name).await?, producer(&name).await?);
    let reader = Consumer::start(&format!("{name}-reader"), &format!("%DLQ%{name}")).await?;
    let receipt = producer.send(message(&name, "poison").build()?).await?;
    for attempt in 1..=3 {
        let got = consumer.next(SHORT).await?;
        assert_eq!((got.topic(), got.message_id(), got.delivery_attempt()), (&*name, receipt.message_id(), attempt));
    }
    let got = tokio::select! {
        got = reader.next(HOUR) => got?,
        got = consumer.next(HOUR) => panic!("a fourth attempt: {:?}", got?),
    };
    assert_eq!((got.message_id(), got.body()), (receipt.message_id(), &b"poison"[..]));
    Ok(())
}

type Scenario = fn(String) -> Pin<Box<dyn Future<Output = Result<()>> + Send>>;

const SCENARIOS: [(&str, Scenario); 8] = [
    ("normal", |name| Box::pin(normal(name))),
    ("fifo", |name| Box::pin(fifo(name))),
    ("delay", |name| Box::pin(delay(name))),
    ("transaction", |name| Box::pin(transaction(name))),
    ("ack", |name| Box::pin(ack(name))),
    ("tag", |name| {
        Box::pin(filtered(name, FilterExpression::new(FilterType::Tag, "red || blue"), &["0", "2", "3", "5"]))
    }),
    ("sql", |name| {
        Box::pin(filtered(name, FilterExpression::new(FilterType::Sql, "n > 2 AND TAGS <> 'red'"), &["4", "5"]))
    }),
    ("dead", |name| Box::pin(dead(name))),
];

async fn passes(prefix: String, name: &str, scenario: Scenario) -> bool {
    let begun = Instant::now();
    let result = tokio::spawn(scenario(format!("{prefix}-{name}"))).await.unwrap_or_else(|panic| Err(panic.into()));
    match &result {
        Ok(()) => println!("ok    {prefix}: {name} ({:.1} s)", begun.elapsed().as_secs_f64()),
        Err(error) => println!("FAIL  {prefix}: {name}: {error:#}"),
    }
    result.is_ok()
}

#[tokio::main]
async fn main() -> Result<()> {
    std::fs::create_dir_all("logs")?; // the client opens its log there
    let prefix = env::var("PREFIX")?;
    let selected = env::var("SCENARIOS").unwrap_or_default();
    println!(
        "skip  {prefix}: push, invisible, fifo-dead: this client has no push consumer and cannot change an invisible time"
    );
    let running: Vec<_> = SCENARIOS
        .into_iter()
        .filter(|(name, _)| selected.is_empty() || selected.split(',').any(|one| one == *name))
        .map(|(name, scenario)| tokio::spawn(passes(prefix.clone(), name, scenario)))
        .collect();
    let mut failed = false;
    for scenario in running {
        failed |= !scenario.await?;
    }
    exit(failed.into())
}
