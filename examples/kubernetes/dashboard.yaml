# The dashboard, and /metrics for Prometheus. See docs/operate/kubernetes.md.
apiVersion: v1
kind: Service
metadata:
  name: felixresp-dashboard
spec:
  selector: {app: felixresp-dashboard}
  ports:
    - {name: http, port: 8379}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: felixresp-dashboard
spec:
  # Sessions are in the pod's memory.
  replicas: 1
  selector:
    matchLabels: {app: felixresp-dashboard}
  template:
    metadata:
      labels: {app: felixresp-dashboard}
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 10
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: dashboard
          image: registry.example/felixresp:0.12.0
          # It has no password of its own. Behind an Ingress, add --public-url.
          # To autoscale with Prometheus, add --metrics-match for your queues.
          args: [web, "redis://felixresp:6379", "--listen=*"]
          ports:
            - {name: http, containerPort: 8379}
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # /live does not ask the server: the alert ServerDown needs this pod.
          startupProbe:
            httpGet: {path: /live, port: 8379}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 30
          readinessProbe:
            httpGet: {path: /live, port: 8379}
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /live, port: 8379}
            timeoutSeconds: 5
            failureThreshold: 6
