// Package common reads the batches that old_client_cases/producers.py asks for.
package common

import (
	"bufio"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"
)

// Record has the zero Time if the client should use its own clock.
type Record struct {
	Key   []byte
	Value []byte
	Time  time.Time
}

type Batch struct {
	Brokers []string
	Topic   string
	Codec   string
	Records []Record
}

// Serve sends a batch for each line of standard input, and prints "ok" or the error.
func Serve(send func(Batch) error) {
	input := bufio.NewScanner(os.Stdin)
	input.Buffer(nil, 1<<20)

	for input.Scan() {
		if err := send(parse(input.Text())); err != nil {
			fmt.Printf("%q\n", err)
		} else {
			fmt.Println("ok")
		}
	}
	if err := input.Err(); err != nil {
		log.Fatal(err)
	}
}

func parse(line string) Batch {
	words := strings.Fields(line)
	batch := Batch{Brokers: strings.Split(words[0], ","), Topic: words[1], Codec: words[2]}

	for _, word := range words[3:] {
		fields := strings.Split(word, ":")
		millis, err := strconv.ParseInt(fields[2], 10, 64)
		if err != nil {
			log.Fatal(err)
		}

		record := Record{Key: []byte(fields[0]), Value: []byte(fields[1])}
		if millis != 0 {
			record.Time = time.UnixMilli(millis)
		}
		batch.Records = append(batch.Records, record)
	}
	return batch
}
