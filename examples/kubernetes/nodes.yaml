# Three nodes with eight shards over PostgreSQL. See docs/operate/kubernetes.md.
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
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: felixresp
spec:
  # A shard is on two nodes.
  maxUnavailable: 1
  selector:
    matchLabels: {app: felixresp}
---
# A StatefulSet, because the shards' placement follows the pods' names.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: felixresp
spec:
  serviceName: felixresp-headless
  replicas: 3
  # All start at once. An update still replaces one at a time.
  podManagementPolicy: Parallel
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
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: felixresp}
      volumes:
        - {name: data, emptyDir: {}}
        - {name: tmp, emptyDir: {}}
      containers:
        - name: felixresp
          image: registry.example/felixresp:0.12.0
          # The default number of routers follows the machine's cores, not the pod's.
          args: [--shards=8, --routers=1, --redirect-port=7000]
          env:
            # For each shard. While a node is away, the others hold all eight.
            - {name: FELIX_CACHE_MAX_BYTES, value: 64mb}
            - {name: FELIX_MAXMEMORY, value: 128mb}
            - {name: FELIX_MAXMEMORY_EXPIRE_RESULTS, value: "yes"}
            - name: FELIX_NODE_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: FELIX_ANNOUNCE_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
            - name: FELIX_STORE
              valueFrom:
                secretKeyRef: {name: felixresp, key: store}
            - name: FELIX_REQUIREPASS
              valueFrom:
                secretKeyRef: {name: felixresp, key: password}
          ports:
            - {name: redis, containerPort: 6379}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
          resources:
            requests: {cpu: "3", memory: 4Gi}
            # The alert LittleMemory fires near it.
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          lifecycle:
            # The Service sends new connections here for a moment after the deletion,
            # and the pod that was replaced before needs time to get its shards back.
            # Not minReadySeconds: a drain ignores it, and with Parallel so may an update.
            preStop:
              exec: {command: [sleep, "13"]}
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
