{{- include "mainstay.laterValues" . -}}
{{- $fullname := include "mainstay.fullname" . }}
{{- with .Values.tls.server.certManager }}
{{- if .issuer }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $fullname }}-server
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "mainstay.labels" $ | nindent 4 }}
spec:
  secretName: {{ include "mainstay.serverSecret" $ | quote }}
  issuerRef:
    {{- toYaml .issuer | nindent 4 }}
  dnsNames:
    {{- default (include "mainstay.serverNames" $ | fromJsonArray) .names | toYaml | nindent 4 }}
  usages: [digital signature, key encipherment, server auth]
  privateKey:
    rotationPolicy: Always
{{- end }}
{{- end }}
{{- if .Values.tls.peer.certManager }}
{{- with lookup "v1" "Secret" .Release.Namespace (include "mainstay.peerSecret" .) }}
{{- if not (dig "metadata" "annotations" "cert-manager.io/certificate-name" "" .) }}
{{- fail (printf "tls.peer.certManager would replace the Secret %s, which cert-manager did not create, and the pods would refuse each other: set tls.peer.existingSecret to another name, and replace the CA as described in node/docs/operate/tls-and-rotation.md#rotate-the-peer-ca" .metadata.name) }}
{{- end }}
{{- end }}
---
# A CA for the nodes alone, and one certificate with a name for each pod that there will ever be.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $fullname }}-peer-root
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mainstay.labels" . | nindent 4 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $fullname }}-peer-ca
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mainstay.labels" . | nindent 4 }}
spec:
  secretName: {{ $fullname }}-peer-ca
  commonName: {{ $fullname }}-peer-ca
  isCA: true
  duration: 87600h
  issuerRef:
    name: {{ $fullname }}-peer-root
  privateKey:
    algorithm: ECDSA
    # With the same key, certificates of before stay valid.
    rotationPolicy: Never
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $fullname }}-peer
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mainstay.labels" . | nindent 4 }}
spec:
  ca:
    secretName: {{ $fullname }}-peer-ca
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $fullname }}-peer
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mainstay.labels" . | nindent 4 }}
spec:
  secretName: {{ include "mainstay.peerSecret" . | quote }}
  issuerRef:
    name: {{ $fullname }}-peer
  dnsNames: [{{ include "mainstay.peerName" . | quote }}]
  usages: [digital signature, server auth, client auth]
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
{{- end }}
