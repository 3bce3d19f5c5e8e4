# Generated from the Helm chart by deploy/helm/make-manifests. The pods need the secrets that make-secrets prints.
# Replace the image "ottla" by the one that you have built.
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: ottla-console
data:
  client.properties: |
    bootstrap.servers=broker-0.broker.${env:NAMESPACE}.svc:9092,broker-1.broker.${env:NAMESPACE}.svc:9092,broker-2.broker.${env:NAMESPACE}.svc:9092
    security.protocol=SASL_SSL
    ssl.truststore.type=PEM
    ssl.truststore.location=/etc/ottla/ca.pem
    sasl.mechanism=SCRAM-SHA-512
    config.providers=env
    coordinator.connect=coordinator-0.coordinator.${env:NAMESPACE}.svc:2181,coordinator-1.coordinator.${env:NAMESPACE}.svc:2181,coordinator-2.coordinator.${env:NAMESPACE}.svc:2181
    coordinator.ssl.enable=true
    coordinator.ssl.truststore.location=/etc/ottla/ca.pem
---
apiVersion: v1
kind: Service
metadata:
  name: console
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: ottla
    app.kubernetes.io/component: console
  ports:
    - {name: https, port: 9080}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: console
spec:
  # Sessions are kept in memory, so a second pod would not know them.
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: ottla
      app.kubernetes.io/component: console
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ottla
        app.kubernetes.io/component: console
      annotations:
        checksum/config: fde38ccfb8b2b2b12d09b349b489f85155619ec98b00470ba39719a274142d28
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: console
          args:
            - console
            - --command-config=/etc/ottla/client.properties
            - --listen=0.0.0.0:9080
            - --tls-key-store=/etc/ottla/server.pem
            - --host=console.$(NAMESPACE).svc
          ports:
            - {name: https, containerPort: 9080}
          livenessProbe:
            httpGet: {path: /health, port: https, scheme: HTTPS}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /health, port: https, scheme: HTTPS}
            timeoutSeconds: 5
          volumeMounts:
            - {name: config, mountPath: /etc/ottla, readOnly: true}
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
              cpu: 50m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      volumes:
        - name: config
          projected:
            sources:
              - configMap: {name: ottla-console}
              - secret: {name: ottla-console}
            # Octal 0440.
            defaultMode: 288
