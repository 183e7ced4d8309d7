//! Outbound connections: name resolution, address checks, proxies, TLS and an MQTT client.
