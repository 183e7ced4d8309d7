# Every line that begins with "# --" describes the value below it; the table in README.md is made
# from them (cluster-tests/chart/generate.py --write).

# -- Replaces the chart's name in object names
nameOverride: ""
# -- Replaces the whole prefix of object names, and so of node names; at most 45 characters
fullnameOverride: ""
# -- Labels of every object
commonLabels: {}
# -- The cluster's DNS domain
clusterDomain: cluster.local

# -- Number of nodes, which can change at any time. Take an odd one: 3 nodes survive the loss of one, 5 that of two (with `config.cluster.max_voters: 5`)
replicaCount: 3

scaling:
  # -- Whether each pod asks Kubernetes how many there are to be, with a token that may read the StatefulSet and the claims of its volumes, and nothing else. So new nodes join, and surplus ones leave before they end. With `false`, a changed `replicaCount` restarts all pods, and nodes are removed by `mainstay cluster remove`
  enabled: true
  # -- Make the Role for that and its RoleBinding; `false` where somebody else makes them
  createRole: true

recovery:
  # -- Stops all nodes, and starts a pod for each volume that shows what is in it and can make a new cluster of it, when a majority of the voters has lost its volumes: "Recover in Kubernetes" in node/docs/operations.md
  enabled: false

image:
  # -- Registry, joined to the repository with a slash; `global.imageRegistry` of a parent chart when empty and not in `repository`
  registry: ""
  # -- Repository of the image built from deploy/Dockerfile
  repository: mainstay
  # -- Tag; the chart's appVersion when empty
  tag: ""
  # -- Digest such as `sha256:…`; wins over the tag
  digest: ""
  # -- Pull policy
  pullPolicy: IfNotPresent
  # -- Names of pull Secrets, as `[{name: …}]`; `global.imagePullSecrets` of a parent chart when empty
  pullSecrets: []

# -- Local addresses that all listeners in the pod bind to. When empty, `[::]`, which accepts IPv4 and IPv6, if `ipFamilyPolicy` or `ipFamilies` asks for IPv6, and otherwise `0.0.0.0`
bindAddresses: []
# -- ipFamilyPolicy of all Services; the cluster's default when empty
ipFamilyPolicy: ""
# -- ipFamilies of all Services; the cluster's default when empty
ipFamilies: []

listeners:
  mqtts:
    # -- PROXY header on MQTT over TLS: `"off"`, `"optional"` or `"required"`
    proxyProtocol: "off"
    # -- Networks (CIDR) that may send a PROXY header; needed unless it is off, and never the clients' own
    trustedNetworks: []
  mqtt:
    # -- Serve MQTT without TLS (port 1883) too
    enabled: false
    # -- PROXY header on plain MQTT: `"off"`, `"optional"` or `"required"`
    proxyProtocol: "off"
    # -- Networks (CIDR) that may send a PROXY header on plain MQTT
    trustedNetworks: []
  wss:
    # -- Serve MQTT over WebSocket with TLS (port 8084) too
    enabled: false
    # -- Path of the WebSocket
    path: /mqtt
    # -- PROXY header on it: `"off"`, `"optional"` or `"required"`
    proxyProtocol: "off"
    # -- Networks (CIDR) that may send a PROXY header on it
    trustedNetworks: []
  ws:
    # -- Serve MQTT over WebSocket without TLS (port 8083) too, as for an ingress that ends TLS
    enabled: false
    # -- Path of the WebSocket
    path: /mqtt
    # -- PROXY header on it: `"off"`, `"optional"` or `"required"`
    proxyProtocol: "off"
    # -- Networks (CIDR) that may send a PROXY header on it
    trustedNetworks: []

tls:
  server:
    # -- Secret (kubernetes.io/tls: `tls.crt`, `tls.key`) with the certificate for clients, which has the names that they connect to; `<fullname>-tls` when empty
    existingSecret: ""
    # -- Folder in the pod with `tls.crt` and `tls.key`, where something else puts them: Vault's agent, a CSI driver by `extraVolumes`. Then no Secret is mounted
    path: ""
    certManager:
      # -- The issuer by which cert-manager makes the certificate for clients, as `{name: letsencrypt, kind: ClusterIssuer}`; none when empty
      issuer: {}
      # -- Names in it; when empty those of the Services within the cluster, and that of `api.advertise`
      names: []
    # -- Further certificates of MQTT clients that connect to other names, as `[{existingSecret: old-name-tls, names: [mqtt.old.example.org]}]`; `names` is for others than those in the certificate
    furtherSecrets: []
  peer:
    # -- Secret (`ca.crt`, `tls.crt`, `tls.key`) of the links between nodes; `<fullname>-peer-tls` when empty. One certificate serves all nodes, as client and as server. Its name is `*.<fullname>-headless.<namespace>.svc.<clusterDomain>`; it can also have the names of all pods (`mainstay-0`, `mainstay-1`, …). It needs a CA of its own: whoever has a certificate of that CA is a node
    existingSecret: ""
    # -- Folder in the pod with `ca.crt`, `tls.crt` and `tls.key`, as for `tls.server`
    path: ""
    # -- Have cert-manager make that Secret, with a CA of its own
    certManager: false

api:
  # -- Serve the API (gRPC and JSON over TLS, port 8443) with the certificate of the MQTT clients, and make a Service for it, `<fullname>-api`. When not given, it is served unless something else in the pod has that port
  enabled: null
  # -- The `host:port` at which clients outside the cluster reach the API. The SDKs ask for it, and need it to log in with a key file. When empty, the answer is the address at which they ask, and key files are for the Service in the cluster
  advertise: ""
  # -- Further audiences that the assertion of a service account can name
  audiences: []
  # -- Whether a client certificate can only be added with a proof of its key
  requireKeyProof: false
  service:
    # -- Type of the API's Service: ClusterIP, NodePort or LoadBalancer
    type: ClusterIP
    # -- Port of the API's Service
    port: 8443
    # -- Fixed node port
    nodePort: 0
    # -- Annotations
    annotations: {}
    # -- Labels
    labels: {}
    # -- appProtocol of the port
    appProtocol: ""
    # -- As for `service`
    externalTrafficPolicy: Cluster
    # -- As for `service`
    internalTrafficPolicy: ""
    # -- As for `service`
    clusterIP: ""
    # -- As for `service`
    externalIPs: []
    # -- As for `service`
    loadBalancerClass: ""
    # -- As for `service`
    loadBalancerIP: ""
    # -- As for `service`
    loadBalancerSourceRanges: []
    # -- As for `service`
    allocateLoadBalancerNodePorts: null

seed:
  # -- Secret with `seed.toml` (folder, registries, devices, brokers, passwords) for `mainstay node seed`; `<fullname>-seed` when empty. It can be made at any time
  existingSecret: ""

token:
  # -- Secret with `token`, a token of the API with the role admin, for backups and `helm test`; `<fullname>-token` when empty
  existingSecret: ""

backup:
  # -- Make a backup of the whole state regularly, in a volume
  enabled: false
  # -- When, as cron has it, in the time zone of Kubernetes' controller
  schedule: "17 2 * * *"
  # -- How many backups stay
  keep: 14
  # -- PersistentVolumeClaim for them; one is made when empty, and is kept when the release is deleted
  existingClaim: ""
  # -- Size of the volume that is made
  size: 10Gi
  # -- Its storage class, as for `persistence`
  storageClass: ""

# Sections and keys are those of the configuration file (node/docs/configuration.md); what is not given has its default.
# The section `api` is made from the values of that name.
config:
  node:
    # -- Threads that serve clients, at most 64; 0 is one for each core that the pod may use
    shards: 0
  cluster:
    # -- Most voters; further nodes hold the same data and serve clients, but do not vote (odd)
    max_voters: 3
    # -- Whether a refused connection to another node proves that its process has ended; only where no proxy or mesh is between the pods
    trust_refused: false
  admin:
    # -- How many registries and brokers have metrics of their own, at most 100; 0 if not given
    space_metrics: null
  # -- `scale` for slow networks and disks; in milliseconds `renew_ms`, `stall_after_ms`, `fence_after_ms`, `down_after_ms` (at least 1.5 times `fence_after_ms`)
  timing: {}
  limits:
    # -- Most client connections of one node that have logged in; more are answered CONNACK 3
    max_connections: 100000
    # -- Largest payload of a message in bytes, at most 16777216; above 4194304 `session_queue_bytes` has to be raised too
    max_payload_bytes: 262144
    # -- Most aliases of one device, at most 100; 5 if not given
    device_aliases: null
    # -- Messages a second that one device may publish to one node; 0 is no limit
    device_messages_per_second: 0
    # -- Bytes of payload a second that one device may publish to one node; 0 is no limit
    device_bytes_per_second: 0
    # -- Messages a second that a registry with its devices, or a broker, may publish to one node; 0 is no limit
    space_messages_per_second: 0
    # -- Bytes of payload a second that a registry with its devices, or a broker, may publish to one node; 0 is no limit
    space_bytes_per_second: 0
    # -- Seconds without a connection after which a persistent session ends
    session_expiry_seconds: 604800
    # -- Messages in the queue of one persistent session, 1,000 at least
    session_queue_messages: 100000
    # -- Bytes in the queue of one persistent session, 16 payloads at least
    session_queue_bytes: 67108864
    # -- Persistent sessions of one registry with its devices, or of one broker
    space_sessions: 1000000
    # -- Bytes in all queues of a registry or a broker
    space_queue_bytes: 1073741824
    # -- Bytes of queued messages that stay in memory, 1 MiB at least; the others are read from disk when they are sent
    queue_memory_bytes: 67108864
    # -- Subscriptions of one client; 1000 if not given
    session_subscriptions: null
    # -- Bytes that wait on one node for connected clients that do not read; above it the client that has taken nothing for longest is closed; 268435456 if not given
    unread_bytes: null
    # -- Bytes of each volume that stay free; below it nothing is stored that makes the state larger; 134217728 if not given
    min_free_disk_bytes: null
    # -- The same as a part of the volume's size; the larger of the two counts; if not given 1, but at most 1 GiB
    min_free_disk_percent: null
  # -- TLS of clients: `refuse_expired_client_certificates` (false), `max_record_bytes` of the largest record sent (16384)
  tls: {}
  # -- Bounds for clients that have not logged in: `max_connect_bytes` (73728), `connect_timeout_ms` (10000), `max_half_open` connections (4000), `max_held_bytes` (16777216), `remember_passwords` (true)
  login: {}
  drain:
    # -- Seconds for which a node that was told to end still accepts clients while it is not ready: as long as the load balancer needs to notice; 3 if not given
    delay_seconds: null
    # -- Connections that it then closes each second; all within 3 seconds if not given
    rate: null
  connection_log:
    # -- Bytes of each node's connection log in its data folder, 1 MiB to 1 GiB
    max_bytes: 67108864
  log:
    # -- `auto` (text on a terminal, otherwise JSON), `text` or `json`
    format: json
    # -- `error`, `warn`, `info`, `debug`, `trace` or `off`, or a filter such as `info,mainstay::raft=debug`
    level: info
# -- A ConfigMap with your own `mainstay.toml` instead of `config` and `listeners`. Its ports must be 8883, 1883, 8084, 8083, 8443 (API), 7400 and 9464. `listeners.*.enabled` and `api.enabled` still decide which ports pods and Services have. Pods do not restart when it changes
existingConfigMap: ""

service:
  # -- Type of the clients' Service: ClusterIP, NodePort or LoadBalancer
  type: ClusterIP
  # -- Annotations, for load-balancer controllers
  annotations: {}
  # -- Labels of this Service
  labels: {}
  ports:
    # -- Port of MQTT over TLS
    mqtts: 8883
    # -- Port of plain MQTT, where that listener is enabled
    mqtt: 1883
    # -- Port of MQTT over WebSocket with TLS, where that listener is enabled
    wss: 443
    # -- Port of MQTT over WebSocket without TLS, where that listener is enabled
    ws: 80
  # -- Fixed node ports, `{mqtts: 30883, mqtt: 31883, wss: 30443, ws: 30080}`
  nodePorts: {}
  # -- appProtocol of the ports, as meshes and load balancers ask for it: `{mqtts: tls, mqtt: tcp, wss: https, ws: http}`
  appProtocols: {}
  # -- Fixed address in the cluster, or `None`
  clusterIP: ""
  # -- Addresses outside the cluster that lead to its machines
  externalIPs: []
  # -- Local keeps the clients' addresses and sends only to machines with a ready node
  externalTrafficPolicy: Local
  # -- Cluster or Local; the default of Kubernetes when empty
  internalTrafficPolicy: ""
  # -- Class of the load balancer
  loadBalancerClass: ""
  # -- Address asked of the load balancer, where its controller still takes this field
  loadBalancerIP: ""
  # -- Networks (CIDR) the load balancer admits
  loadBalancerSourceRanges: []
  # -- Fixed port of the load balancer's health check
  healthCheckNodePort: 0
  # -- `false` for load balancers that need no node ports
  allocateLoadBalancerNodePorts: null
# -- More Services for clients: a list of `service` maps, each with a `name` (for example an internal load balancer)
extraServices: []

persistence:
  # -- `false` only for trials: then a pod that is replaced has lost its data, and gets it from the others
  enabled: true
  # -- Size of each node's volume; "Larger volumes" in the chart's README says how to change it
  size: 10Gi
  # -- Storage class; `"-"` asks for the empty class, empty for the default one
  storageClass: ""
  # -- Access modes
  accessModes: [ReadWriteOnce]
  # -- Annotations of the claims
  annotations: {}
  # -- Labels of the claims
  labels: {}

pdb:
  # -- Render a PodDisruptionBudget
  enabled: true
  # -- Nodes that may be away at once by intent
  maxUnavailable: 1

# -- Spread of nodes over machines: `soft`, `hard` or `none`
podAntiAffinity: soft
# -- Replaces the whole affinity, the preset too
affinity: {}
# -- Replaces the spread over zones, which is kept to where possible; `none` is no spread. The selector is added where missing
topologySpreadConstraints: []
# -- Node selector
nodeSelector: {}
# -- Tolerations
tolerations: []
# -- Priority class
priorityClassName: ""
# -- Runtime class
runtimeClassName: ""
# -- Scheduler; that of Kubernetes when empty
schedulerName: ""

# -- Requests and limits; an idle client connection with TLS takes about 5 KB of memory
resources:
  requests:
    cpu: 500m
    memory: 1Gi
  limits:
    memory: 2Gi

# -- Seconds from SIGTERM to SIGKILL. When not given, as many as a node takes to drain and to leave the cluster: 70 with the defaults. Fewer than the drain takes are refused
terminationGracePeriodSeconds: null
# -- Seconds a new pod must be ready before the next one is replaced
minReadySeconds: 15
# -- Pods with a lower ordinal keep their release during an upgrade. With 1, the first pod keeps it, and the cluster can go back
updatePartition: 0
# -- Replaces the whole update strategy, the partition too, as `{type: OnDelete}`
updateStrategy: {}
# -- Old revisions of the StatefulSet kept
revisionHistoryLimit: 10

probes:
  # -- Whether the node has read its log and listens at all its ports; it does not depend on the cluster
  startup:
    periodSeconds: 5
    timeoutSeconds: 3
    failureThreshold: 60
  # -- Whether the node accepts clients
  readiness:
    periodSeconds: 2
    timeoutSeconds: 2
    failureThreshold: 2
  # -- Whether the process runs; it does not depend on the cluster
  liveness:
    periodSeconds: 10
    timeoutSeconds: 5
    failureThreshold: 6

# -- Security context of the pod
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
# -- Security context of the container
containerSecurityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

serviceAccount:
  # -- Make a ServiceAccount. Its token is mounted only for `scaling`
  create: true
  # -- Its name; the full name, or `default` when not made here
  name: ""
  # -- Its annotations
  annotations: {}

networkPolicy:
  # -- Admit clients to MQTT and the API, nodes to nodes, and scrapers to the admin port; nodes connect to each other, to DNS, and for `scaling` to ports 443 and 6443, as the API server of Kubernetes has them. Nothing else
  enabled: false
  # -- Peers (NetworkPolicyPeer) that may connect as clients; everyone when empty
  clients: []
  # -- Peers (NetworkPolicyPeer) that may connect to the API; those of `clients` when empty
  apiClients: []
  # -- Peers (NetworkPolicyPeer) that may scrape; nobody when empty
  scrapers: []
  # -- Further rules for what comes in (NetworkPolicyIngressRule), as for a sidecar
  ingress: []
  # -- Further rules for what goes out (NetworkPolicyEgressRule), as for a sidecar, a DNS on other ports than 53 and 5353, or an API server on others than 443 and 6443
  egress: []

monitoring:
  serviceMonitor:
    # -- Render a ServiceMonitor and its Service (needs the CRDs of monitoring.coreos.com)
    enabled: false
    # -- Labels by which Prometheus finds it
    labels: {}
    # -- Annotations
    annotations: {}
    # -- Interval; Prometheus' own when empty
    interval: ""
    # -- Timeout of a scrape; Prometheus' own when empty
    scrapeTimeout: ""
    # -- Keep labels of the target where they clash
    honorLabels: false
    # -- Relabelings of the target
    relabelings: []
    # -- Relabelings of the samples
    metricRelabelings: []

# -- Annotations of the pods
podAnnotations: {}
# -- Labels of the pods
podLabels: {}
# -- Further arguments of `mainstay serve`
extraArgs: []
# -- Further environment variables; `MAINSTAY_<SECTION>_<KEY>` replaces any key of the configuration except `listeners.*.certificates`
extraEnv: []
# -- Further environment from ConfigMaps and Secrets
extraEnvFrom: []
# -- Further volumes
extraVolumes: []
# -- Further mounts of the broker's container
extraVolumeMounts: []
# -- Init containers
initContainers: []
# -- Further containers
sidecars: []
# -- Lines for /etc/hosts
hostAliases: []
# -- DNS policy of the pod; ClusterFirst when empty
dnsPolicy: ""
# -- DNS settings of the pod
dnsConfig: {}
# -- Further objects; strings and maps both go through `tpl`
extraObjects: []
