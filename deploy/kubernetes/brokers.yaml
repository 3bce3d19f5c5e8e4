# Three brokers. They need the secrets and config maps that make-secrets prints.
apiVersion: v1
kind: Service
metadata:
  name: broker
spec:
  clusterIP: None
  # Servers must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: ottla
    app.kubernetes.io/component: broker
  ports:
    - {name: kafka, port: 9092}
    - {name: http, port: 9180}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: broker
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: ottla
      app.kubernetes.io/component: broker
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: broker
spec:
  serviceName: broker
  replicas: 3
  podManagementPolicy: Parallel
  # Time for the replicas of a restarted broker to catch up before the next one stops.
  minReadySeconds: 60
  selector:
    matchLabels: &labels
      app.kubernetes.io/name: ottla
      app.kubernetes.io/component: broker
  template:
    metadata:
      labels: *labels
    spec:
      terminationGracePeriodSeconds: 180
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: *labels
      containers:
        - name: broker
          image: ottla
          args: ["broker", "--config", "/etc/ottla/$(POD).properties"]
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: http, containerPort: 9180}
          # Recovery after a crash, and the wait for the other servers, may take long.
          startupProbe:
            httpGet: {path: /health, port: http}
            periodSeconds: 5
            failureThreshold: 720
          livenessProbe:
            httpGet: {path: /health, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /ready, port: http}
            timeoutSeconds: 5
          resources:
            requests: {cpu: 250m, memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/ottla, readOnly: true}
            - {name: data, mountPath: /var/lib/ottla}
      volumes:
        - name: config
          projected:
            sources:
              # The config files read their secrets through the config provider "file".
              - configMap: {name: ottla-broker, optional: true}
              - secret: {name: ottla-broker}
            # Octal 0440.
            defaultMode: 288
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
