package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"

	"github.com/IBM/sarama"

	"raftline/clients/driven"
)

// step is one call of a transactional producer. tests/clients/support/transaction_cases.py sends the steps.
type step struct {
	What   string `json:"what"`
	Topic  string `json:"topic"`
	Value  string `json:"value"`
	Group  string `json:"group"`
	Offset int64  `json:"offset"`
}

// transact performs the steps on standard input, and answers each one.
func transact(arguments driven.Arguments) {
	config := config(arguments)
	config.Producer.Transaction.ID = arguments.Transactional
	// Sarama requires these settings for a synchronous, transactional producer.
	config.Producer.Return.Successes = true
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Net.MaxOpenRequests = 1
	producer, err := sarama.NewSyncProducer(arguments.Bootstrap, config)
	if err != nil {
		driven.Fail(err)
	}
	steps := json.NewDecoder(os.Stdin)
	for {
		var next step
		if err := steps.Decode(&next); err == io.EOF {
			return
		} else if err != nil {
			driven.Fail(err)
		}
		driven.Answer(struct{}{}, perform(producer, next))
	}
}

func perform(producer sarama.SyncProducer, next step) error {
	switch next.What {
	case "begin":
		return producer.BeginTxn()
	case "send":
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: next.Topic, Value: sarama.StringEncoder(next.Value)})
		return err
	case "send_offset":
		offsets := map[string][]*sarama.PartitionOffsetMetadata{next.Topic: {{Offset: next.Offset, LeaderEpoch: -1}}}
		return producer.AddOffsetsToTxn(offsets, next.Group)
	case "commit":
		return producer.CommitTxn()
	case "abort":
		return producer.AbortTxn()
	}
	return fmt.Errorf("unknown step %s", next.What)
}
