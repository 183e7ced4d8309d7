{{- include "mainstay.laterValues" . -}}
{{- /* It has the certificate of the Secret alone, and sends no PROXY header. */}}
{{- if and .Values.api.enabled (not .Values.tls.server.path) (ne (toString .Values.listeners.mqtts.proxyProtocol) "required") }}
# `helm test`: the API makes a broker, and a message goes through it.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "mainstay.fullname" . }}-test
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mainstay.merged" (list (include "mainstay.callerLabels" . | fromYaml) (include "mainstay.commonLabels" . | fromYaml)) | nindent 4 }}
  annotations:
    helm.sh/hook: test
    # Not hook-succeeded: Helm 3 would delete the pod before `helm test --logs` reads it.
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  {{- $args := list "iot" "mqtt" "check" "--mqtt-endpoint" (include "mainstay.mqttAddress" .) }}
  {{- include "mainstay.callerSpec" (dict "root" . "args" $args) | nindent 2 }}
{{- end }}
