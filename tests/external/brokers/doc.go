// Package brokers has the code of the manual that publishes events to Kafka and NATS, so that the compiler checks it.
package brokers
