// Command robustness runs the traffic of etcd's robustness tests and validates the recorded history.
//
//	robustness etcd|kubernetes ENDPOINT...
//
// The script etcd_robustness injects the faults. It sends these commands on standard input, and each gets a one-line reply:
//
//	leader         replies with the number of the endpoint that leads, counted from 1
//	advance N M    waits until endpoint N has seen M more revisions
//	finish         stops the traffic
//	topic FILE     validates against a dump of the table's topic, and exits
//	wal DIR...     validates against the data directories of real etcd members, and exits
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
	"golang.org/x/time/rate"
	"google.golang.org/grpc"

	. "raftline/etcdclients/common"
)

const (
	// A history with fewer successes than this proves too little.
	readsMin, writesMin, eventsMin, compactionsMin = 100, 200, 1000, 3

	pollInterval      = 50 * time.Millisecond
	pollTimeout       = time.Minute
	validationTimeout = 3 * time.Minute
)

type run struct {
	log       *zap.Logger
	traffic   traffic.Traffic
	endpoints []string
	// These connections observe the cluster. Their requests are not part of the history.
	observers []*grpc.ClientConn
	clients   *client.ClientSet

	stop         chan struct{}
	loops        sync.WaitGroup
	lastRevision chan int64
	watchersDone chan error
}

func main() {
	kinds := map[string]traffic.Traffic{"etcd": traffic.EtcdPutDeleteLease, "kubernetes": traffic.Kubernetes}
	Require(len(os.Args) > 2 && kinds[os.Args[1]] != nil, "usage: robustness etcd|kubernetes ENDPOINT...")
	// etcd's validation prints differences to standard output, where they would be mistaken for replies.
	replies := os.Stdout
	os.Stdout = os.Stderr
	r := start(kinds[os.Args[1]], os.Args[2:])
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		switch words := strings.Fields(input.Text()); words[0] {
		case "leader":
			fmt.Fprintln(replies, r.leader())
		case "advance":
			fmt.Fprintln(replies, r.advance(Must(strconv.Atoi(words[1])), Must(strconv.ParseInt(words[2], 10, 64))))
		case "finish":
			fmt.Fprintln(replies, r.finish())
		case "topic":
			fmt.Fprintln(replies, r.validate(requestsInTopic(words[1])))
			return
		case "wal":
			fmt.Fprintln(replies, r.validate(Must(report.PersistedRequests(r.log, words[1:]))))
			return
		default:
			Require(false, "unknown command %q", words[0])
		}
	}
	Require(false, "the input ended before the history was validated")
}

func start(kind traffic.Traffic, endpoints []string) *run {
	ctx := context.Background()
	r := &run{
		log:          Must(zap.NewDevelopment(zap.IncreaseLevel(zap.ErrorLevel), zap.AddStacktrace(zap.FatalLevel))),
		traffic:      kind,
		endpoints:    endpoints,
		clients:      client.NewSet(identity.NewIDProvider(), time.Now()),
		stop:         make(chan struct{}),
		lastRevision: make(chan int64, 1),
		watchersDone: make(chan error, 1),
	}
	for _, endpoint := range endpoints {
		r.observers = append(r.observers, Dial(endpoint))
	}
	Check(traffic.CheckEmptyDatabaseAtStart(ctx, r.log, endpoints, r.clients))
	go func() {
		r.watchersDone <- client.CollectClusterWatchEvents(ctx, client.CollectClusterWatchEventsParam{
			Lg: r.log, Endpoints: endpoints, MaxRevisionChan: r.lastRevision, ClientSet: r.clients,
		})
	}()

	profile := traffic.KeyValueMedium
	// The profile's burst of 1,000 requests would be spent before the first fault.
	limiter := rate.NewLimiter(rate.Limit(profile.MaximalQPS), 50)
	keys, objects := traffic.NewKeyStore(10, "key"), traffic.NewKubernetesStorage()
	Check(traffic.SimulateKeyValueTraffic(ctx, &r.loops, &profile, endpoints, r.clients, kind, traffic.RunTrafficLoopParam{
		QPSLimiter:                         limiter,
		IDs:                                r.clients.IdentityProvider(),
		LeaseIDStorage:                     identity.NewLeaseIDStorage(),
		NonUniqueRequestConcurrencyLimiter: traffic.NewConcurrencyLimiter(profile.MaxNonUniqueRequestConcurrency),
		KeyStore:                           keys,
		Storage:                            objects,
		Finish:                             r.stop,
	}))
	watches := traffic.RunWatchLoopParam{
		Config: traffic.WatchDefault, QPSLimiter: limiter, KeyStore: keys, Storage: objects, Finish: r.stop, Logger: r.log,
	}
	Check(traffic.SimulateWatchTraffic(ctx, &r.loops, &watches.Config, endpoints, r.clients, kind, watches))
	compactions := traffic.RunCompactLoopParam{Period: traffic.CompactionDefault.Period, Finish: r.stop}
	Check(traffic.SimulateCompactionTraffic(ctx, &r.loops, &traffic.CompactionDefault, endpoints, r.clients, kind, compactions))
	return r
}

// poll repeats an attempt until it succeeds. Each attempt has one second.
func poll(what string, attempt func(context.Context) bool) {
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for deadline := time.Now().Add(pollTimeout); ; <-ticker.C {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		succeeded := attempt(ctx)
		cancel()
		if succeeded {
			return
		}
		Require(time.Now().Before(deadline), "timed out waiting for %s", what)
	}
}

func (r *run) leader() (number int) {
	poll("all members to name the same leader", func(ctx context.Context) bool {
		number = 0
		named := map[uint64]bool{}
		for index, observer := range r.observers {
			status, err := pb.NewMaintenanceClient(observer).Status(ctx, &pb.StatusRequest{})
			if err != nil {
				return false
			}
			named[status.Leader] = true
			if status.Leader == status.Header.MemberId {
				number = index + 1
			}
		}
		return number != 0 && len(named) == 1
	})
	return number
}

func (r *run) advance(number int, revisions int64) (goal int64) {
	kv := pb.NewKVClient(r.observers[number-1])
	poll(fmt.Sprintf("%d more revisions at endpoint %d", revisions, number), func(ctx context.Context) bool {
		response, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("key")})
		if err != nil {
			return false
		}
		if goal == 0 {
			goal = response.Header.Revision + revisions
		}
		return response.Header.Revision >= goal
	})
	return goal
}

// finish ends the history with a successful write, and waits until the watcher of each member has received that write.
func (r *run) finish() int64 {
	close(r.stop)
	r.loops.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), pollTimeout)
	defer cancel()
	revision := Must(Must(r.clients.NewClient(r.endpoints)).Put(ctx, "last", "write")).Header.Revision
	r.lastRevision <- revision
	select {
	case err := <-r.watchersDone:
		Check(err)
	case <-ctx.Done():
		Require(false, "a member's watcher did not reach revision %d", revision)
	}
	return revision
}

func (r *run) validate(persisted []model.EtcdRequest) string {
	reports := r.clients.Reports()
	config := validate.Config{ExpectRevisionUnique: r.traffic.ExpectUniqueRevision()}
	began := time.Now()
	result := validate.ValidateAndReturnVisualize(r.log, config, reports, persisted, validationTimeout)
	if result.Linearization.Status == validate.Failure {
		// Visualize draws only results that are marked as successful.
		drawing := result.Linearization
		drawing.Status = validate.Success
		Check(drawing.Visualize(r.log, "history.html"))
	}
	Check(result.Error())
	// A skipped validation is not an error to result.Error.
	for name, part := range map[string]validate.Result{
		"assumptions":   result.Assumptions,
		"linearization": result.Linearization.Result,
		"watch":         result.Watch,
		"serializable":  result.Serializable,
	} {
		Require(part.Status == validate.Success, "the %s validation was skipped", name)
	}

	var reads, oldReads, writes, failedWrites, compactions, events int
	for _, history := range reports {
		events += history.WatchEventCount()
		for _, operation := range history.KeyValue {
			request, response := operation.Input.(model.EtcdRequest), operation.Output.(model.MaybeEtcdResponse)
			switch failed := response.Error != "" || response.ClientError != ""; {
			case failed && request.Type == model.Txn:
				failedWrites++
			case failed:
			case request.Type == model.Compact:
				compactions++
			case request.Type == model.Range:
				reads++
				if request.Range.Revision != 0 {
					oldReads++
				}
			default:
				writes++
			}
		}
	}
	summary := fmt.Sprintf("%d reads (%d at a given revision), %d writes (%d more failed), %d compactions, %d watch events",
		reads, oldReads, writes, failedWrites, compactions, events)
	Require(reads >= readsMin && oldReads > 0 && writes >= writesMin && events >= eventsMin && compactions >= compactionsMin,
		"too few operations succeeded: %s", summary)
	return fmt.Sprintf("%s; validated in %.1f s", summary, time.Since(began).Seconds())
}
