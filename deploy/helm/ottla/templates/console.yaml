{{- $values := .Values.console }}
{{- if $values.enabled -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: ottla-console
data:
  client.properties: | {{- include "ottla.console.properties" . | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  name: console
spec:
  type: {{ $values.serviceType }}
  {{- with $values.sourceRanges }}
  {{- if ne $values.serviceType "LoadBalancer" }}{{ fail "console.sourceRanges needs console.serviceType=LoadBalancer" }}{{ end }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  selector: {{- include "ottla.labels" "console" | nindent 4 }}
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
    matchLabels: {{- include "ottla.labels" "console" | nindent 6 }}
  template:
    metadata:
      labels: {{- include "ottla.podLabels" (list "console" $values) | nindent 8 }}
      {{- $checksums := dict "checksum/config" (include "ottla.console.properties" . | sha256sum) }}
      annotations: {{- include "ottla.podAnnotations" (list $checksums $values) | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      {{- include "ottla.pod" . | nindent 6 }}
      {{- with include "ottla.scheduling" $values }}{{ trim . | nindent 6 }}{{ end }}
      containers:
        - name: console
          args:
            - console
            - --command-config=/etc/ottla/client.properties
            - --listen={{ include "ottla.any" . }}:9080
            - --tls-key-store=/etc/ottla/server.pem
            - --host=console.$(NAMESPACE).svc
            {{- with $values.host }}
            - --host={{ . }}
            {{- end }}
            {{- if $values.allowChanges }}
            - --allow-changes
            {{- end }}
          ports:
            - {name: https, containerPort: 9080}
          livenessProbe:
            httpGet: {path: /health, port: https, scheme: HTTPS}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /health, port: https, scheme: HTTPS}
            timeoutSeconds: 5
          {{- include "ottla.mounts" (list "console" $values) | nindent 10 }}
          {{- include "ottla.container" (list . $values) | nindent 10 }}
      {{- include "ottla.volumes" (list "console" $values) | nindent 6 }}
{{- end }}
