apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "meridian.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  # Peers must reach a node before it is ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "meridian.selector" . | nindent 4 }}
  ports:
    {{- range $name, $port := .Values.ports }}
    - name: {{ $name }}
      port: {{ $port }}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-api
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "meridian.labels" . | nindent 4 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "meridian.selector" . | nindent 4 }}
  ports:
    - name: api
      port: {{ .Values.ports.api }}
{{- if .Values.nodeServices.enabled }}
{{- range until (int .Values.replicas) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-node-{{ add1 . }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "meridian.labels" $ | nindent 4 }}
  annotations: {{ toJson $.Values.nodeServices.annotations }}
spec:
  type: {{ $.Values.nodeServices.type }}
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ $.Release.Name }}-{{ . }}
  ports:
    - name: cluster
      port: {{ $.Values.ports.cluster }}
{{- end }}
{{- end }}
