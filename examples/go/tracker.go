package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
)

// tracker holds the last applied version of each order. A real service keeps it in its database.
type tracker struct {
	mu       sync.Mutex // Different queues are consumed concurrently.
	versions map[string]int
}

func (t *tracker) consume(ctx context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
	for _, message := range messages {
		if err := t.apply(message); err != nil {
			fmt.Printf("%s: %s failed: %v\n", strings.TrimSpace(message.GetKeys()), message.GetTags(), err)
			if orderly, ok := primitive.GetOrderlyCtx(ctx); ok {
				orderly.SuspendCurrentQueueTimeMillis = 1000 // By default the client retries without a pause.
			}
			return consumer.SuspendCurrentQueueAMoment, nil
		}
	}
	return consumer.ConsumeSuccess, nil
}

func (t *tracker) apply(message *primitive.MessageExt) error {
	var e event
	if err := json.Unmarshal(message.Body, &e); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if e.Version <= t.versions[e.OrderID] {
		return nil // A duplicate.
	}
	if strings.HasPrefix(e.OrderID, "lamp") && e.Step == "paid" && message.ReconsumeTimes == 0 {
		return errors.New("the database timed out") // A simulated fault.
	}
	t.versions[e.OrderID] = e.Version
	fmt.Printf("%s: %s\n", e.OrderID, e.Step)
	return nil
}

func (t *tracker) version(orderID string) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.versions[orderID]
}

func (t *tracker) waitFor(ctx context.Context, orderIDs []string, version int) error {
	for _, id := range orderIDs {
		for t.version(id) < version {
			select {
			case <-ctx.Done():
				return fmt.Errorf("wait for %s: %w", id, ctx.Err())
			case <-time.After(100 * time.Millisecond):
			}
		}
	}
	return nil
}
