// Uses rueidis' client-side cache or its lock, and reports events as redis_programs.py describes.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"
)

const (
	pause = 10 * time.Millisecond
	// A waiter tries again only after an invalidation, and none comes if its last attempt has not reached a server.
	lockPatience = 20 * time.Second
)

func main() {
	options := rueidis.ClientOption{InitAddress: []string{"127.0.0.1:" + os.Getenv("PORT")}}

	switch os.Args[1] {
	case "cache":
		readCached(options)
	case "lock":
		takeTurns(options, false)
	case "lock-noloop":
		takeTurns(options, true)
	default:
		log.Fatalf("unknown mode %q", os.Args[1])
	}
}

// readCached reports each new value of the key `cached` once the cache serves it. The cache would keep it for an hour.
func readCached(options rueidis.ClientOption) {
	client, err := rueidis.NewClient(options)
	check(err)

	reported := ""
	for ; ; time.Sleep(pause) {
		result := client.DoCache(context.Background(), client.B().Get().Key("cached").Cache(), time.Hour)
		value, err := result.ToString()

		if rueidis.IsRedisNil(err) {
			value = "nil"
		} else if err != nil {
			log.Print(err)
			continue
		}

		if result.IsCacheHit() && value != reported {
			report("cached", value)
			reported = value
		}
	}
}

// takeTurns takes and releases a lock in a loop. The holder that finds the file `trap` keeps the lock forever.
func takeTurns(options rueidis.ClientOption, noLoop bool) {
	locker, err := rueidislock.NewLocker(rueidislock.LockerOption{
		ClientOption:   options,
		NoLoopTracking: noLoop,
		// The default of 20 ms is too short for an fsync on a busy machine, also for the control's.
		TryNextAfter: 2 * time.Second,
	})
	check(err)

	for turn := 0; ; turn++ {
		waiting, giveUp := context.WithCancel(context.Background())
		timer := time.AfterFunc(lockPatience, giveUp)
		held, release, err := locker.WithContext(waiting, "lock")
		isInTime := timer.Stop()

		if err == nil {
			if isInTime {
				work(held, strconv.Itoa(turn))
			}
			release()
		} else {
			report("starved", strconv.Itoa(turn))
		}

		giveUp()
		time.Sleep(10 * pause)
	}
}

func work(held context.Context, turn string) {
	report("entered", turn)

	if os.Remove("trap") == nil {
		report("stuck", turn)
		<-held.Done()
		log.Fatal("the holder has lost the lock")
	}

	time.Sleep(pause)
	report("left", turn)
}

func report(event, value string) {
	file, err := os.OpenFile("events", os.O_APPEND|os.O_WRONLY, 0)
	check(err)

	_, err = fmt.Fprintln(file, event, os.Getenv("NAME"), value)
	check(err)
	check(file.Close())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
