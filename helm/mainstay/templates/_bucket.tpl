{{/* What the follower of the continuous backup and a restore from its bucket have in common. No node gets any of it. */}}

{{- define "mainstay.bucketSecret" }}{{ default (printf "%s-bucket" (include "mainstay.fullname" .)) .Values.backup.follow.bucketSecret }}{{ end }}

{{/* Gives a pod the credentials and keys of the bucket: [root, the pod's spec, which is changed, the name for its ServiceAccount]. */}}
{{- define "mainstay.addBucket" -}}
{{- $follow := (first .).Values.backup.follow -}}
{{- $spec := index . 1 -}}
{{- $container := first $spec.containers -}}
{{- $bucket := include "mainstay.bucketSecret" (first .) -}}
{{- $_ := set $container "envFrom" (list (dict "secretRef" (dict "name" $bucket))) -}}
{{- /* Also as files, for AWS_CA_BUNDLE. */ -}}
{{- $secrets := dict "bucket" $bucket -}}
{{- range $number, $secret := $follow.keySecrets -}}
{{- $_ := set $secrets (printf "key-%d" $number) $secret -}}
{{- $_ := set $container "args" (append $container.args (printf "--key-file=/etc/mainstay/key-%d/key" $number)) -}}
{{- end -}}
{{- range $name, $secret := $secrets -}}
{{- $_ := set $spec "volumes" (append $spec.volumes (dict "name" $name "secret" (dict "secretName" $secret "defaultMode" 288))) -}}
{{- $_ := set $container "volumeMounts" (append $container.volumeMounts (dict "name" $name "mountPath" (print "/etc/mainstay/" $name) "readOnly" true)) -}}
{{- end -}}
{{- if $follow.serviceAccountAnnotations }}{{ $_ := set $spec "serviceAccountName" (last .) }}{{ end -}}
{{- end }}

{{/* That ServiceAccount, if there is one: [root, its name, further annotations]. */}}
{{- define "mainstay.bucketAccount" }}
{{- $root := first . }}
{{- if $root.Values.backup.follow.serviceAccountAnnotations }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ index . 1 }}
  namespace: {{ $root.Release.Namespace | quote }}
  labels:
    {{- include "mainstay.labels" $root | nindent 4 }}
  annotations:
    {{- include "mainstay.merged" (list $root.Values.backup.follow.serviceAccountAnnotations (last .)) | nindent 4 }}
automountServiceAccountToken: false
{{- end }}
{{- end }}

{{/* What `restore.at` asks for; empty without it. */}}
{{- define "mainstay.restorePoint" -}}
{{- with .Values.restore }}{{ if .at }}{{ list .at .cluster | compact | join " of cluster " }}{{ end }}{{ end -}}
{{- end }}

{{/*
"true" if this revision restores from the bucket: no node runs, and only the first may have a claim, as after a failed attempt. The
command itself refuses a volume with data. Fails if the restore is neither possible nor done.
*/}}
{{- define "mainstay.restoresBucket" -}}
{{- if .Values.restore.at -}}
{{- $page := "node/docs/operate/kubernetes-continuous-backup.md" -}}
{{- if include "mainstay.isStopped" . -}}
{{- fail "restore.at cannot be combined with restore.enabled or recovery.enabled: set restore.at=\"\"" -}}
{{- end -}}
{{- if not (and .Values.backup.follow.location .Values.persistence.enabled) -}}
{{- fail "restore.at needs a bucket and a volume: set backup.follow.location and persistence.enabled" -}}
{{- end -}}
{{- /* The pod's local time is UTC, so the command accepts a time without a zone, whatever the operator's is. */ -}}
{{- if and (regexMatch "[-:]" .Values.restore.at) (not (regexMatch "[Zz]$|:.*[-+][0-9]" .Values.restore.at)) -}}
{{- fail "restore.at has no time zone: add Z for UTC, or an offset, as in 2027-01-04T09:30:00+03:00" -}}
{{- end -}}
{{- /* Argo CD would run the hooks at every sync, and delete the claim of the first node before that. */ -}}
{{- if not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "") -}}
{{- fail (printf "restore.at must see the volume claims, which Argo CD and `helm template` do not allow: see %s#with-argo-cd" $page) -}}
{{- end -}}
{{- $fullname := include "mainstay.fullname" . -}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace $fullname -}}
{{- $obstacle := and (dig "spec" "replicas" 0 $installed) (printf "the StatefulSet %s has pods" $fullname) -}}
{{- range $ordinal := untilStep 8 0 -1 -}}
{{- with lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $fullname $ordinal) -}}
{{- $obstacle = printf "the claim %s exists" .metadata.name -}}
{{- end -}}
{{- end -}}
{{- if not $obstacle -}}
true
{{- else if ne (include "mainstay.restorePoint" .) (dig "metadata" "annotations" "mainstay/restored" "" $installed) -}}
{{- fail (printf "restore.at needs empty volumes, but %s: set restore.at=\"\" to keep the data, or delete it as described in %s#restore-in-place" $obstacle $page) -}}
{{- end -}}
{{- end -}}
{{- end }}
