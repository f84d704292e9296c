package main

import (
	"github.com/IBM/sarama"
	"github.com/xdg-go/scram"

	"raftline/clients/driven"
)

var hashes = map[string]scram.HashGeneratorFcn{"SCRAM-SHA-256": scram.SHA256, "SCRAM-SHA-512": scram.SHA512}

func logIn(config *sarama.Config, login *driven.Login) {
	config.Net.TLS.Enable, config.Net.TLS.Config = true, login.TLS()
	sasl := &config.Net.SASL
	sasl.Enable, sasl.Mechanism = login.Mechanism != "", sarama.SASLMechanism(login.Mechanism)
	sasl.User, sasl.Password, sasl.TokenProvider = login.User, login.Password, token(login.Token)
	sasl.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &exchange{hash: hashes[login.Mechanism]} }
}

type token string

func (given token) Token() (*sarama.AccessToken, error) {
	return &sarama.AccessToken{Token: string(given)}, nil
}

// exchange is SCRAM, which Sarama leaves to another package.
type exchange struct {
	*scram.ClientConversation
	hash scram.HashGeneratorFcn
}

func (exchange *exchange) Begin(user, password, actingAs string) error {
	client, err := exchange.hash.NewClient(user, password, actingAs)
	if err == nil {
		exchange.ClientConversation = client.NewConversation()
	}
	return err
}
