// Command load generates the workloads of benches/tables. Each workload prints its result as one line of JSON.
//
//	load mix|fill|probe|failover|watch [FLAG...] ENDPOINT...
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	. "raftline/etcdclients/common"
)

const valueBytes = 100

var (
	keyCount    = flag.Int("keys", 10_000, "number of keys")
	clientCount = flag.Int("clients", 256, "mix: clients, each with its own connection; watch: watchers")
	readPercent = flag.Int("reads", 90, "mix: percentage of reads")
	duration    = flag.Duration("duration", 10*time.Second, "mix, watch: time to measure")
	writeRate   = flag.Int("rate", 1000, "watch: writes per second")
	fanOut      = flag.Int("fan-out", 10, "watch: watchers of each key")

	ctx = context.Background()
)

type result map[string]any

func main() {
	workloads := map[string]func([]string) result{"mix": mix, "fill": fill, "probe": probe, "failover": failover, "watch": watch}
	Require(len(os.Args) > 2 && workloads[os.Args[1]] != nil, "usage: load mix|fill|probe|failover|watch [FLAG...] ENDPOINT...")
	Check(flag.CommandLine.Parse(os.Args[2:]))
	// The client shares the processors with the servers, so it trades memory for less garbage collection.
	debug.SetGCPercent(400)
	Check(json.NewEncoder(os.Stdout).Encode(workloads[os.Args[1]](flag.Args())))
}

func key(number int) string { return fmt.Sprintf("key/%012d", number) }

// randomValue returns incompressible bytes.
func randomValue() string {
	value := make([]byte, valueBytes)
	for index := range value {
		value[index] = byte(rand.Uint32())
	}
	return string(value)
}

// connect returns clients that are spread evenly over the endpoints.
func connect(endpoints []string, count int) (clients []*clientv3.Client) {
	for number := range count {
		clients = append(clients, Client(endpoints[number%len(endpoints)]))
	}
	return clients
}

// mix runs linearizable gets and puts of random keys. It prints an empty line when the warm-up is over.
func mix(endpoints []string) result {
	var operations atomic.Int64
	var connected sync.WaitGroup
	for _, client := range connect(endpoints, *clientCount) {
		connected.Add(1)
		go func() {
			Must(client.Get(ctx, key(0)))
			connected.Done()
			for value := randomValue(); ; operations.Add(1) {
				if chosen := key(rand.IntN(*keyCount)); rand.IntN(100) < *readPercent {
					Require(len(Must(client.Get(ctx, chosen)).Kvs) == 1, "a key is missing")
				} else {
					Must(client.Put(ctx, chosen, value))
				}
			}
		}()
	}
	connected.Wait()
	time.Sleep(*duration / 10)
	fmt.Println()
	began, before := time.Now(), operations.Load()
	time.Sleep(*duration)
	return result{"operations": operations.Load() - before, "seconds": time.Since(began).Seconds()}
}

// fill creates the keys in transactions of 128 puts, and then compacts the history.
func fill(endpoints []string) result {
	const batch = 128
	var next atomic.Int64
	var writers sync.WaitGroup
	clients := connect(endpoints, 6)
	for _, client := range clients {
		writers.Go(func() {
			for from := int(next.Add(batch)) - batch; from < *keyCount; from = int(next.Add(batch)) - batch {
				var puts []clientv3.Op
				for number := from; number < min(from+batch, *keyCount); number++ {
					puts = append(puts, clientv3.OpPut(key(number), randomValue()))
				}
				Must(client.Txn(ctx).Then(puts...).Commit())
			}
		})
	}
	writers.Wait()
	Must(clients[0].Compact(ctx, Must(clients[0].Get(ctx, key(0))).Header.Revision))
	for _, client := range clients {
		count := Must(client.Get(ctx, "key/", clientv3.WithPrefix(), clientv3.WithCountOnly())).Count
		Require(count == int64(*keyCount), "a server counts %d keys instead of %d", count, *keyCount)
	}
	return result{"content_bytes": len(key(0)) + valueBytes}
}

// firstSuccess starts an attempt every 10 ms, so that neither a stuck request nor a client's back-off adds to the measured time.
func firstSuccess(attempt func(ctx context.Context, number int) error) time.Time {
	attempts, cancel := context.WithCancel(ctx)
	defer cancel()
	succeeded := make(chan time.Time, 1)
	ticker := time.NewTicker(10 * time.Millisecond)
	defer ticker.Stop()
	for number := 0; ; number++ {
		go func() {
			limited, cancel := context.WithTimeout(attempts, 2*time.Second)
			defer cancel()
			if attempt(limited, number) == nil {
				select {
				case succeeded <- time.Now():
				default:
				}
			}
		}()
		select {
		case at := <-succeeded:
			return at
		case <-ticker.C:
		}
	}
}

func unixSeconds(at time.Time) float64 { return float64(at.UnixMicro()) / 1e6 }

// probe returns the time by which every endpoint has answered a linearizable read of the last key.
func probe(endpoints []string) result {
	var at time.Time
	for _, endpoint := range endpoints {
		kv := pb.NewKVClient(Dial(endpoint))
		at = firstSuccess(func(ctx context.Context, _ int) error {
			response, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte(key(*keyCount - 1))})
			Require(err != nil || len(response.Kvs) == 1, "%s answered without the last key", endpoint)
			return err
		})
	}
	return result{"at": unixSeconds(at)}
}

// failover prints the number of the leading endpoint, counted from 1, and waits for a line of input that says it was killed.
// It returns the time of the first successful write at another endpoint.
func failover(endpoints []string) result {
	var followers []pb.KVClient
	leader := 0
	for index, endpoint := range endpoints {
		connection := Dial(endpoint)
		if status := Must(pb.NewMaintenanceClient(connection).Status(ctx, &pb.StatusRequest{})); status.Leader == status.Header.MemberId {
			leader = index + 1
		} else {
			followers = append(followers, pb.NewKVClient(connection))
		}
	}
	Require(len(followers) == len(endpoints)-1, "the cluster does not have exactly one leader")
	fmt.Println(leader)
	Must(bufio.NewReader(os.Stdin).ReadString('\n'))
	at := firstSuccess(func(ctx context.Context, number int) error {
		_, err := followers[number%len(followers)].Put(ctx, &pb.PutRequest{Key: []byte("failover")})
		return err
	})
	return result{"at": unixSeconds(at)}
}
