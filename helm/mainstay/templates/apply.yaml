{{- include "mainstay.laterValues" . -}}
{{- /* A Secret, since the file may have passwords. It is in no checksum: the nodes watch it. */}}
{{- with .Values.apply.content }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "mainstay.applySecret" $ | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "mainstay.labels" $ | nindent 4 }}
type: Opaque
data:
  apply.toml: {{ b64enc . | quote }}
{{- end }}
