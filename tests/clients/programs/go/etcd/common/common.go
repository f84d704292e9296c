// Package common holds the connection and error helpers of the etcd test programs.
package common

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
)

// Client returns etcd's client with its default settings, but without logging.
func Client(endpoints ...string) *clientv3.Client {
	return Must(clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()}))
}

// Dial returns a plain gRPC connection, which retries no request. It reconnects within 20 ms, and calls wait for it.
func Dial(endpoint string, options ...grpc.DialOption) *grpc.ClientConn {
	delay := backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1, MaxDelay: 20 * time.Millisecond}
	options = append(options,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: delay, MinConnectTimeout: 10 * time.Second}),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true)),
	)
	return Must(grpc.NewClient("passthrough:///"+endpoint, options...))
}

// Must returns the value, or exits the program if there is an error.
func Must[T any](value T, err error) T {
	if err != nil {
		exit(err.Error())
	}
	return value
}

// Check exits the program if there is an error.
func Check(err error) {
	if err != nil {
		exit(err.Error())
	}
}

// Require exits the program with the message unless the condition holds.
func Require(condition bool, format string, arguments ...any) {
	if !condition {
		exit(fmt.Sprintf(format, arguments...))
	}
}

// exit prints the message with the position of the failed check, which is two frames up.
func exit(message string) {
	_, file, line, _ := runtime.Caller(2)
	fmt.Fprintf(os.Stderr, "%s:%d: %s\n", filepath.Base(file), line, message)
	os.Exit(1)
}
