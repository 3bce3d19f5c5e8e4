# Generated from the Helm chart by deploy/helm/make-manifests. The pods need the secrets that make-secrets prints.
# Replace the image "ottla" by the one that you have built.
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
apiVersion: v1
kind: ConfigMap
metadata:
  name: ottla-broker
data:
  broker-0.properties: |
    node.id=1
    log.dirs=/var/lib/ottla/broker-1
    listeners=SASL_SSL://0.0.0.0:9092
    advertised.listeners=SASL_SSL://broker-0.broker.${env:NAMESPACE}.svc:9092
    listener.security.protocol.map=SASL_SSL:SASL_SSL
    inter.broker.listener.name=SASL_SSL
    http.listen=0.0.0.0:9180
    ssl.keystore.type=PEM
    ssl.keystore.location=/etc/ottla/server.pem
    ssl.truststore.type=PEM
    ssl.truststore.location=/etc/ottla/ca.pem
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
    coordinator.connect=coordinator-0.coordinator.${env:NAMESPACE}.svc:2181,coordinator-1.coordinator.${env:NAMESPACE}.svc:2181,coordinator-2.coordinator.${env:NAMESPACE}.svc:2181
    coordinator.ssl.enable=true
    coordinator.ssl.truststore.location=/etc/ottla/ca.pem
    coordinator.user=broker
    config.providers=env,file
    config.providers.env.param.allowlist.pattern=NAMESPACE
    config.providers.file.param.allowed.paths=/etc/ottla/broker.secrets
    coordinator.password=${file:/etc/ottla/broker.secrets:coordinator.password}
    sasl.scram.initial.users=${file:/etc/ottla/broker.secrets:sasl.scram.initial.users}
    delegation.token.secret.key=${file:/etc/ottla/broker.secrets:delegation.token.secret.key}
    http.auth.token=${file:/etc/ottla/broker.secrets:http.auth.token}
    cluster.healing=plan
    default.replication.factor=3
    min.insync.replicas=2
    sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256
    super.users=User:admin
  broker-1.properties: |
    node.id=2
    log.dirs=/var/lib/ottla/broker-2
    listeners=SASL_SSL://0.0.0.0:9092
    advertised.listeners=SASL_SSL://broker-1.broker.${env:NAMESPACE}.svc:9092
    listener.security.protocol.map=SASL_SSL:SASL_SSL
    inter.broker.listener.name=SASL_SSL
    http.listen=0.0.0.0:9180
    ssl.keystore.type=PEM
    ssl.keystore.location=/etc/ottla/server.pem
    ssl.truststore.type=PEM
    ssl.truststore.location=/etc/ottla/ca.pem
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
    coordinator.connect=coordinator-0.coordinator.${env:NAMESPACE}.svc:2181,coordinator-1.coordinator.${env:NAMESPACE}.svc:2181,coordinator-2.coordinator.${env:NAMESPACE}.svc:2181
    coordinator.ssl.enable=true
    coordinator.ssl.truststore.location=/etc/ottla/ca.pem
    coordinator.user=broker
    config.providers=env,file
    config.providers.env.param.allowlist.pattern=NAMESPACE
    config.providers.file.param.allowed.paths=/etc/ottla/broker.secrets
    coordinator.password=${file:/etc/ottla/broker.secrets:coordinator.password}
    sasl.scram.initial.users=${file:/etc/ottla/broker.secrets:sasl.scram.initial.users}
    delegation.token.secret.key=${file:/etc/ottla/broker.secrets:delegation.token.secret.key}
    http.auth.token=${file:/etc/ottla/broker.secrets:http.auth.token}
    cluster.healing=plan
    default.replication.factor=3
    min.insync.replicas=2
    sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256
    super.users=User:admin
  broker-2.properties: |
    node.id=3
    log.dirs=/var/lib/ottla/broker-3
    listeners=SASL_SSL://0.0.0.0:9092
    advertised.listeners=SASL_SSL://broker-2.broker.${env:NAMESPACE}.svc:9092
    listener.security.protocol.map=SASL_SSL:SASL_SSL
    inter.broker.listener.name=SASL_SSL
    http.listen=0.0.0.0:9180
    ssl.keystore.type=PEM
    ssl.keystore.location=/etc/ottla/server.pem
    ssl.truststore.type=PEM
    ssl.truststore.location=/etc/ottla/ca.pem
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
    coordinator.connect=coordinator-0.coordinator.${env:NAMESPACE}.svc:2181,coordinator-1.coordinator.${env:NAMESPACE}.svc:2181,coordinator-2.coordinator.${env:NAMESPACE}.svc:2181
    coordinator.ssl.enable=true
    coordinator.ssl.truststore.location=/etc/ottla/ca.pem
    coordinator.user=broker
    config.providers=env,file
    config.providers.env.param.allowlist.pattern=NAMESPACE
    config.providers.file.param.allowed.paths=/etc/ottla/broker.secrets
    coordinator.password=${file:/etc/ottla/broker.secrets:coordinator.password}
    sasl.scram.initial.users=${file:/etc/ottla/broker.secrets:sasl.scram.initial.users}
    delegation.token.secret.key=${file:/etc/ottla/broker.secrets:delegation.token.secret.key}
    http.auth.token=${file:/etc/ottla/broker.secrets:http.auth.token}
    cluster.healing=plan
    default.replication.factor=3
    min.insync.replicas=2
    sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256
    super.users=User:admin
  hosts: |
    broker-0.broker
    broker-1.broker
    broker-2.broker
  in-sync: |
    set -u
    leaving=()
    fail() { echo "$1" && exit 1; }
    get() { # HOST PATH
        local host=${1/%.broker/.broker.$NAMESPACE.svc}
        printf 'GET %s HTTP/1.1\r\nHost: %s\r\nAuthorization: Bearer %s\r\nConnection: close\r\n\r\n' "$2" "$host" "$token" |
            timeout 10 bash -c 'exec 3<>"/dev/tcp/$0/9180" && cat >&3 && exec cat <&3' "$host" 2>/dev/null
    }
    figures() { # HOST…
        for host; do
            get "$host" /metrics | awk -v host="$host" '
                sub(/^ottla_broker_/, "") { value[$1] = $2 + 0 }
                END {
                    if (!value["registered"] || !("offline_partitions" in value)) print host
                    else print host, value["brokers"], value["partitions"], value["under_replicated_partitions"], value["offline_partitions"]
                }' &
        done
        wait
    }
    check_partitions() { # HOST…
        local host live replicas under_replicated offline answered=0 most_live=1
        silent=()
        while read -r host live replicas under_replicated offline; do
            [ -n "$live" ] || { silent+=("$host") && continue; }
            if [ "$replicas" != 0 ] && [[ " ${leaving[*]} " = *" $host "* ]]; then
                fail "${host%.broker} (broker ID $((${host//[^0-9]/} + 1))) still holds replicas ($replicas)"
            fi
            [ "$under_replicated $offline" = "0 0" ] ||
                fail "$host reports: under_replicated_partitions $under_replicated, offline_partitions $offline"
            answered=$((answered + 1)) most_live=$((live > most_live ? live : most_live))
        done < <(figures "$@")
        [ "$answered" -ge "$most_live" ] || fail "no metrics from ${silent[*]:-a broker that the chart does not list}"
    }
    require_in_sync() { # HOST…
        check_partitions "$@"
        [ ${#silent[@]} = 0 ] || { sleep 5 && check_partitions "$@"; }
    }
    token=$(sed -n 's/^http\.auth\.token=//p' "$1")
    [[ $(get "$2" /ready) = "HTTP/1.1 200 "* ]] || fail "this broker is not ready"
    mapfile -t hosts <"$3" || exit
    require_in_sync "${hosts[@]}"
  min-nodes: "1"
---
apiVersion: v1
kind: Service
metadata:
  name: broker
spec:
  clusterIP: None
  # Servers must find each other before they can become ready, and a broker that is catching up serves clients.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: ottla
    app.kubernetes.io/component: broker
  ports:
    - {name: kafka, port: 9092}
    - {name: http, port: 9180}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: broker
spec:
  serviceName: broker
  replicas: 3
  podManagementPolicy: Parallel
  # Time for clients to reconnect before the next broker stops.
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: ottla
      app.kubernetes.io/component: broker
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ottla
        app.kubernetes.io/component: broker
      # A checksum restarts the pods when their configuration changes.
      annotations:
        checksum/config: 1e789885d293887c3f2a82404658be1883c75f88e414c35036beb7b77938d5c8
    spec:
      terminationGracePeriodSeconds: 180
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
              app.kubernetes.io/component: broker
      containers:
        - name: broker
          args: ["broker", "--config", "/etc/ottla/$(POD).properties"]
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: http, containerPort: 9180}
          # A restart would not speed up recovery, so this probe waits for weeks.
          startupProbe:
            httpGet: {path: /health, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 1000000
          livenessProbe:
            httpGet: {path: /health, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          # Not in the ConfigMap, which a rollback replaces while the pods run.
          readinessProbe:
            exec:
              command:
                - bash
                - -c
                - |
                  read -ra first_process </proc/1/stat
                  passed=/dev/shm/in-sync-${first_process[21]}
                  if [ ! -e "$passed" ]; then
                      bash /etc/ottla/in-sync /etc/ottla/broker.secrets 127.0.0.1 /etc/ottla/hosts && : >"$passed"
                      exit
                  fi
                  exec 3<>/dev/tcp/127.0.0.1/9180 || exit
                  printf 'GET /ready HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n' >&3
                  read -r -t 5 _ status _ <&3
                  [ "$status" = 200 ] || { echo "this broker is not ready" && exit 1; }
            timeoutSeconds: 40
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
            limits:
              memory: 2Gi
            requests:
              cpu: 250m
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      volumes:
        - name: config
          projected:
            sources:
              - configMap: {name: ottla-broker}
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
