# A comment that begins with "# --" describes the value below it. cluster-tests/chart/generate.py --write
# generates the table in node/docs/reference/chart-values.md from these comments.

# -- Replaces the chart name in object names
nameOverride: ""
# -- Replaces the whole prefix of object names, and so of node names; at most 45 characters
fullnameOverride: ""
# -- Labels for every object
commonLabels: {}
# -- DNS domain of the Kubernetes cluster
clusterDomain: cluster.local

# -- Number of nodes, 1 to 9; can be changed at any time. Use an odd number: 3 nodes tolerate one failure, 5 tolerate two (with `config.cluster.max_voters: 5`)
replicaCount: 3
# -- Number of data groups over which labelled registries and brokers partition their backlogs: 0, 2 (at least 6 pods) or 3 (9 pods). A change restarts the pods in turn. Lower it before you scale in; see node/docs/operate/data-groups.md#in-kubernetes
dataGroups: 0

scaling:
  # -- Let each pod read the replica count from Kubernetes, so that new nodes join and surplus nodes leave the cluster before they exit. The token can read only the StatefulSet, its pods and its volume claims. With `false`, changing `replicaCount` restarts all pods, and you remove nodes with `mainstay cluster remove`
  enabled: true
  # -- Create the Role and RoleBinding for scaling; `false` if they are managed elsewhere
  createRole: true

recovery:
  # -- Disaster recovery after a majority of the voters has lost its volumes: stop all nodes and start a pod per volume that shows its contents and can bootstrap a new cluster from it. See node/docs/operate/kubernetes-operations.md#recover-in-kubernetes
  enabled: false
  # -- IDs of data groups to abandon, with their messages, if the chosen volume has no copy of them
  lostGroups: []

restore:
  # -- Run no node, and start the pod `<fullname>-restore`, in which you restore a backup to the volume of the first node. See node/docs/operate/kubernetes-operations.md#restore
  enabled: false
  # -- Restore from `backup.follow.location` before the nodes start: `latest`, or a time such as `2027-01-04T09:30:00Z`. Needs empty volumes, and is not repeated by later upgrades. See node/docs/operate/kubernetes-continuous-backup.md#restore-into-a-new-release
  at: ""
  # -- ID of the cluster to restore with `restore.at`; required if the location holds several
  cluster: ""
  # -- Pause the integrations in a restore with `restore.at`, until `mainstay integration resume --all`; with false, they start with the nodes
  pauseIntegrations: true

image:
  # -- Image registry, joined to the repository with a slash. If empty and not part of `repository`, the parent chart's `global.imageRegistry`
  registry: ""
  # -- Repository of the image
  repository: mainstay
  # -- Image tag (default: the chart's appVersion)
  tag: ""
  # -- Image digest such as `sha256:…`; overrides the tag
  digest: ""
  # -- Image pull policy
  pullPolicy: IfNotPresent
  # -- Image pull Secrets, as `[{name: …}]` (default: the parent chart's `global.imagePullSecrets`)
  pullSecrets: []

# -- Local addresses that all listeners bind to. Default: `[::]`, which accepts IPv4 and IPv6
bindAddresses: []
# -- ipFamilyPolicy of all Services (default: the cluster's)
ipFamilyPolicy: ""
# -- ipFamilies of all Services (default: the cluster's)
ipFamilies: []

listeners:
  mqtts:
    # -- PROXY protocol for MQTT over TLS: `"off"`, `"optional"` or `"required"`
    proxyProtocol: "off"
    # -- Networks (CIDR) that may send a PROXY header; required unless `proxyProtocol` is off. Never list client networks
    trustedNetworks: []
    # -- Request a client certificate (default: true)
    requestClientCertificate: null
    # -- Accept only logins by a client certificate on this listener
    requireClientCertificate: false
  mqtt:
    # -- Enable MQTT without TLS (port 1883)
    enabled: false
    # -- PROXY protocol for this listener: `"off"`, `"optional"` or `"required"`
    proxyProtocol: "off"
    # -- Networks (CIDR) that may send a PROXY header to this listener
    trustedNetworks: []
  wss:
    # -- Enable MQTT over WebSocket with TLS (port 8084)
    enabled: false
    # -- URL path of the WebSocket endpoint; empty accepts any
    path: ""
    # -- PROXY protocol for this listener: `"off"`, `"optional"` or `"required"`
    proxyProtocol: "off"
    # -- Networks (CIDR) that may send a PROXY header to this listener
    trustedNetworks: []
    # -- Request a client certificate, which makes browsers fail (default: only while a certificate is registered or a CA trusted)
    requestClientCertificate: null
    # -- Accept only logins by a client certificate on this listener
    requireClientCertificate: false
  ws:
    # -- Enable MQTT over WebSocket without TLS (port 8083), for example behind an ingress that terminates TLS
    enabled: false
    # -- URL path of the WebSocket endpoint; empty accepts any
    path: ""
    # -- PROXY protocol for this listener: `"off"`, `"optional"` or `"required"`
    proxyProtocol: "off"
    # -- Networks (CIDR) that may send a PROXY header to this listener
    trustedNetworks: []

tls:
  # -- Generate CAs and the server and peer certificates, unless a value below or an existing Secret provides them, and keep them across upgrades. With Argo CD or `helm template`, each rendering has new ones, and Kubernetes refuses all but the first. See node/docs/install/kubernetes.md#certificates
  generate: false
  # -- Additional DNS names and IP addresses for the generated server certificate, which covers the Services, `localhost` and the host of `api.advertise`
  extraNames: []
  server:
    # -- Secret (kubernetes.io/tls: `tls.crt`, `tls.key`) with the server certificate, valid for the names that clients connect to (default: `<fullname>-tls`)
    existingSecret: ""
    # -- Directory in the pod with `tls.crt` and `tls.key`, provided by Vault Agent, or by a CSI driver through `extraVolumes`. If set, no Secret is mounted
    path: ""
    certManager:
      # -- cert-manager issuer of the server certificate, such as `{name: internal-ca, kind: ClusterIssuer}` (default: none). A public CA needs `names`
      issuer: {}
      # -- DNS names in that certificate (default: the in-cluster Service names, which a public CA refuses, and the host of `api.advertise`)
      names: []
    # -- Additional server certificates for MQTT clients that connect to other names (SNI), as `[{existingSecret: old-name-tls, names: [mqtt.old.example.org]}]`. Set `names` to use names other than those in the certificate
    furtherSecrets: []
  peer:
    # -- Secret (`ca.crt`, `tls.crt`, `tls.key`) for mutual TLS between nodes (default: `<fullname>-peer-tls`). All nodes use one certificate, as client and as server. Its name is `*.<fullname>-headless.<namespace>.svc.<clusterDomain>`, or it lists all pod names (`mainstay-0`, `mainstay-1`, …). Use a dedicated CA: any certificate from it authenticates a node
    existingSecret: ""
    # -- Directory in the pod with `ca.crt`, `tls.crt` and `tls.key`; see `tls.server.path`
    path: ""
    # -- Let cert-manager create that Secret, with a dedicated CA
    certManager: false

api:
  # -- Serve the API (gRPC and JSON over TLS, port 8443) with the server certificate, and create the Service `<fullname>-api`. Default: enabled unless something else in the pod uses that port
  enabled: null
  # -- `host:port` at which clients outside the cluster reach the API. The SDKs discover this address and need it to log in with a key file. If empty, discovery returns the address of the request, and key files are valid for the in-cluster Service
  advertise: ""
  # -- Additional audiences accepted in the JWT of a service account
  audiences: []
  # -- Require proof of possession of the private key when a client certificate is added
  requireKeyProof: false
  service:
    # -- Type of the API Service: ClusterIP, NodePort or LoadBalancer
    type: ClusterIP
    # -- Port of the API Service
    port: 8443
    # -- Fixed node port
    nodePort: 0
    # -- Annotations
    annotations: {}
    # -- Labels
    labels: {}
    # -- appProtocol of the port
    appProtocol: ""
    # -- See `service.externalTrafficPolicy`
    externalTrafficPolicy: Cluster
    # -- See `service.internalTrafficPolicy`
    internalTrafficPolicy: ""
    # -- See `service.clusterIP`
    clusterIP: ""
    # -- See `service.externalIPs`
    externalIPs: []
    # -- See `service.loadBalancerClass`
    loadBalancerClass: ""
    # -- See `service.loadBalancerIP`
    loadBalancerIP: ""
    # -- See `service.loadBalancerSourceRanges`
    loadBalancerSourceRanges: []
    # -- See `service.allocateLoadBalancerNodePorts`
    allocateLoadBalancerNodePorts: null

apply:
  # -- TOML that the cluster is kept in line with: brokers, users, roles, issuers and integrations, as for `mainstay apply`; a change restarts no pod
  content: ""

secrets:
  # -- Secret whose key NAME is the value of `${secret.NAME}`; creating or changing it restarts no pod, but another name does (default: `<fullname>-secrets`)
  existingSecret: ""

seed:
  # -- Secret with `seed.toml` (folder, registries, devices, brokers, passwords) for `mainstay node seed`; can be created at any time (default: `<fullname>-seed`)
  existingSecret: ""

token:
  # -- Secret whose key `token` holds an API token with the role admin, for backups and `helm test` (default: `<fullname>-token`)
  existingSecret: ""

backup:
  # -- Back up the cluster state to a volume on a schedule
  enabled: false
  # -- Cron schedule, in the time zone of the Kubernetes controller manager
  schedule: "17 2 * * *"
  # -- Number of backups to keep
  keep: 14
  # -- Seconds after which an unfinished backup Job fails, so that the next one can start
  activeDeadlineSeconds: 14400
  # -- Start the pod `<fullname>-backups`, in which you list and fetch backups. See node/docs/operate/kubernetes-operations.md#list-and-fetch-backups
  browse: false
  # -- PersistentVolumeClaim for backups. If empty, the chart creates one and keeps it when the release is deleted
  existingClaim: ""
  # -- Size of the created claim
  size: 10Gi
  # -- Storage class of the created claim; see `persistence.storageClass`
  storageClass: ""
  follow:
    # -- Back up continuously to a bucket, with the Deployment `<fullname>-backup-follow`; independent of `backup.enabled`. See node/docs/operate/kubernetes-continuous-backup.md
    enabled: false
    # -- `s3://BUCKET/PREFIX`
    location: ""
    # -- How far back a restore must be possible; older objects are deleted. If empty, nothing is deleted
    keep: 7d
    # -- Secret with the environment variables for the bucket, such as `AWS_ACCESS_KEY_ID`. Its keys are also files in `/etc/mainstay/bucket` (default: `<fullname>-bucket`)
    bucketSecret: ""
    # -- Secrets whose key `key` holds an encryption key, which the chart never generates. The first encrypts, and the others only decrypt (default: no encryption)
    keySecrets: []
    # -- Secret whose key `token` holds an API token with the role backup (default: that of `token.existingSecret`)
    tokenSecret: ""
    # -- If set, the follower and the restore get ServiceAccounts of their own with these annotations, for example for an IAM role
    serviceAccountAnnotations: {}
    # -- Requests and limits of the follower (default: `jobs.resources`)
    resources: {}

jobs:
  # -- Labels of the pods of backups, restores, `helm test` and the check before an upgrade. For Istio, see node/docs/install/kubernetes.md#services-and-platforms
  podLabels: {}
  # -- Annotations of those pods
  podAnnotations: {}
  # -- Their requests and limits, except that the restore pod has `resources` (default: requests of 50m and 64Mi, and a limit of 512Mi)
  resources: {}

# Sections and keys are those of the configuration file (node/docs/reference/configuration.md); unset keys have their defaults.
# The section `api` is generated from the top-level `api` values.
config:
  node:
    # -- Threads that serve clients, at most 64; 0 means one per core available to the pod
    shards: 0
  cluster:
    # -- `manual` keeps a rollback possible until you run `mainstay cluster finalize` (default: `auto`). See node/docs/operate/kubernetes-operations.md#upgrade
    finalize: null
    # -- Maximum number of voters (odd). Additional nodes are learners: they hold the same data and serve clients, but do not vote
    max_voters: 3
    # -- Treat a refused connection to a node as proof that its process has exited, for faster failover. Safe only without a proxy or service mesh between pods
    trust_refused: false
  admin:
    # -- Number of registries and brokers that get their own metrics, at most 100 (default: 0)
    space_metrics: null
  # -- Failover timeouts: `scale` for slow networks and disks; in milliseconds `renew_ms`, `stall_after_ms`, `fence_after_ms`, `down_after_ms` (at least 1.5 times `fence_after_ms`)
  timing: {}
  limits:
    # -- Maximum number of authenticated client connections per node; further clients get CONNACK 3
    max_connections: 100000
    # -- Maximum payload size in bytes, at most 16777216. Above 4194304, raise `session_queue_bytes` too (default: 262144 in registries, 1048576 in brokers)
    max_payload_bytes: null
    # -- Maximum number of unacknowledged messages sent to a client that logs in as a registry or broker, at most 16384 (default: 1024, of which 20 at QoS 2 before MQTT 5)
    send_window: null
    # -- Maximum keep-alive of MQTT 5 clients in seconds (default: 0, no limit)
    max_keep_alive_seconds: null
    # -- Maximum number of aliases per device, at most 100 (default: 5)
    device_aliases: null
    # -- Rate limit per device and node, in messages per second; 0 is unlimited
    device_messages_per_second: 0
    # -- Rate limit per device and node, in payload bytes per second; 0 is unlimited
    device_bytes_per_second: 0
    # -- Rate limit per registry (with its devices) or broker and node, in messages per second; 0 is unlimited
    space_messages_per_second: 0
    # -- Rate limit per registry (with its devices) or broker and node, in payload bytes per second; 0 is unlimited
    space_bytes_per_second: 0
    # -- Seconds after which an offline persistent session expires
    session_expiry_seconds: 604800
    # -- Maximum number of messages in the queue of a persistent session, at least 1,000
    session_queue_messages: 100000
    # -- Maximum size in bytes of the queue of a persistent session, at least 16 times `max_payload_bytes` (262144 if unset)
    session_queue_bytes: 67108864
    # -- Maximum number of persistent sessions per registry (with its devices) or broker
    space_sessions: 1000000
    # -- Maximum size in bytes of all queues of a registry or broker
    space_queue_bytes: 1073741824
    # -- Maximum size in bytes of the backlog of one group or integration, or of a stream (default: follows `persistence.size`)
    spool_bytes: null
    # -- Maximum size in bytes of the backlogs and streams of a registry or broker (default: follows `persistence.size`)
    space_spool_bytes: null
    # -- Maximum size in bytes of all backlogs and streams, which each node stores (default: follows `persistence.size`)
    cluster_spool_bytes: null
    # -- Bytes of queued messages kept in memory, at least 1 MiB; the rest is read from disk on delivery
    queue_memory_bytes: 67108864
    # -- Maximum number of subscriptions per client, unless `user_subscriptions` applies (default: 1000)
    session_subscriptions: null
    # -- The same for a client of a user that has no persistent session (default: 100000)
    user_subscriptions: null
    # -- Bytes that a node buffers for slow consumers. Above this limit it disconnects the client that has been stalled longest (default: 268435456)
    unread_bytes: null
    # -- Disk space in bytes to keep free on each volume. Below it, writes that grow the state are rejected (default: 134217728)
    min_free_disk_bytes: null
    # -- The same reserve as a percentage of the volume; the larger of the two applies (default: 1, but at most 1 GiB)
    min_free_disk_percent: null
  # -- Client TLS, with defaults: `refuse_expired_client_certificates` (false), `max_record_bytes` (16384, the largest record sent)
  tls: {}
  # -- Limits for unauthenticated clients, with defaults: `max_connect_bytes` (73728), `connect_timeout_ms` (30000), `max_half_open` connections (by the memory limit), `max_held_bytes` (16777216), `remember_passwords` (true), `share_password_hmacs` (true), `mqtt5` (true)
  login: {}
  # -- Single sign-on to the console, with the keys of `[oidc]`. Its `client_secret` is a reference to a key of `secrets.existingSecret`. See node/docs/operate/single-sign-on.md
  oidc: {}
  drain:
    # -- Seconds for which a terminating node fails `/readyz` but still accepts clients, so that the load balancer can notice (default: 3)
    delay_seconds: null
    # -- Connections closed per second during a drain (default: all within 3 seconds)
    rate: null
    # -- Address that a draining node sends to its MQTT 5 clients as the Server Reference (default: none)
    server_reference: null
  integrations:
    # -- Private networks that tenants may name as the target of an integration, such as `[10.20.0.0/16]` (default: none). An admin of all folders needs no entry
    allowed_networks: null
  connection_log:
    # -- Size in bytes of the connection log in each node's data directory, 1 MiB to 1 GiB
    max_bytes: 67108864
  log:
    # -- `auto` (text on a terminal, otherwise JSON), `text` or `json`
    format: json
    # -- `error`, `warn`, `info`, `debug`, `trace` or `off`, or a filter such as `info,mainstay::raft=debug`
    level: info
# -- ConfigMap with your own `mainstay.toml`, used instead of `config` and `listeners`. It must use the ports 8883, 1883, 8084, 8083, 8443 (API), 7400 and 9464. `listeners.*.enabled` and `api.enabled` still select the ports of pods and Services. Changing it restarts no pod, but any pod that restarts reads it, so give each version a new name
existingConfigMap: ""

service:
  # -- Type of the MQTT Service: ClusterIP, NodePort or LoadBalancer
  type: ClusterIP
  # -- Annotations, for example for a load balancer controller
  annotations: {}
  # -- Labels
  labels: {}
  ports:
    # -- Port for MQTT over TLS
    mqtts: 8883
    # -- Port for MQTT without TLS, if enabled
    mqtt: 1883
    # -- Port for MQTT over WebSocket with TLS, if enabled
    wss: 443
    # -- Port for MQTT over WebSocket without TLS, if enabled
    ws: 80
  # -- Fixed node ports, such as `{mqtts: 30883, mqtt: 31883, wss: 30443, ws: 30080}`
  nodePorts: {}
  # -- appProtocol of each port, for service meshes and load balancers, such as `{mqtts: tls, mqtt: tcp, wss: https, ws: http}`
  appProtocols: {}
  # -- Fixed cluster IP, or `None`
  clusterIP: ""
  # -- External IP addresses that route to the cluster's machines
  externalIPs: []
  # -- `Local` preserves client addresses and routes only to machines with a ready pod
  externalTrafficPolicy: Local
  # -- `Cluster` or `Local` (default: that of Kubernetes)
  internalTrafficPolicy: ""
  # -- Load balancer class
  loadBalancerClass: ""
  # -- Requested load balancer address, if the controller still supports this field
  loadBalancerIP: ""
  # -- Client networks (CIDR) that the load balancer allows
  loadBalancerSourceRanges: []
  # -- Fixed node port for the load balancer's health check
  healthCheckNodePort: 0
  # -- `false` for load balancers that need no node ports
  allocateLoadBalancerNodePorts: null
# -- Additional MQTT Services, for example an internal load balancer: a list of `service` maps, each with a `name`
extraServices: []

persistence:
  # -- Use persistent volumes. `false` is only for evaluation: a replaced pod loses its data and copies it from the other nodes
  enabled: true
  # -- Size of each node's volume. To change it, see node/docs/install/kubernetes.md#expand-volumes
  size: 10Gi
  # -- Storage class. Empty selects the default class, `"-"` the empty class
  storageClass: ""
  # -- Access modes
  accessModes: [ReadWriteOnce]
  # -- Annotations of the volume claims
  annotations: {}
  # -- Labels of the volume claims
  labels: {}

pdb:
  # -- Create a PodDisruptionBudget
  enabled: true
  # -- Nodes that may be unavailable at once during voluntary disruptions
  maxUnavailable: 1

# -- Anti-affinity preset that spreads pods over machines: `soft`, `hard` or `none`
podAntiAffinity: soft
# -- Replaces the whole affinity, including the preset
affinity: {}
# -- Replaces the default best-effort spread over zones; `none` disables it. A missing label selector is added
topologySpreadConstraints: []
# -- Node selector
nodeSelector: {}
# -- Tolerations
tolerations: []
# -- Priority class
priorityClassName: ""
# -- Runtime class
runtimeClassName: ""
# -- Scheduler (default: that of Kubernetes)
schedulerName: ""

# -- Requests and limits; see node/docs/install/sizing.md#memory and node/docs/install/kubernetes.md#memory-limit
resources:
  requests:
    cpu: 500m
    memory: 1Gi
  limits:
    memory: 2Gi

# -- Seconds from SIGTERM to SIGKILL. Default: the time to drain plus 60 to leave the cluster, which is 70 with the default `config.drain`. An explicit value is used as it is, and the notes warn if it is shorter. One shorter than the drain is rejected, except 30, the default of chart 0.1.0
terminationGracePeriodSeconds: null
# -- Seconds for which a new pod must be ready before a rolling upgrade replaces the next. Older versions of Kubernetes ignore it; see node/docs/operate/kubernetes-changes.md#restarts
minReadySeconds: 15
# -- Pods with a lower ordinal keep their version and configuration during a rolling upgrade. With 1, the first pod keeps it, so you can still roll back
updatePartition: 0
# -- Replaces the whole update strategy, including the partition, such as `{type: OnDelete}`
updateStrategy: {}
# -- Set to false if the account that runs Helm may not read or create pods, list StatefulSets or Secrets, or read `existingConfigMap`. An upgrade then does not check that all pods are ready, that the nodes accept the new configuration, or that the objects keep their names. See node/docs/reference/chart-values.md#upgrades-with-few-permissions
upgradeChecks: true
# -- Number of old StatefulSet revisions to keep
revisionHistoryLimit: 10

probes:
  # -- Startup probe: the node has read its log and listens on all ports. Independent of the cluster
  startup:
    periodSeconds: 5
    timeoutSeconds: 3
    failureThreshold: 60
  # -- Readiness probe: the node accepts clients
  readiness:
    periodSeconds: 2
    timeoutSeconds: 2
    failureThreshold: 2
  # -- Liveness probe: the process is running. Independent of the cluster
  liveness:
    periodSeconds: 10
    timeoutSeconds: 5
    failureThreshold: 6

# -- Omits `runAsUser`, `runAsGroup` and `fsGroup` from `podSecurityContext`, as OpenShift requires
platformAssignsIds: false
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
  # -- Create a ServiceAccount. Its token is mounted only if `scaling.enabled` is set
  create: true
  # -- ServiceAccount name (default: the full name, or `default` if `create` is false)
  name: ""
  # -- ServiceAccount annotations
  annotations: {}

networkPolicy:
  # -- Create a NetworkPolicy. Ingress: clients to MQTT and the API, nodes to nodes, scrapers to the admin port. Egress: other nodes, DNS and, for `scaling`, the Kubernetes API server on ports 443 and 6443. Everything else is denied
  enabled: false
  # -- Peers (NetworkPolicyPeer) that may connect as MQTT clients (default: all)
  clients: []
  # -- Peers (NetworkPolicyPeer) that may connect to the API (default: `clients`)
  apiClients: []
  # -- Peers (NetworkPolicyPeer) that may scrape metrics (default: none)
  scrapers: []
  # -- Peers (NetworkPolicyPeer) with the addresses of the Kubernetes API server (default: all, which opens ports 443 and 6443 of every address)
  kubernetesApi: []
  # -- Additional ingress rules (NetworkPolicyIngressRule), for example for a sidecar
  ingress: []
  # -- Additional egress rules (NetworkPolicyEgressRule). Each target of an integration needs one; see node/docs/install/kubernetes.md. Also for a sidecar, DNS on a port other than 53 and 5353, or an API server on a port other than 443 and 6443
  egress: []

monitoring:
  serviceMonitor:
    # -- Create a ServiceMonitor and its Service (requires the monitoring.coreos.com CRDs)
    enabled: false
    # -- Labels by which Prometheus selects it
    labels: {}
    # -- Annotations
    annotations: {}
    # -- Scrape interval (default: that of Prometheus)
    interval: ""
    # -- Scrape timeout (default: that of Prometheus)
    scrapeTimeout: ""
    # -- Keep the target's labels on a conflict
    honorLabels: false
    # -- Target relabelings
    relabelings: []
    # -- Sample relabelings
    metricRelabelings: []
  prometheusRule:
    # -- Create a PrometheusRule with the alerts of node/docs/operate/runbook.md (requires `serviceMonitor.enabled`)
    enabled: false
    # -- Labels by which Prometheus selects it
    labels: {}
    # -- Annotations
    annotations: {}
    # -- Labels to add to every alert, for example for routing
    alertLabels: {}
    # -- Names of alerts to omit
    disabled: []
    # -- URL of the directory in which you publish node/docs/operate/runbook.md (default: the links are paths in the repository)
    runbookBaseUrl: ""
  dashboards:
    # -- Create a ConfigMap for each Grafana dashboard of node/docs/operate/monitoring.md#grafana-dashboards
    enabled: false
    # -- Namespace of the ConfigMaps (default: that of the release)
    namespace: ""
    # -- Labels to add to `grafana_dashboard: "1"`, by which Grafana's sidecar finds them
    labels: {}
    # -- Annotations, for example the sidecar's folder
    annotations: {}

# -- Pod annotations
podAnnotations: {}
# -- Pod labels
podLabels: {}
# -- Additional arguments for `mainstay serve`
extraArgs: []
# -- Additional environment variables. `MAINSTAY_<SECTION>_<KEY>` overrides any configuration key except `listeners.*.certificates`
extraEnv: []
# -- Additional environment variables from ConfigMaps and Secrets
extraEnvFrom: []
# -- Additional volumes
extraVolumes: []
# -- Additional volume mounts for the `mainstay` container
extraVolumeMounts: []
# -- Init containers
initContainers: []
# -- Sidecar containers
sidecars: []
# -- Entries for /etc/hosts
hostAliases: []
# -- DNS policy of the pod (default: ClusterFirst)
dnsPolicy: ""
# -- DNS settings of the pod
dnsConfig: {}
# -- Additional objects; strings and maps both go through `tpl`
extraObjects: []
