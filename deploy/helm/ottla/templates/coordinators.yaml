{{- $values := .Values.coordinators }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace "coordinator" }}
{{- if and .spec.replicas (ne (int .spec.replicas) (int $values.replicas)) }}
{{- fail (printf "keep coordinators.replicas at %v: new pods would not join the ensemble, and fewer may be no majority. If the volumes were made for another number, delete the StatefulSet \"coordinator\", which keeps them, and upgrade with that number" .spec.replicas) }}
{{- end }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: ottla-coordinator
data:
  {{- range until (int $values.replicas) }}
  coordinator-{{ . }}.properties: | {{- include "ottla.coordinator.properties" (list $ .) | nindent 4 }}
  {{- end }}
  min-nodes: {{ include "ottla.minNodes" (list . "coordinator" $values) | quote }}
---
apiVersion: v1
kind: Service
metadata:
  name: coordinator
spec:
  clusterIP: None
  # Servers must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector: {{- include "ottla.labels" "coordinator" | nindent 4 }}
  ports:
    - {name: client, port: 2181}
    - {name: peer, port: 2888}
    - {name: http, port: 9181}
---
{{ include "ottla.budget" "coordinator" }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: coordinator
spec:
  serviceName: coordinator
  replicas: {{ $values.replicas }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "ottla.labels" "coordinator" | nindent 6 }}
  template:
    metadata:
      labels: {{- include "ottla.podLabels" (list "coordinator" $values) | nindent 8 }}
      # The checksum restarts the pods when their configuration changes.
      {{- $checksums := dict "checksum/config" (include "ottla.coordinator.properties" (list . 0) | sha256sum) }}
      annotations: {{- include "ottla.podAnnotations" (list $checksums $values) | nindent 8 }}
    spec:
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      {{- include "ottla.pod" . | nindent 6 }}
      {{- include "ottla.placement" (list . "coordinator" $values) | nindent 6 }}
      containers:
        - name: coordinator
          args: ["coordinator", "serve", "--config", "/etc/ottla/$(POD).properties"]
          ports:
            - {name: client, containerPort: 2181}
            - {name: peer, containerPort: 2888}
            - {name: http, containerPort: 9181}
          # Recovery after a crash may take long.
          {{- include "ottla.health" 720 | nindent 10 }}
          readinessProbe:
            httpGet: {path: /ready, port: http}
            timeoutSeconds: 5
          {{- include "ottla.mounts" (list "coordinator" $values) | nindent 10 }}
          {{- include "ottla.container" (list . $values) | nindent 10 }}
      {{- include "ottla.volumes" (list "coordinator" $values) | nindent 6 }}
  {{- include "ottla.storage" $values | nindent 2 }}
