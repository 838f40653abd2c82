# A web server whose files `deploy` keeps current. "Run deploy as a sidecar" in the manual's Install.md explains the secret.
apiVersion: v1
kind: ConfigMap
metadata:
  name: site
data:
  default.conf: |
    server {
      listen 8080;
      # A redirect must not name this port or scheme, which visitors behind an Ingress cannot reach.
      absolute_redirect off;
      root /deploy/site/current;
    }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: site
spec:
  replicas: 2
  selector:
    matchLabels: {app: site}
  template:
    metadata:
      labels: {app: site}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532}
      # With this restart policy, an init container goes on running. The others start once its startup probe has passed.
      initContainers:
        - name: deploy
          image: streamdiff:0.11.0
          restartPolicy: Always
          args: [deploy, site, /deploy/site, --token-file, /token/token]
          # The first download may take up to an hour.
          startupProbe:
            exec:
              command: [test, -d, /deploy/site/current]
            periodSeconds: 1
            failureThreshold: 3600
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: deploy, mountPath: /deploy}
            - {name: token, mountPath: /token, readOnly: true}
      containers:
        - name: web
          image: nginxinc/nginx-unprivileged:stable
          ports:
            - {name: http, containerPort: 8080}
          volumeMounts:
            # A mount of `current` alone would stay on one tree.
            - {name: deploy, mountPath: /deploy, readOnly: true}
            - {name: settings, mountPath: /etc/nginx/conf.d, readOnly: true}
      volumes:
        - name: deploy
          emptyDir: {}
        - name: token
          secret: {secretName: site-token, defaultMode: 0440}
        - name: settings
          configMap: {name: site}
