{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "meridian.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "meridian.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: {{ .Values.ports.cluster }}
      from:
        - podSelector:
            matchLabels:
              {{- include "meridian.selector" . | nindent 14 }}
    {{- range $name, $port := .Values.ports }}
    {{- /* A rule without peers would allow everybody, so an empty list gets no rule. */}}
    {{- with index $.Values.networkPolicy $name }}
    - ports:
        - port: {{ $port }}
      from: {{ toJson . }}
    {{- end }}
    {{- end }}
{{- end }}
