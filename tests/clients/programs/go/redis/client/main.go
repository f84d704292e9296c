// Uses go-redis as an application would. Arguments: standalone or cluster, and the brokers' addresses.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

var ctx = context.Background()

// expect fails unless a command succeeded with a result that prints as wanted.
func expect[T any](command interface{ Result() (T, error) }, wanted string) {
	if got, err := command.Result(); err != nil || fmt.Sprint(got) != wanted {
		log.Fatalf("%v: expected %s", command, wanted)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func types(client redis.UniversalClient) {
	expect(client.Set(ctx, "go:text", "value", time.Hour), "OK")
	expect(client.SetNX(ctx, "go:text", "other", time.Minute), "false")
	expect(client.Persist(ctx, "go:text"), "true")
	expect(client.HSet(ctx, "go:hash", "a", 1, "b", 2), "2")
	expect(client.HGetAll(ctx, "go:hash"), "map[a:1 b:2]")
	expect(client.ZAdd(ctx, "go:board", redis.Z{Score: 2.5, Member: "ann"}, redis.Z{Score: 1, Member: "bob"}), "2")
	expect(client.ZRangeWithScores(ctx, "go:board", 0, -1), "[{1 bob} {2.5 ann}]")
	expect(client.RPush(ctx, "go:list", "x", "y"), "2")
	expect(client.LPopCount(ctx, "go:list", 5), "[x y]")
	expect(client.SAdd(ctx, "go:set", "m"), "1")
	expect(client.SMembers(ctx, "go:set"), "[m]")
	if err := client.Get(ctx, "go:missing").Err(); !errors.Is(err, redis.Nil) {
		log.Fatalf("a missing key gave %v", err)
	}
}

// optimisticCounter increments a counter from several goroutines, with WATCH and retries.
func optimisticCounter(client redis.UniversalClient) {
	increment := func(tx *redis.Tx) error {
		old, _ := tx.Get(ctx, "go:counter").Int()
		_, err := tx.TxPipelined(ctx, func(pipe redis.Pipeliner) error { return pipe.Set(ctx, "go:counter", old+1, 0).Err() })
		return err
	}
	var group sync.WaitGroup
	for range 4 {
		group.Go(func() {
			for done := 0; done < 10; {
				if err := client.Watch(ctx, increment, "go:counter"); !errors.Is(err, redis.TxFailedErr) {
					check(err)
					done++
				}
			}
		})
	}
	group.Wait()
	expect(client.Get(ctx, "go:counter"), "40")
}

func pipelineAndScan(client redis.UniversalClient) {
	_, err := client.Pipelined(ctx, func(pipe redis.Pipeliner) error {
		for number := range 500 {
			pipe.Set(ctx, fmt.Sprint("go:many:", number), number, 0)
		}
		return nil
	})
	check(err)
	var found atomic.Int64
	scan := func(ctx context.Context, node *redis.Client) error {
		keys := node.Scan(ctx, 0, "go:many:*", 50).Iterator()
		for keys.Next(ctx) {
			found.Add(1)
		}
		return keys.Err()
	}
	if cluster, isCluster := client.(*redis.ClusterClient); isCluster {
		check(cluster.ForEachMaster(ctx, scan))
		check(cluster.ClusterShards(ctx).Err())
	} else {
		check(scan(ctx, client.(*redis.Client)))
	}
	if found.Load() != 500 {
		log.Fatalf("SCAN found %d of 500 keys", found.Load())
	}
}

func main() {
	var client redis.UniversalClient = redis.NewClient(&redis.Options{Addr: os.Args[2]})
	if os.Args[1] == "cluster" {
		client = redis.NewClusterClient(&redis.ClusterOptions{Addrs: os.Args[2:]})
	}
	types(client)
	optimisticCounter(client)
	pipelineAndScan(client)
	fmt.Println("passed")
}
