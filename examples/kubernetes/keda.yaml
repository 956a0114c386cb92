# Scales the workers of workers.yaml by their backlog. See docs/operate/kubernetes.md.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: shop-workers
spec:
  scaleTargetRef:
    name: shop-workers
  # Not 0: the backlog does not count running jobs.
  minReplicaCount: 1
  maxReplicaCount: 20
  triggers:
    - type: redis-streams
      metadata:
        # KEDA runs in another namespace, so name that of the Service.
        address: felixresp.default.svc.cluster.local:6379
        passwordFromEnv: QUEUE_PASSWORD
        stream: invoices
        consumerGroup: workers
        # Waiting jobs for each pod.
        lagCount: "16"
        # From zero replicas, KEDA starts a pod when more jobs than this wait.
        activationLagCount: "0"
