// Records a history of concurrent commands, and checks it with Porcupine. Arguments: a seed and the brokers' addresses.
//
// The line "advance" on stdin is answered once every client has completed more commands. "finish" runs the check.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/redis/go-redis/v9"
)

const (
	clients  = 6
	keys     = 40
	unknown  = "unknown"
	perRound = 50
)

// An input is a command on one register, which is a string for even keys and a hash's field for odd ones.
type input struct {
	key         int
	kind, value string
}

func (in input) command() []any {
	key := fmt.Sprint("key", in.key)
	if in.key%2 == 0 {
		return map[string][]any{"read": {"GET", key}, "delete": {"DEL", key}, "write": {"APPEND", key, in.value}}[in.kind]
	}
	return map[string][]any{"read": {"HGET", key, "f"}, "delete": {"HDEL", key, "f"}, "write": {"HSET", key, "f", in.value}}[in.kind]
}

// apply returns the reply and the new value. An empty value stands for a missing one.
func (in input) apply(old string) (string, string) {
	exists := min(len(old), 1)
	switch {
	case in.kind == "read":
		return old, old
	case in.kind == "delete":
		return strconv.Itoa(exists), ""
	case in.key%2 == 0:
		return strconv.Itoa(len(old + in.value)), old + in.value
	default:
		return strconv.Itoa(1 - exists), in.value
	}
}

var model = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, in, out any) (bool, any) {
		reply, next := in.(input).apply(state.(string))
		return out == unknown || out == reply, next
	},
	Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
		byKey := map[int][]porcupine.Operation{}
		for _, operation := range history {
			key := operation.Input.(input).key
			byKey[key] = append(byKey[key], operation)
		}
		return slices.Collect(maps.Values(byKey))
	},
}

// send executes a command at most once, and follows redirections. It returns false if the command had no effect.
func send(nodes map[string]*redis.Client, address string, in input) (string, bool) {
	for range 5 {
		reply, err := nodes[address].Do(context.Background(), in.command()...).Result()
		switch {
		case err == nil:
			return fmt.Sprint(reply), true
		case errors.Is(err, redis.Nil):
			return "", true
		case strings.HasPrefix(err.Error(), "MOVED "):
			address = strings.Fields(err.Error())[2]
		case redis.HasErrorPrefix(err, "CLUSTERDOWN"), redis.HasErrorPrefix(err, "TRYAGAIN"), strings.Contains(err.Error(), "dial "):
			return "", false
		default:
			return unknown, in.kind != "read"
		}
	}
	return "", false
}

type recorder struct {
	sync.Cond
	history   []porcupine.Operation
	completed [clients]int
	unknowns  int
	isOver    bool
}

func (r *recorder) run(client int, rng *rand.Rand, addresses []string, began time.Time) {
	nodes := map[string]*redis.Client{}
	for _, address := range addresses {
		nodes[address] = redis.NewClient(&redis.Options{Addr: address, MaxRetries: -1, DialerRetries: 1, ReadTimeout: 2 * time.Second})
	}
	address := addresses[client%len(addresses)]
	for number, isOver := 0, false; !isOver; number++ {
		in := input{rng.IntN(keys), []string{"read", "read", "write", "write", "delete"}[rng.IntN(5)], fmt.Sprintf("%d.%d,", client, number)}
		called := time.Since(began).Nanoseconds()
		reply, counts := send(nodes, address, in)
		operation := porcupine.Operation{ClientId: client, Input: in, Call: called, Output: reply, Return: time.Since(began).Nanoseconds()}
		r.L.Lock()
		if reply == unknown || !counts {
			address, operation.Return = addresses[rng.IntN(len(addresses))], math.MaxInt64
		} else {
			r.completed[client]++
		}
		if counts {
			r.history = append(r.history, operation)
			r.unknowns += strings.Count(reply, unknown)
		}
		isOver = r.isOver
		r.L.Unlock()
		r.Broadcast()
	}
}

func (r *recorder) advance() {
	r.L.Lock()
	defer r.L.Unlock()
	for client, before := range r.completed {
		for r.completed[client] < before+perRound {
			r.Wait()
		}
	}
}

type silence struct{}

func (silence) Printf(context.Context, string, ...any) {}

func main() {
	redis.SetLogger(silence{})
	seed, err := strconv.ParseUint(os.Args[1], 10, 64)
	if err != nil {
		log.Fatal(err)
	}
	r, began := &recorder{Cond: sync.Cond{L: &sync.Mutex{}}}, time.Now()
	var group sync.WaitGroup
	for client := range clients {
		group.Go(func() { r.run(client, rand.New(rand.NewPCG(seed, uint64(client))), os.Args[2:], began) })
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan() && lines.Text() == "advance"; {
		r.advance()
		fmt.Println("advanced")
	}
	r.L.Lock()
	r.isOver = true
	r.L.Unlock()
	group.Wait()
	result := porcupine.CheckOperationsTimeout(model, r.history, 3*time.Minute)
	fmt.Printf("%s: %d commands, %d with an unknown outcome\n", result, len(r.history), r.unknowns)
}
