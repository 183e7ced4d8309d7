"""Real servers as the targets of integrations, on free ports of loopback. Each implements `received.Server`."""
