// Writes batches with Sarama. For 1.38, the script builds a copy with Shopify's import path.
package main

import (
	"errors"
	"time"

	"github.com/IBM/sarama"

	"raftline/oldclients/common"
)

func main() {
	common.Serve(send)
}

func send(batch common.Batch) error {
	config := sarama.NewConfig()
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Producer.Flush.Messages = len(batch.Records)
	config.Producer.Flush.Frequency = 5 * time.Second
	if err := config.Producer.Compression.UnmarshalText([]byte(batch.Codec)); err != nil {
		return err
	}
	// Sarama 1.38 assumes Kafka 1.0, for which it refuses zstd.
	if batch.Codec == "zstd" {
		config.Version = sarama.V2_1_0_0
	}

	producer, err := sarama.NewSyncProducer(batch.Brokers, config)
	if err != nil {
		return err
	}
	defer producer.Close()

	var messages []*sarama.ProducerMessage
	for _, record := range batch.Records {
		messages = append(messages, &sarama.ProducerMessage{
			Topic:     batch.Topic,
			Key:       sarama.ByteEncoder(record.Key),
			Value:     sarama.ByteEncoder(record.Value),
			Timestamp: record.Time,
		})
	}

	err = producer.SendMessages(messages)
	if failures, ok := errors.AsType[sarama.ProducerErrors](err); ok {
		return failures[0]
	}
	return err
}
