{{- $values := deepCopy .Values.brokers }}
{{- /* As a default in values.yaml, this limit would be below the larger requests of users. */}}
{{- if eq (toString (dig "requests" "memory" "" ($values.resources | default dict))) "1Gi" }}
{{- $_ := set $values.resources "limits" (merge ($values.resources.limits | default dict) (dict "memory" "2Gi")) }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: ottla-broker
data:
  {{- range until (int $values.replicas) }}
  broker-{{ . }}.properties: | {{- include "ottla.broker.properties" (list $ .) | nindent 4 }}
  {{- end }}
  hosts: |
    {{- range until (int $values.replicas) }}
    broker-{{ . }}.broker
    {{- end }}
  in-sync: | {{- include "ottla.script" (list . "brokers.sh" "in-sync") | nindent 4 }}
  min-nodes: {{ include "ottla.minNodes" (list . "broker" $values) | quote }}
---
apiVersion: v1
kind: Service
metadata:
  name: broker
spec:
  clusterIP: None
  # Servers must find each other before they can become ready, and a broker that is catching up serves clients.
  publishNotReadyAddresses: true
  selector: {{- include "ottla.labels" "broker" | nindent 4 }}
  ports:
    - {name: kafka, port: 9092}
    - {name: http, port: 9180}
---
{{ include "ottla.budget" "broker" }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: broker
spec:
  serviceName: broker
  replicas: {{ $values.replicas }}
  podManagementPolicy: Parallel
  # Time for clients to reconnect before the next broker stops.
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "ottla.labels" "broker" | nindent 6 }}
  template:
    metadata:
      labels: {{- include "ottla.podLabels" (list "broker" $values) | nindent 8 }}
      # A checksum restarts the pods when their configuration changes.
      {{- $checksums := dict "checksum/config" (include "ottla.broker.properties" (list . 0) | sha256sum) }}
      {{- with $values.racks }}
      {{- $_ := set $checksums "checksum/racks" (join "," . | sha256sum) }}
      {{- end }}
      annotations: {{- include "ottla.podAnnotations" (list $checksums $values) | nindent 8 }}
    spec:
      terminationGracePeriodSeconds: 180
      {{- with (.Values.bucket).serviceAccount }}
      serviceAccountName: {{ . | quote }}
      {{- end }}
      automountServiceAccountToken: {{ .Values.brokers.mountServiceAccountToken | default false }}
      {{- include "ottla.pod" . | nindent 6 }}
      {{- include "ottla.placement" (list . "broker" $values) | nindent 6 }}
      containers:
        - name: broker
          args: ["broker", "--config", "/etc/ottla/$(POD).properties"]
          {{- with (.Values.bucket).secret }}
          envFrom:
            - secretRef: {name: {{ . | quote }}}
          {{- end }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: http, containerPort: 9180}
            {{- if .Values.external.domain }}
            - {name: external, containerPort: 9094}
            {{- end }}
          # A restart would not speed up recovery, so this probe waits for weeks.
          {{- include "ottla.health" 1000000 | nindent 10 }}
          # Not in the ConfigMap, which a rollback replaces while the pods run.
          readinessProbe:
            exec:
              command:
                - bash
                - -c
                - | {{- include "ottla.script" (list . "ready") | nindent 18 }}
            timeoutSeconds: 40
          {{- include "ottla.mounts" (list "broker" $values) | nindent 10 }}
          {{- include "ottla.container" (list . $values) | nindent 10 }}
      {{- include "ottla.volumes" (list "broker" $values) | nindent 6 }}
  {{- include "ottla.storage" $values | nindent 2 }}
