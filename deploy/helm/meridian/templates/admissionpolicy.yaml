{{- if .Values.isolateSecrets }}
{{- $api := "" }}
{{- range list "admissionregistration.k8s.io/v1beta1" "admissionregistration.k8s.io/v1" }}
{{- if $.Capabilities.APIVersions.Has (print . "/MutatingAdmissionPolicy") }}
{{- $api = . }}
{{- end }}
{{- end }}
{{- if not $api }}
{{- fail "cannot isolate Secrets: this cluster does not serve MutatingAdmissionPolicy. Enable that API, or set isolateSecrets=false to let every pod read the keys of all nodes" }}
{{- end }}
{{- $name := printf "%s.%s.meridian" .Release.Name .Release.Namespace }}
# A StatefulSet has one pod template, so only admission can give each pod another Secret.
apiVersion: {{ $api }}
kind: MutatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "meridian.labels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  reinvocationPolicy: Never
  matchConstraints:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: {{ .Release.Namespace | quote }}
    objectSelector:
      matchLabels:
        {{- include "meridian.selector" . | nindent 8 }}
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [pods]
        operations: [CREATE]
  # During a rollout, pods may still be created from the previous template.
  matchConditions:
    - name: awaits-this-policy
      expression: has(object.spec.nodeName) && object.spec.nodeName == "awaiting-admission-policy"
  variables:
    - name: node
      expression: string(int(object.metadata.name.substring({{ len .Release.Name | add1 }})) + 1)
    - name: volume
      expression: string(object.spec.volumes.map(volume, volume.name).indexOf("own-node"))
    - name: mount
      expression: string(object.spec.containers[0].volumeMounts.map(mount, mount.name).indexOf("own-node"))
  mutations:
    - patchType: JSONPatch
      jsonPatch:
        expression: |
          [
            JSONPatch{op: "remove", path: "/spec/nodeName"},
            JSONPatch{op: "remove", path: "/spec/schedulingGates/0"},
            JSONPatch{
              op: "replace",
              path: "/spec/volumes/" + variables.volume + "/secret/secretName",
              value: "{{ .Release.Name }}-node-" + variables.node
            },
            JSONPatch{
              op: "replace",
              path: "/spec/containers/0/volumeMounts/" + variables.mount + "/mountPath",
              value: "/etc/meridian/" + object.metadata.name
            }
          ]
---
apiVersion: {{ $api }}
kind: MutatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels:
    {{- include "meridian.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}
{{- end }}
