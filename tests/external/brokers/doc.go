// Package brokers runs the code of the manual that publishes events, against a NATS server and franz-go's imitation of Kafka.
package brokers
