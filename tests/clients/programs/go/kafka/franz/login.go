package main

import (
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"raftline/clients/driven"
)

func loggingIn(login *driven.Login) []kgo.Opt {
	options := []kgo.Opt{kgo.DialTLSConfig(login.TLS())}
	if login.Mechanism == "" {
		return options
	}
	mechanisms := map[string]sasl.Mechanism{
		"SCRAM-SHA-256": scram.Auth{User: login.User, Pass: login.Password}.AsSha256Mechanism(),
		"SCRAM-SHA-512": scram.Auth{User: login.User, Pass: login.Password}.AsSha512Mechanism(),
		"PLAIN":         plain.Auth{User: login.User, Pass: login.Password}.AsMechanism(),
		"OAUTHBEARER":   oauth.Auth{Token: login.Token}.AsMechanism(),
	}
	return append(options, kgo.SASL(mechanisms[login.Mechanism]))
}
