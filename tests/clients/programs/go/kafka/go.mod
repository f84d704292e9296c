module raftline/clients

go 1.27

require (
	github.com/IBM/sarama v1.63.0
	github.com/twmb/franz-go v1.22.6
	github.com/twmb/franz-go/pkg/kadm v1.20.1
	github.com/xdg-go/scram v1.4.1
)
