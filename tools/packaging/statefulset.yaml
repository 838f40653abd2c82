# A group of three. "Run on Kubernetes" in the manual explains the secret, and how to replace a volume or add members.
# For clients in other namespaces, use full names in --peers and in the members' certificate.
apiVersion: v1
kind: Service
metadata:
  name: streamdiff
spec:
  clusterIP: None
  # Members have to find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: {app: streamdiff}
  ports:
    - {name: grpc, port: 7400}
    - {name: http, port: 7401}
---
# For clients: it leaves out members that are not ready, such as one that waits to be added.
apiVersion: v1
kind: Service
metadata:
  name: streamdiff-client
spec:
  selector: {app: streamdiff}
  ports:
    - {name: grpc, port: 7400}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: streamdiff
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: streamdiff}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: streamdiff
spec:
  serviceName: streamdiff
  replicas: 3
  # A new group forms only when all its members run.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {app: streamdiff}
  template:
    metadata:
      labels: {app: streamdiff}
    spec:
      # On SIGTERM a leader hands over and drains, which takes at most 60 s.
      terminationGracePeriodSeconds: 70
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: streamdiff}
      containers:
        - name: streamdiff
          image: streamdiff:0.11.0
          command: [/bin/sh, -c]
          # --peers lists the founding members only. Keep it as it is when the group grows.
          args:
            - >-
              exec streamdiff serve --data-dir /data/streamdiff
              --listen 0.0.0.0:7400 --http 0.0.0.0:7401
              --node-id `expr ${HOSTNAME##*-} + 1`
              --peers 1=streamdiff-0.streamdiff:7400,2=streamdiff-1.streamdiff:7400,3=streamdiff-2.streamdiff:7400
              --join
          # The server reads these, and so does `kubectl exec POD -- streamdiff status`.
          env:
            - {name: STREAMDIFF_TLS_CERT, value: /tls/node.crt}
            - {name: STREAMDIFF_TLS_KEY, value: /tls/node.key}
            - {name: STREAMDIFF_TLS_CA, value: /tls/ca.crt}
          ports:
            - {name: grpc, containerPort: 7400}
            - {name: http, containerPort: 7401}
          startupProbe:
            httpGet: {path: /livez, port: http, scheme: HTTPS}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: HTTPS}
            timeoutSeconds: 10
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: HTTPS}
            periodSeconds: 2
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tls, mountPath: /tls, readOnly: true}
            - {name: tmp, mountPath: /var/tmp}
      volumes:
        - name: tls
          secret: {secretName: streamdiff-tls, defaultMode: 0440}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
---
# An idle pod for operator commands. The members do not hold an operator's key, and only a pod can reach the leader by its name.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: streamdiff-admin
spec:
  selector:
    matchLabels: {app: streamdiff-admin}
  template:
    metadata:
      labels: {app: streamdiff-admin}
    spec:
      terminationGracePeriodSeconds: 1
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532}
      containers:
        - name: admin
          image: streamdiff:0.11.0
          command: [sleep, infinity]
          env:
            - {name: STREAMDIFF_SERVER, value: "streamdiff-client:7400"}
            - {name: STREAMDIFF_TLS_CERT, value: /tls/admin.crt}
            - {name: STREAMDIFF_TLS_KEY, value: /tls/admin.key}
            - {name: STREAMDIFF_TLS_CA, value: /tls/ca.crt}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: tls, mountPath: /tls, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: streamdiff-admin, defaultMode: 0440}
