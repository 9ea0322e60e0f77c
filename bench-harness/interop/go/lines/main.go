// Command lines is the Go counterpart of ../../java/src/drivers/availability/LineClient.java, which describes the protocol.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"

	"github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
	"github.com/apache/rocketmq-client-go/v2/rlog"
)

func main() {
	rlog.SetLogLevel("fatal")
	nameServer := primitive.NamesrvAddr{os.Args[1]}
	topic := os.Args[2]
	if os.Args[3] != "send" {
		consume(nameServer, topic)
	}
	sender, err := rocketmq.NewProducer(producer.WithNameServer(nameServer), producer.WithGroupName(topic))
	check(err)
	check(sender.Start())
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		go send(sender, topic, lines.Text())
	}
}

func send(sender rocketmq.Producer, topic, body string) {
	result, err := sender.SendSync(context.Background(), primitive.NewMessage(topic, []byte(body)))
	switch {
	case err != nil:
		fmt.Println("sent", body, err)
	case result.Status != primitive.SendOK:
		fmt.Println("sent", body, "status", result.Status)
	default:
		fmt.Println("sent", body, "SEND_OK")
	}
}

func consume(nameServer primitive.NamesrvAddr, topic string) {
	pusher, err := rocketmq.NewPushConsumer(consumer.WithNameServer(nameServer), consumer.WithGroupName(topic))
	check(err)
	check(pusher.Subscribe(topic, consumer.MessageSelector{}, func(_ context.Context, batch ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		for _, message := range batch {
			fmt.Println("got", string(message.Body))
		}
		return consumer.ConsumeSuccess, nil
	}))
	check(pusher.Start())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
