# Generated from the Helm chart by deploy/helm/make-manifests. The pods need the secrets that make-secrets prints.
# Replace the image "ottla" by the one that you have built.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: coordinator
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: ottla
      app.kubernetes.io/component: coordinator
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: ottla-coordinator
data:
  coordinator-0.properties: |
    id=1
    data.dir=/var/lib/ottla/coordinator-1
    members=1=coordinator-0.coordinator.${env:NAMESPACE}.svc:2888;coordinator-0.coordinator.${env:NAMESPACE}.svc:2181,2=coordinator-1.coordinator.${env:NAMESPACE}.svc:2888;coordinator-1.coordinator.${env:NAMESPACE}.svc:2181,3=coordinator-2.coordinator.${env:NAMESPACE}.svc:2888;coordinator-2.coordinator.${env:NAMESPACE}.svc:2181
    listen=
    tls.listen=0.0.0.0:2181
    peer.listen=0.0.0.0:2888
    http.listen=0.0.0.0:9181
    tls.key.store=/etc/ottla/server.pem
    tls.trust.store=/etc/ottla/ca.pem
    tls.client.auth=none
    peer.tls=true
    auth.required=digest
    config.providers=env,file
    config.providers.env.param.allowlist.pattern=NAMESPACE
    config.providers.file.param.allowed.paths=/etc/ottla/coordinator.secrets
    auth.digests=${file:/etc/ottla/coordinator.secrets:auth.digests}
    super.digest=${file:/etc/ottla/coordinator.secrets:super.digest}
    peer.key=${file:/etc/ottla/coordinator.secrets:peer.key}
    http.auth.token=${file:/etc/ottla/coordinator.secrets:http.auth.token}
  coordinator-1.properties: |
    id=2
    data.dir=/var/lib/ottla/coordinator-2
    members=1=coordinator-0.coordinator.${env:NAMESPACE}.svc:2888;coordinator-0.coordinator.${env:NAMESPACE}.svc:2181,2=coordinator-1.coordinator.${env:NAMESPACE}.svc:2888;coordinator-1.coordinator.${env:NAMESPACE}.svc:2181,3=coordinator-2.coordinator.${env:NAMESPACE}.svc:2888;coordinator-2.coordinator.${env:NAMESPACE}.svc:2181
    listen=
    tls.listen=0.0.0.0:2181
    peer.listen=0.0.0.0:2888
    http.listen=0.0.0.0:9181
    tls.key.store=/etc/ottla/server.pem
    tls.trust.store=/etc/ottla/ca.pem
    tls.client.auth=none
    peer.tls=true
    auth.required=digest
    config.providers=env,file
    config.providers.env.param.allowlist.pattern=NAMESPACE
    config.providers.file.param.allowed.paths=/etc/ottla/coordinator.secrets
    auth.digests=${file:/etc/ottla/coordinator.secrets:auth.digests}
    super.digest=${file:/etc/ottla/coordinator.secrets:super.digest}
    peer.key=${file:/etc/ottla/coordinator.secrets:peer.key}
    http.auth.token=${file:/etc/ottla/coordinator.secrets:http.auth.token}
  coordinator-2.properties: |
    id=3
    data.dir=/var/lib/ottla/coordinator-3
    members=1=coordinator-0.coordinator.${env:NAMESPACE}.svc:2888;coordinator-0.coordinator.${env:NAMESPACE}.svc:2181,2=coordinator-1.coordinator.${env:NAMESPACE}.svc:2888;coordinator-1.coordinator.${env:NAMESPACE}.svc:2181,3=coordinator-2.coordinator.${env:NAMESPACE}.svc:2888;coordinator-2.coordinator.${env:NAMESPACE}.svc:2181
    listen=
    tls.listen=0.0.0.0:2181
    peer.listen=0.0.0.0:2888
    http.listen=0.0.0.0:9181
    tls.key.store=/etc/ottla/server.pem
    tls.trust.store=/etc/ottla/ca.pem
    tls.client.auth=none
    peer.tls=true
    auth.required=digest
    config.providers=env,file
    config.providers.env.param.allowlist.pattern=NAMESPACE
    config.providers.file.param.allowed.paths=/etc/ottla/coordinator.secrets
    auth.digests=${file:/etc/ottla/coordinator.secrets:auth.digests}
    super.digest=${file:/etc/ottla/coordinator.secrets:super.digest}
    peer.key=${file:/etc/ottla/coordinator.secrets:peer.key}
    http.auth.token=${file:/etc/ottla/coordinator.secrets:http.auth.token}
  min-nodes: "1"
---
apiVersion: v1
kind: Service
metadata:
  name: coordinator
spec:
  clusterIP: None
  # Servers must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: ottla
    app.kubernetes.io/component: coordinator
  ports:
    - {name: client, port: 2181}
    - {name: peer, port: 2888}
    - {name: http, port: 9181}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: coordinator
spec:
  serviceName: coordinator
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: ottla
      app.kubernetes.io/component: coordinator
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ottla
        app.kubernetes.io/component: coordinator
      # The checksum restarts the pods when their configuration changes.
      annotations:
        checksum/config: 1c446bf652973c4df85112141335ae220ed0895342b9797c298baf9a2c3892bb
    spec:
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          # Otherwise a tainted node, such as the control plane, counts as an empty one, and no other may take a second pod.
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: ottla
              app.kubernetes.io/component: coordinator
      containers:
        - name: coordinator
          args: ["coordinator", "serve", "--config", "/etc/ottla/$(POD).properties"]
          ports:
            - {name: client, containerPort: 2181}
            - {name: peer, containerPort: 2888}
            - {name: http, containerPort: 9181}
          # Recovery after a crash may take long.
          startupProbe:
            httpGet: {path: /health, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 720
          livenessProbe:
            httpGet: {path: /health, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /ready, port: http}
            timeoutSeconds: 5
          volumeMounts:
            - {name: config, mountPath: /etc/ottla, readOnly: true}
            - {name: data, mountPath: /var/lib/ottla}
          image: "ottla"
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
          resources:
            requests:
              cpu: 250m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      volumes:
        - name: config
          projected:
            sources:
              - configMap: {name: ottla-coordinator}
              - secret: {name: ottla-coordinator}
            # Octal 0440.
            defaultMode: 288
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 5Gi}
