//! The targets of integrations: webhooks, Kafka, PostgreSQL and MQTT brokers.
