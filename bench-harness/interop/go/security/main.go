// Command security is the Go client of ../../run-security. It implements the send, pull and retry commands of
// ../../java/src/drivers/security/SecurityClient.java, which describes the protocol.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
	"github.com/apache/rocketmq-client-go/v2/rlog"
)

const patience = 60 * time.Second

// call holds the arguments of one command.
type call struct {
	nameServer  primitive.NamesrvAddr
	credentials primitive.Credentials
	topic       string
	group       string
	instance    string
}

func main() {
	rlog.SetLogLevel("fatal")
	commands := map[string]func(call) (string, error){"send": send, "pull": pull, "retry": retry}
	lines := bufio.NewScanner(os.Stdin)
	for n := 0; lines.Scan(); n++ {
		words := strings.Fields(lines.Text())
		c := call{nameServer: primitive.NamesrvAddr{words[1]}, topic: words[3], group: words[4], instance: fmt.Sprint("security", n)}
		if key, secret, signed := strings.Cut(words[2], ":"); signed {
			c.credentials = primitive.Credentials{AccessKey: key, SecretKey: secret}
		}
		result, err := commands[words[0]](c)
		if err != nil {
			result = "error: " + err.Error()
		}
		fmt.Printf("%s\n--end--\n", result)
	}
}

func send(c call) (string, error) {
	p, err := rocketmq.NewProducer(producer.WithNameServer(c.nameServer), producer.WithCredentials(c.credentials),
		producer.WithGroupName("producers"), producer.WithInstanceName(c.instance), producer.WithRetry(0),
		producer.WithSendMsgTimeout(20*time.Second))
	if err != nil {
		return "", err
	}
	if err := p.Start(); err != nil {
		return "", err
	}
	defer p.Shutdown()
	result, err := p.SendSync(context.Background(), primitive.NewMessage(c.topic, []byte("sent")))
	if err != nil {
		return "", err
	}
	if result.Status != primitive.SendOK {
		return "", errors.New(result.String())
	}
	return fmt.Sprint("SEND_OK at offset ", result.QueueOffset), nil
}

func (c call) consumerOptions() []consumer.Option {
	return []consumer.Option{consumer.WithNameServer(c.nameServer), consumer.WithCredentials(c.credentials),
		consumer.WithGroupName(c.group), consumer.WithInstance(c.instance),
		consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset)}
}

var everything = consumer.MessageSelector{Type: consumer.TAG, Expression: "*"}

func pull(c call) (string, error) {
	puller, err := rocketmq.NewPullConsumer(c.consumerOptions()...)
	if err != nil {
		return "", err
	}
	if err := puller.Subscribe(c.topic, everything); err != nil {
		return "", err
	}
	if err := puller.Start(); err != nil {
		return "", err
	}
	defer puller.Shutdown()
	result, err := puller.PullFrom(context.Background(), &primitive.MessageQueue{Topic: c.topic, BrokerName: "broker-a"}, 0, 32)
	if err != nil {
		return "", err
	}
	return fmt.Sprint("pulled ", len(result.GetMessageExts())), nil
}

func retry(c call) (string, error) {
	pusher, err := rocketmq.NewPushConsumer(c.consumerOptions()...)
	if err != nil {
		return "", err
	}
	deliveries := make(chan *primitive.MessageExt, 64)
	err = pusher.Subscribe(c.topic, everything, func(ctx context.Context, batch ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		deliveries <- batch[0]
		if batch[0].ReconsumeTimes > 0 {
			return consumer.ConsumeSuccess, nil
		}
		concurrently, _ := primitive.GetConcurrentlyCtx(ctx)
		concurrently.DelayLevelWhenNextConsume = 1
		return consumer.ConsumeRetryLater, nil
	})
	if err != nil {
		return "", err
	}
	if err := pusher.Start(); err != nil {
		return "", err
	}
	defer pusher.Shutdown()
	var seen []string
	for deadline := time.After(patience); len(seen) < 2; {
		select {
		case m := <-deliveries:
			text := string(m.Body)
			// The broker sets this property when it accepts a send-back. A local retry does not.
			if m.GetProperty(primitive.PropertyOriginMessageId) != "" {
				text += " by send-back"
			}
			seen = append(seen, text)
		case <-deadline:
			return "", fmt.Errorf("received only %v within %v", seen, patience)
		}
	}
	return strings.Join(seen, ", "), nil
}
