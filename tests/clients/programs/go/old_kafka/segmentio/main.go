// Writes batches with segmentio/kafka-go.
package main

import (
	"context"

	"github.com/segmentio/kafka-go"

	"raftline/oldclients/common"
)

func main() {
	common.Serve(send)
}

func send(batch common.Batch) error {
	// The shared default transport caches metadata, and would not know a new topic.
	transport := &kafka.Transport{}
	defer transport.CloseIdleConnections()

	writer := kafka.Writer{
		Addr:         kafka.TCP(batch.Brokers...),
		Topic:        batch.Topic,
		RequiredAcks: kafka.RequireAll,
		BatchSize:    len(batch.Records),
		Transport:    transport,
	}
	defer writer.Close()
	if err := writer.Compression.UnmarshalText([]byte(batch.Codec)); err != nil {
		return err
	}

	var messages []kafka.Message
	for _, record := range batch.Records {
		messages = append(messages, kafka.Message{Key: record.Key, Value: record.Value, Time: record.Time})
	}
	return writer.WriteMessages(context.Background(), messages...)
}
