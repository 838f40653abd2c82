# A group of three. Install.md in the manual explains the image and the secret, and says what has been tested.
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
          image: streamdiff:0.2.0
          command: [/bin/sh, -c]
          # The data is in a subdirectory, because the root of a volume may contain lost+found.
          args:
            - >-
              exec streamdiff serve --data-dir /data/streamdiff
              --listen 0.0.0.0:7400 --http 0.0.0.0:7401
              --node-id `expr ${HOSTNAME##*-} + 1`
              --peers 1=streamdiff-0.streamdiff:7400,2=streamdiff-1.streamdiff:7400,3=streamdiff-2.streamdiff:7400
              --tls-cert /tls/node.crt --tls-key /tls/node.key --tls-ca /tls/ca.crt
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
