module raftline/oldclients

go 1.27

// These versions are old on purpose. Sarama sets a batch's maximum timestamp only from 1.45.1 on.
require (
	github.com/IBM/sarama v1.45.0
	github.com/Shopify/sarama v1.38.1
	github.com/segmentio/kafka-go v0.4.51
)
