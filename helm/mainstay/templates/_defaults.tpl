{{/*
The defaults that templates cannot do without. Helm removes a key that is null, and `--reuse-values` brings the defaults of the
installed chart in place of these. An empty map stands for a section that must exist.
*/}}
{{- define "mainstay.defaults" -}}
clusterDomain: cluster.local
scaling: {enabled: true, createRole: true}
recovery: {enabled: false}
restore: {enabled: false, pauseIntegrations: true}
image: {repository: mainstay}
listeners:
  {{- range list "mqtts" "mqtt" "wss" "ws" }}
  {{ . }}: {proxyProtocol: "off", trustedNetworks: []}
  {{- end }}
tls: {server: {}, peer: {}}
api:
  service: {type: ClusterIP, port: 8443, externalTrafficPolicy: Cluster}
apply: {content: ""}
secrets: {existingSecret: ""}
token: {existingSecret: ""}
backup: {enabled: false, schedule: "17 2 * * *", keep: 14, existingClaim: "", size: 10Gi, storageClass: "", browse: false, activeDeadlineSeconds: 14400, follow: {keep: 7d}}
jobs: {}
config: {limits: {}}
service:
  type: ClusterIP
  ports: {mqtts: 8883, mqtt: 1883, wss: 443, ws: 80}
persistence: {enabled: true, size: 10Gi, accessModes: [ReadWriteOnce]}
pdb: {enabled: true, maxUnavailable: 1}
podAntiAffinity: soft
minReadySeconds: 15
upgradeChecks: true
revisionHistoryLimit: 10
serviceAccount: {create: true}
{{- end }}

{{/* Sets the keys that are null or absent: [values, their defaults]. Sprig's `merge` would also replace false and 0. */}}
{{- define "mainstay.fill" -}}
{{- $values := first . -}}
{{- range $key, $default := last . -}}
{{- if kindIs "invalid" (index $values $key) -}}
{{- $_ := set $values $key $default -}}
{{- else if kindIs "map" $default -}}
{{- include "mainstay.fill" (list (index $values $key) $default) -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* Completes the values. Each template begins with it. */}}
{{- define "mainstay.laterValues" -}}
{{- include "mainstay.fill" (list .Values (include "mainstay.defaults" . | fromYaml)) -}}
{{- $api := .Values.api -}}
{{- $obstacle := include "mainstay.apiObstacle" . -}}
{{- if kindIs "invalid" $api.enabled -}}
{{- $_ := set $api "enabled" (not $obstacle) -}}
{{- $_ := set $api "obstacle" $obstacle -}}
{{- else if and $api.enabled $obstacle -}}
{{- fail (printf "api.enabled is true, but %s: change that, or set api.enabled to false" $obstacle) -}}
{{- end -}}
{{- end }}
