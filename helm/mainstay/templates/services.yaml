{{- include "mainstay.laterValues" . -}}
{{- $fullname := include "mainstay.fullname" . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "mainstay.headless" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mainstay.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other before any of them is ready.
  publishNotReadyAddresses: true
  {{- with include "mainstay.ipFamilies" . }}
  {{- trim . | nindent 2 }}
  {{- end }}
  selector:
    {{- include "mainstay.selectorLabels" . | nindent 4 }}
  ports:
    - name: peer
      port: 7400
      targetPort: peer
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $fullname | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mainstay.merged" (list (include "mainstay.labels" . | fromYaml) .Values.service.labels) | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "mainstay.clientServiceSpec" (dict "root" . "service" .Values.service) | nindent 2 }}
{{- $names := list }}
{{- range .Values.extraServices }}
{{- if has .name $names }}
{{- fail (printf "extraServices: duplicate name %s" .name) }}
{{- end }}
{{- $names = append $names .name }}
{{- $service := mergeOverwrite (deepCopy (pick $.Values.service "type" "ports" "externalTrafficPolicy")) . }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $fullname }}-{{ .name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "mainstay.merged" (list (include "mainstay.labels" $ | fromYaml) .labels) | nindent 4 }}
  {{- with .annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "mainstay.clientServiceSpec" (dict "root" $ "service" $service) | nindent 2 }}
{{- end }}
{{- if include "mainstay.hasApiService" . }}
{{- with .Values.api.service }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $fullname }}-api
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "mainstay.merged" (list (include "mainstay.labels" $ | fromYaml) .labels) | nindent 4 }}
  {{- with .annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- $port := dict "name" "api" "port" .port "nodePort" .nodePort "appProtocol" .appProtocol }}
  {{- include "mainstay.serviceSpec" (dict "root" $ "service" . "ports" (list $port)) | nindent 2 }}
{{- end }}
{{- end }}
