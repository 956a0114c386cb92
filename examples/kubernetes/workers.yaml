# Workers for examples/fastapi_shop. See docs/operate/kubernetes.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop-workers
spec:
  # No replicas here: applying the file again would undo KEDA's scaling.
  selector:
    matchLabels: {app: shop-workers}
  template:
    metadata:
      labels: {app: shop-workers}
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      # 10 seconds more than --drain-timeout.
      terminationGracePeriodSeconds: 35
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      volumes:
        - {name: tmp, emptyDir: {}}
      containers:
        - name: worker
          # Your application, with felixresp[tasks].
          image: registry.example/shop:1
          command: [felixresp, worker, "shop:tasks"]
          # * is IPv4 and IPv6.
          args: [--concurrency=8, --drain-timeout=25, --oom-guard, "--http=*:9400"]
          env:
            - name: QUEUE_PASSWORD
              valueFrom:
                secretKeyRef: {name: felixresp, key: password}
            - {name: REDIS_URL, value: "redis://:$(QUEUE_PASSWORD)@felixresp:6379"}
          ports:
            - {name: http, containerPort: 9400}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
          resources:
            requests: {cpu: "1", memory: 256Mi}
            # --oom-guard kills the largest process at 95% of this.
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          startupProbe:
            httpGet: {path: /live, port: 9400}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 30
          readinessProbe:
            httpGet: {path: /health, port: 9400}
            periodSeconds: 3
            timeoutSeconds: 5
          # Not /health, which also fails while the server is down.
          livenessProbe:
            httpGet: {path: /live, port: 9400}
            timeoutSeconds: 5
