# TLS, authentication and ACLs are always on. Their secrets come from deploy/kubernetes/make-secrets; see docs/operate/kubernetes.md.

# Required: the image that you have built from deploy/container/Containerfile, with its registry and tag.
image: ""
# Always, IfNotPresent or Never. Empty for Kubernetes' choice, which is Always for the tag "latest" and for no tag.
imagePullPolicy: ""
imagePullSecrets: []
# Listen on [::] instead of 0.0.0.0. Only images up to 0.3.0 need that for pods with IPv6 addresses.
ipv6: false
# Brokers, and likewise coordinators, share a node only if there are this many nodes. Set 1 for a test on a single node. With 0, "helm install"
# takes 3 for a cluster without volumes, an upgrade keeps the number, and otherwise it is 1. Needs Kubernetes 1.28.
minNodes: 0
# Whether the pods run as the user and fsGroup 10001. Set false where the platform assigns both, as OpenShift does.
fixedUser: true
# Keys that replace or add to those of every pod's securityContext, such as runAsUser and fsGroup.
podSecurityContext: {}

coordinators:
  # 1, 3 or 5. Choose before the first installation: the ensemble's log decides who belongs to it afterwards.
  replicas: 3
  storage: 5Gi
  # Empty for the cluster's default class.
  storageClass: ""
  resources:
    requests: {cpu: 250m, memory: 128Mi}
  # Pods are spread evenly over the values of these node labels. Add topology.kubernetes.io/zone for zones.
  spreadOver: [kubernetes.io/hostname]
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  podLabels: {}
  podAnnotations: {}
  # Further volumes, such as a secret with a keytab. Mount them outside of /etc/ottla and /var/lib/ottla.
  extraVolumes: []
  extraVolumeMounts: []
  # Further keys of coordinator.properties.
  config: {}

brokers:
  # Drain the last brokers before you lower it: see docs/operate/kubernetes.md#grow-and-shrink.
  replicas: 3
  storage: 100Gi
  storageClass: ""
  # A broker sizes its buffers by its memory limit, or else by the node's memory. With this request and no limit of yours, the
  # limit is 2Gi. If you change the request, set a limit of about twice as much.
  resources:
    requests: {cpu: 250m, memory: 1Gi}
  spreadOver: [kubernetes.io/hostname]
  # The zone of each pod, from broker-0 on. It becomes broker.rack. Without it, two replicas of a partition may share a zone.
  racks: []
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  podLabels: {}
  podAnnotations: {}
  extraVolumes: []
  extraVolumeMounts: []
  # Whether the brokers get a token for the API server, with which they fetch the keys that sign the tokens of service accounts.
  mountServiceAccountToken: false
  # Further keys of broker.properties, such as "num.partitions: 6". Numbers of 16 digits or more may need quotes.
  config: {}

# A bucket in S3, for tiered storage and the backup of the whole cluster.
bucket:
  # s3://BUCKET/PREFIX; empty for none.
  url: ""
  # amazon, or the URL of another server.
  endpoint: ""
  region: us-east-1
  # environment (keys in the secret), web-identity or container (by the service account), or instance.
  credentials: ""
  # A secret whose keys become the brokers' variables: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and
  # OTTLA_BROKER_BUCKET_BACKUP_PASSWORD to have users and tokens backed up. Keep a copy outside of this cluster.
  secret: ""
  serviceAccount: ""

# A second listener for clients outside of Kubernetes, with a service for each broker.
external:
  # Broker pod N advertises broker-N.DOMAIN. Empty for no access from outside, whatever the other values say.
  domain: ""
  # LoadBalancer, with port 9094, or NodePort, with the port firstNodePort + N.
  type: LoadBalancer
  firstNodePort: 30094
  # The networks that a load balancer accepts; empty for all.
  sourceRanges: []
  # Whether a load balancer also gets node ports, to which sourceRanges does not apply. Some providers need them.
  loadBalancerNodePorts: true
  # Local lets the brokers see their clients' addresses, if the load balancer keeps them. With Cluster they see those of nodes.
  trafficPolicy: Cluster
  annotations: {}

# The web console, over HTTPS. People sign in with their cluster credentials.
console:
  enabled: true
  allowChanges: false
  # The name under which browsers reach it, besides localhost and console.NAMESPACE.svc.
  host: ""
  serviceType: ClusterIP
  # With LoadBalancer: the networks that it accepts; empty for all. external.sourceRanges is only for the brokers.
  sourceRanges: []
  resources:
    requests: {cpu: 50m, memory: 128Mi}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  podLabels: {}
  podAnnotations: {}
  extraVolumes: []
  extraVolumeMounts: []

monitoring:
  # A PodMonitor and a PrometheusRule with the alerts. They need the Prometheus Operator.
  prometheusOperator: false
  # The labels by which your Prometheus selects them.
  labels: {}
  # A ConfigMap with the dashboards, labelled for Grafana's sidecar.
  dashboards: false
