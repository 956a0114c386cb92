# One server with a volume. See docs/operate/kubernetes.md.
apiVersion: v1
kind: Service
metadata:
  name: felixresp
spec:
  selector: {app: felixresp}
  ports:
    - {name: redis, port: 6379}
---
# It gives each pod a DNS name, also while it loads. Clients use the Service above.
apiVersion: v1
kind: Service
metadata:
  name: felixresp-headless
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: felixresp}
  ports:
    - {name: redis, port: 6379}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: felixresp
spec:
  serviceName: felixresp-headless
  # A second replica would be another server, with other data.
  replicas: 1
  selector:
    matchLabels: {app: felixresp}
  template:
    metadata:
      labels: {app: felixresp}
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      # A graceful shutdown saves the data, or hands the shards over.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
      volumes:
        - {name: tmp, emptyDir: {}}
      containers:
        - name: felixresp
          image: registry.example/felixresp:0.12.0
          env:
            # The volume's root may hold lost+found.
            - {name: FELIX_DIR, value: /data/felixresp}
            # A quarter of the memory below: the cache and checkpoints need room too.
            - {name: FELIX_MAXMEMORY, value: 256mb}
            - {name: FELIX_MAXMEMORY_EXPIRE_RESULTS, value: "yes"}
            - name: FELIX_REQUIREPASS
              valueFrom:
                secretKeyRef: {name: felixresp, key: password}
          ports:
            - {name: redis, containerPort: 6379}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
          resources:
            requests: {cpu: "1", memory: 1Gi}
            # The alert LittleMemory fires near it.
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # Liveness passes while the data loads, so only the start of Python is allowed for.
          startupProbe:
            exec: {command: [felixresp, ping, --live]}
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 30
          readinessProbe:
            exec: {command: [felixresp, ping, --ready]}
            periodSeconds: 3
            timeoutSeconds: 10
          # Two minutes, which must be more than the longest command and primary-lease-ms.
          livenessProbe:
            exec: {command: [felixresp, ping, --live]}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
