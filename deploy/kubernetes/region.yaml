# One Region as a StatefulSet of three. Not tested on a cluster; read it as a description of what a node needs.
#
# Each pod finds its configuration as /etc/meridian/node-N.toml in the secret `meridian`, N from 1; the addresses in it are the
# stable names of the headless service, for example meridian-0.meridian.kms.svc.cluster.local:9101. When all three
# pods run for the first time, found the Region with `meridian region found`.
apiVersion: v1
kind: Service
metadata:
  name: meridian
  namespace: kms
spec:
  clusterIP: None
  # A node must be reachable by its peers before it is ready to serve.
  publishNotReadyAddresses: true
  selector:
    app: meridian
  ports:
    - name: cluster
      port: 9101
---
apiVersion: v1
kind: Service
metadata:
  name: meridian-api
  namespace: kms
spec:
  selector:
    app: meridian
  ports:
    - name: api
      port: 8101
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: meridian
  namespace: kms
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: meridian
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: meridian
  namespace: kms
spec:
  serviceName: meridian
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app: meridian
  template:
    metadata:
      labels:
        app: meridian
    spec:
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app: meridian
      initContainers:
        # The program insists that nobody but its own user can read the keys; a secret volume with fsGroup is group-readable.
        - name: configuration
          image: busybox:1.36
          command:
            - sh
            - -c
            - |
              set -e
              number=$((${HOSTNAME##*-} + 1))
              umask 077
              cp "/secret/node-$number.toml" /etc/meridian/meridian.toml
              cp "/secret/node-$number.pem" /etc/meridian/node.pem
              cp "/secret/node-$number.key" /etc/meridian/node.key
              cp /secret/api.pem /secret/api.key /etc/meridian/
              cp /secret/ca.pem /secret/root.key /secret/signing.key /etc/meridian/
          volumeMounts:
            - name: secret
              mountPath: /secret
            - name: configuration
              mountPath: /etc/meridian
      containers:
        - name: meridian
          image: meridian:0.1.0
          args: ["server", "--config", "/etc/meridian/meridian.toml", "--log-format", "json"]
          ports:
            - name: api
              containerPort: 8101
            # Not a port of the service: it is for the kubelet and for monitoring.
            - name: health
              containerPort: 8102
            - name: cluster
              containerPort: 9101
          readinessProbe:
            httpGet:
              path: /ready
              port: health
            periodSeconds: 2
          # A node answers once it has read its state: ten seconds for a million keys, and minutes if
          # it has to rebuild them on a slow volume.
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
            failureThreshold: 6
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts:
            - name: data
              mountPath: /var/lib/meridian
            - name: configuration
              mountPath: /etc/meridian
      volumes:
        - name: secret
          secret:
            secretName: meridian
        - name: configuration
          emptyDir:
            medium: Memory
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests:
            storage: 20Gi
