// Generates the load of benches/redis. Each line on stdin is answered with the figures since the previous one, as JSON.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

var (
	keys     = flag.Int("keys", 10_000, "number of keys")
	size     = flag.Int("size", 100, "bytes per value")
	clients  = flag.Int("clients", 16, "concurrent pipelines")
	depth    = flag.Int("pipeline", 100, "commands per pipeline")
	probes   = flag.String("probes", "", "keys that are also written one at a time, to measure their longest wait")
	cluster  = flag.Bool("cluster", false, "use a cluster client")
	ctx      = context.Background()
	figures  = map[string]float64{}
	figuring sync.Mutex
)

// send executes one pipeline. For each position, choose returns a key's number and whether to write it.
func send(client redis.UniversalClient, value string, count int, choose func(int) (int, bool)) {
	pipe := client.Pipeline()
	for position := range count {
		if number, writes := choose(position); writes {
			pipe.Set(ctx, fmt.Sprintf("key:%012d", number), value, 0)
		} else {
			pipe.Get(ctx, fmt.Sprintf("key:%012d", number))
		}
	}
	if _, err := pipe.Exec(ctx); err != nil {
		log.Fatal(err)
	}
}

func probe(client redis.UniversalClient, key string) {
	for {
		began := time.Now()
		if err := client.Incr(ctx, key).Err(); err != nil {
			log.Fatal(err)
		}
		figuring.Lock()
		figures[key] = max(figures[key], time.Since(began).Seconds())
		figuring.Unlock()
	}
}

func main() {
	flag.Parse()
	options := &redis.UniversalOptions{Addrs: flag.Args(), IsClusterMode: *cluster, PoolSize: *clients + 4, ReadTimeout: time.Minute}
	client, value := redis.NewUniversalClient(options), strings.Repeat("v", *size)
	for first := 0; first < *keys; first += 1000 {
		send(client, value, min(1000, *keys-first), func(position int) (int, bool) { return first + position, true })
	}
	for range *clients {
		go func() {
			for {
				send(client, value, *depth, func(int) (int, bool) { return rand.IntN(*keys), rand.IntN(10) == 0 })
				figuring.Lock()
				figures["operations"] += float64(*depth)
				figuring.Unlock()
			}
		}()
	}
	for _, key := range strings.Fields(*probes) {
		go probe(client, key)
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		figuring.Lock()
		if err := json.NewEncoder(os.Stdout).Encode(figures); err != nil {
			log.Fatal(err)
		}
		clear(figures)
		figuring.Unlock()
	}
}
