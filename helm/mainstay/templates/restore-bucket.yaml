{{- include "mainstay.laterValues" . -}}
{{- /*
`restore.at`. Hooks fill the volume of the first node before the StatefulSet has pods, and a failure leaves it without any. So the
nodes' pods know nothing of the restore: neither a restart nor a lost volume repeats it.
*/}}
{{- if include "mainstay.restoresBucket" . }}
{{- $follow := .Values.backup.follow }}
{{- range prepend (default list $follow.keySecrets) (include "mainstay.bucketSecret" .) }}
{{- if not (lookup "v1" "Secret" $.Release.Namespace .) }}
{{- fail (printf "restore.at needs the Secret %s before the release is installed: create it from your copy" .) }}
{{- end }}
{{- end }}
{{- $fullname := include "mainstay.fullname" . }}
{{- $name := print $fullname "-restore" }}
{{- $claim := printf "data-%s-0" $fullname }}
{{- $early := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-weight" "-1" }}
{{- /* A pod that has finished would still keep its claim from being deleted. */}}
{{- $temporary := dict "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}

{{- /* Only if it is absent, since Helm deletes a hook's object before it creates it. */}}
{{- if not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim) }}
{{ mergeOverwrite (include "mainstay.claim" . | fromYaml) (dict "metadata" (dict "name" $claim "namespace" .Release.Namespace "annotations" $early)) | toYaml }}
{{- end }}
{{- include "mainstay.bucketAccount" (list . $name (merge dict $early $temporary)) }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  annotations:
    {{- include "mainstay.merged" (list $early $temporary) | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}
  policyTypes: [Egress]
  egress:
    {{- include "mainstay.dnsEgress" . }}
    {{- with .Values.networkPolicy.egress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}

{{- $args := list "backup" "restore" $follow.location "--data=/var/lib/mainstay" }}
{{- with .Values.restore }}
{{- if ne .at "latest" }}{{ $args = append $args (print "--at=" .at) }}{{ end }}
{{- with .cluster }}{{ $args = append $args (print "--cluster=" .) }}{{ end }}
{{- if not .pauseIntegrations }}{{ $args = append $args "--pause-integrations=false" }}{{ end }}
{{- end }}
{{- $spec := include "mainstay.volumePodSpec" (dict "root" . "args" $args "claim" $claim "mountPath" "/var/lib/mainstay" "readOnly" false "resources" .Values.resources) | fromYaml }}
{{- include "mainstay.addBucket" (list . $spec $name) }}
{{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-output-log-policy" "hook-succeeded,hook-failed" }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  {{- include "mainstay.commandMetadata" (list . "restore" $hook $temporary) | nindent 2 }}
spec:
  {{- toYaml $spec | nindent 2 }}
{{- end }}
