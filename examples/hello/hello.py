from rocketmq import ClientConfiguration, Credentials, FilterExpression, Message, Producer, SimpleConsumer  # type: ignore

config = ClientConfiguration("127.0.0.1:8081", Credentials())
producer = Producer(config, ("Orders",))
consumer = SimpleConsumer(config, "order-readers", {"Orders": FilterExpression()})
producer.startup()
consumer.startup()

message = Message()
message.topic, message.body = "Orders", b"Hello gRPC"
producer.send(message)
for received in consumer.receive(10, 30):
    print(received.body.decode())
    consumer.ack(received)

producer.shutdown()
consumer.shutdown()
