apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "meridian.labels" . | nindent 4 }}
spec:
  serviceName: {{ .Release.Name }}
  replicas: {{ .Values.replicas }}
  # No node becomes ready without a majority, so pods cannot wait for each other to start.
  podManagementPolicy: Parallel
  {{- /* `helm upgrade --reuse-values` does not add the defaults of new values. */}}
  minReadySeconds: {{ hasKey .Values "minReadySeconds" | ternary .Values.minReadySeconds 30 }}
  selector:
    matchLabels:
      {{- include "meridian.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "meridian.selector" . | nindent 8 }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- if .Values.isolateSecrets }}
      # A pod that was created before the admission policy took effect would never get its Secret.
      # A pod cannot have both of these fields, so its creation is retried until the policy removes them.
      nodeName: awaiting-admission-policy
      schedulingGates:
        - name: awaiting-admission-policy
      {{- end }}
      serviceAccountName: {{ .Values.serviceAccountName | quote }}
      automountServiceAccountToken: false
      # Service links would add MERIDIAN_* variables to the environment.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      priorityClassName: {{ .Values.priorityClassName | quote }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        # Otherwise every mount would make the data files group-readable again.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      {{- if .Values.antiAffinity }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "meridian.selector" . | nindent 18 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "meridian.selector" . | nindent 14 }}
      containers:
        - name: meridian
          {{- $repository := required "set image.repository to where you pushed the image" .Values.image.repository }}
          image: "{{ $repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - server
            - --config=/etc/meridian/$(POD_NAME)/meridian.toml
            - --state-dir=/var/lib/meridian
            - --log-format=json
            {{- range $name, $port := .Values.ports }}
            - "--listen-{{ $name }}={{ $.Values.listenAddress }}:{{ $port }}"
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            {{- with .Values.raiseLevelAfter }}
            # Not an argument, which the previous release would refuse after a rollback.
            - name: MERIDIAN_RAISE_LEVEL_AFTER
              value: {{ quote . }}
            {{- end }}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          ports:
            {{- range $name, $port := .Values.ports }}
            - name: {{ $name }}
              containerPort: {{ $port }}
            {{- end }}
          resources: {{ toJson .Values.resources }}
          # Rebuilding a large state on a slow volume takes minutes.
          startupProbe:
            httpGet:
              path: /health
              port: health
            periodSeconds: 2
            failureThreshold: 450
          livenessProbe:
            httpGet:
              path: /health
              port: health
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /ready
              port: health
            periodSeconds: 2
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /var/lib/meridian
            {{- if .Values.isolateSecrets }}
            # The admission policy completes this path, and the name of the volume's Secret.
            - name: own-node
              mountPath: /etc/meridian
              readOnly: true
            {{- else }}
            # All pods share this template, so each mounts every node's Secret. A subPath could
            # select one, but would not receive rotated keys and certificates.
            {{- range until (int .Values.replicas) }}
            - name: node-{{ add1 . }}
              mountPath: /etc/meridian/{{ $.Release.Name }}-{{ . }}
              readOnly: true
            {{- end }}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        {{- if .Values.isolateSecrets }}
        - name: own-node
          secret:
            secretName: {{ .Release.Name }}-node
            defaultMode: 0440
        {{- else }}
        {{- range until (int .Values.replicas) }}
        - name: node-{{ add1 . }}
          secret:
            secretName: {{ $.Release.Name }}-node-{{ add1 . }}
            defaultMode: 0440
        {{- end }}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
