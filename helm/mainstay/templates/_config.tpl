{{/* The mainstay.toml of all pods: node.name and cluster.advertise come from each pod's environment. */}}
{{- define "mainstay.config" -}}
{{- $root := . }}
{{- $fullname := include "mainstay.fullname" . }}
{{- $domain := include "mainstay.headlessDomain" . }}
{{- /* What `extraEnv` and its like replace is not known here. */}}
{{- if not (or .Values.extraEnv .Values.extraEnvFrom .Values.extraArgs) }}
{{- $limits := merge (include "mainstay.given" .Values.config.limits | fromJson) (dict "max_payload_bytes" 262144) }}
{{- range list (list "session_queue_bytes" 16 "max_payload_bytes") (list "space_queue_bytes" 1 "session_queue_bytes") }}
{{- $least := mul (index . 1) (get $limits (last .) | int64) }}
{{- if and (get $limits (first .)) (lt (get $limits (first .) | int64) $least) }}
{{- fail (printf "config.limits.%s must be at least %d, %d times config.limits.%s" (first .) $least (index . 1) (last .)) }}
{{- end }}
{{- end }}
{{- end }}
{{- range dig "integrations" "allowed_networks" list .Values.config }}
{{- if not (regexMatch "^([0-9.]+|[0-9A-Fa-f.]*:[0-9A-Fa-f:.]*)(/[0-9]+)?$" (trim .)) }}
{{- fail (printf "config.integrations.allowed_networks has %q: expected an IP address or a network such as 10.20.0.0/16" .) }}
{{- end }}
{{- end }}
{{- /* Where pods ask Kubernetes, only those of the release before read this list, and refuse one without themselves: so it has
all that there could be, whatever `replicaCount` is. */}}
{{- $seeds := list }}
{{- range $ordinal := until (.Values.scaling.enabled | ternary 9 (int .Values.replicaCount)) }}
{{- $seeds = append $seeds (printf "%s-%d=%s-%d.%s:7400" $fullname $ordinal $fullname $ordinal $domain) }}
{{- end -}}
[node]
data = "/var/lib/mainstay"
{{- range $key, $value := .Values.config.node }}
{{ $key }} = {{ toJson $value }}
{{- end }}

[listeners.mqtts]
addresses = {{ include "mainstay.addresses" (dict "root" . "port" 8883) }}
{{- if kindIs "bool" .Values.listeners.mqtts.requestClientCertificate }}
request_client_certificate = {{ .Values.listeners.mqtts.requestClientCertificate }}
{{- end }}
{{- if .Values.listeners.mqtts.requireClientCertificate }}
require_client_certificate = true
{{- end }}
{{- include "mainstay.serverCertificate" . | nindent 0 }}
{{- include "mainstay.proxy" (dict "name" "mqtts" "listener" .Values.listeners.mqtts) | nindent 0 }}
{{- with include "mainstay.furtherCertificates" (list . "mqtts") }}
{{- trim . | nindent 0 }}
{{- end }}
{{- if .Values.listeners.mqtt.enabled }}

[listeners.mqtt]
addresses = {{ include "mainstay.addresses" (dict "root" . "port" 1883) }}
{{- include "mainstay.proxy" (dict "name" "mqtt" "listener" .Values.listeners.mqtt) | nindent 0 }}
{{- end }}
{{- range $name, $port := dict "wss" 8084 "ws" 8083 }}
{{- with index $root.Values.listeners $name }}
{{- if .enabled }}

[listeners.{{ $name }}]
addresses = {{ include "mainstay.addresses" (dict "root" $root "port" $port) }}
{{- with .path }}
path = {{ toJson . }}
{{- end }}
{{- if kindIs "bool" .requestClientCertificate }}
request_client_certificate = {{ .requestClientCertificate }}
{{- end }}
{{- if .requireClientCertificate }}
require_client_certificate = true
{{- end }}
{{- if eq $name "wss" }}
{{- include "mainstay.serverCertificate" $root | nindent 0 }}
{{- end }}
{{- include "mainstay.proxy" (dict "name" $name "listener" .) | nindent 0 }}
{{- if eq $name "wss" }}
{{- with include "mainstay.furtherCertificates" (list $root "wss") }}
{{- trim . | nindent 0 }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

[admin]
addresses = {{ include "mainstay.addresses" (dict "root" . "port" 9464) }}
{{- range $key, $value := .Values.config.admin }}
{{- if not (kindIs "invalid" $value) }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- if .Values.api.enabled }}

[api]
addresses = {{ include "mainstay.addresses" (dict "root" . "port" 8443) }}
{{- include "mainstay.apiCertificate" . | trim | nindent 0 }}
{{- with .Values.api.advertise }}
advertise = {{ toJson . }}
{{- end }}
{{- /* Not `advertise`: clients that come by another name would be sent to the Service. */}}
{{- $service := include "mainstay.apiServiceAddress" . }}
audiences = {{ concat (list (printf "https://iam.%s/iam/v1/tokens" $service) (printf "https://%s/iam/v1/tokens" $service)) (default list .Values.api.audiences) | uniq | toJson }}
{{- if .Values.api.requireKeyProof }}
require_key_proof = true
{{- end }}
{{- end }}

[cluster]
listen = {{ include "mainstay.addresses" (dict "root" . "port" 7400) }}
seeds = [
  {{- range $seeds }}
  {{ toJson . }},
  {{- end }}
]
{{- $peer := default "/etc/mainstay/peer" .Values.tls.peer.path }}
ca_file = {{ printf "%s/ca.crt" $peer | toJson }}
certificate_file = {{ printf "%s/tls.crt" $peer | toJson }}
key_file = {{ printf "%s/tls.key" $peer | toJson }}
{{- range $key, $value := omit (default dict .Values.config.cluster) "finalize" }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- /* The file is in each pod's annotations, and the schema's error would quote the value. */}}
{{- with dig "client_secret" "" (default dict .Values.config.oidc) }}
{{- if not (hasPrefix "${secret." .) }}
{{- fail "config.oidc.client_secret must be a reference such as ${secret.oidc}: put the secret into the Secret of secrets.existingSecret, under the key oidc" }}
{{- end }}
{{- end }}
{{- range $section := list "tls" "timing" "limits" "login" "oidc" "drain" "integrations" "connection_log" "log" }}
{{- with include "mainstay.given" (index $root.Values.config $section) | fromJson }}

[{{ $section }}]
{{- range $key, $value := . }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
