# Browsers too: WebSocket with TLS at the Service, and without for an ingress that ends TLS.
listeners:
  mqtts:
    requireClientCertificate: true
  wss:
    enabled: true
    requestClientCertificate: false
  ws:
    enabled: true
    path: /iot/mqtt
    proxyProtocol: optional
    trustedNetworks: [10.0.0.0/8]
service:
  type: NodePort
  nodePorts:
    wss: 30443
networkPolicy:
  enabled: true
