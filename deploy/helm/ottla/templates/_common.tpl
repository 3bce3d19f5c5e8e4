{{/* The labels of a component, which are also its selector. Takes the component's name. */}}
{{- define "ottla.labels" -}}
app.kubernetes.io/name: ottla
app.kubernetes.io/component: {{ . }}
{{- end }}

{{/*
The DNS name of a pod, in a config file. Takes a list: the component, and the pod's ordinal. The server fills in the namespace, so
that the plain manifests work in any.
*/}}
{{- define "ottla.host" -}}
{{ first . }}-{{ last . }}.{{ first . }}.${env:NAMESPACE}.svc
{{- end }}

{{/* The addresses of several pods, separated by commas. Takes a list: the component, the count and the port. */}}
{{- define "ottla.addresses" -}}
{{- range $ordinal := until (int (index . 1)) }}
{{- if $ordinal }},{{ end }}{{ include "ottla.host" (list (first $) $ordinal) }}:{{ last $ }}
{{- end }}
{{- end }}

{{/* The address on which servers listen. On Linux, that of IPv6 takes IPv4 too. Takes the root. */}}
{{- define "ottla.any" -}}
{{ if .Values.ipv6 }}[::]{{ else }}0.0.0.0{{ end }}
{{- end }}

{{/* The brokers that a client asks first. */}}
{{- define "ottla.bootstrap" -}}
{{ include "ottla.addresses" (list "broker" (min 3 .Values.brokers.replicas) 9092) }}
{{- end }}

{{- define "ottla.ensemble" -}}
{{ include "ottla.addresses" (list "coordinator" .Values.coordinators.replicas 2181) }}
{{- end }}

{{/* A user's keys as lines of a properties file. Takes a list: the keys, and the lines that the chart writes itself. */}}
{{- define "ottla.properties" -}}
{{- range $key, $value := first . }}
{{- if or (contains (printf "\n%s=" $key) (printf "\n%s" (last $))) (regexMatch "^(http\\.(ssl|tls)\\.|broker\\.id$|log\\.dir$)" $key) }}
{{- fail (printf "remove %s from config: the chart's addresses, secrets and probes depend on it" $key) }}
{{- end }}
{{- /* Helm reads whole numbers as floats. It would print a million as 1e+06, and has rounded those from 2^53 on. */}}
{{- if and (kindIs "float64" $value) (eq (floor $value) $value) }}
{{- if or (ge $value 9007199254740992.0) (le $value -9007199254740992.0) }}
{{- fail (printf "put the value of %s in quotes, or use --set-string: Helm rounds a number of this size" $key) }}
{{- end }}
{{- $value = int64 $value }}
{{- end }}
{{ $key }}={{ toString $value | replace "\\" "\\\\" | replace "\n" "\\n" }}
{{- end }}
{{- end }}

{{/* What all pods share. */}}
{{- define "ottla.pod" -}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* What all containers share. Takes a list: the root, and the component's values. */}}
{{- define "ottla.container" -}}
image: {{ required "set image to the one that you have built: see docs/operate/kubernetes.md#install" (first .).Values.image | quote }}
{{- with (first .).Values.imagePullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
env:
  - name: POD
    valueFrom:
      fieldRef: {fieldPath: metadata.name}
  - name: NAMESPACE
    valueFrom:
      fieldRef: {fieldPath: metadata.namespace}
resources: {{- toYaml (last .).resources | nindent 2 }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* Where a server's pods run. Takes a list: the component, and its values. */}}
{{- define "ottla.placement" -}}
topologySpreadConstraints:
{{- range (last .).spreadOver }}
  - maxSkew: 1
    topologyKey: {{ . }}
    whenUnsatisfiable: DoNotSchedule
    # Otherwise a tainted node, such as the control plane, counts as an empty one, and no other may take a second pod.
    nodeTaintsPolicy: Honor
    labelSelector:
      matchLabels: {{- include "ottla.labels" (first $) | nindent 8 }}
{{- else }} []
{{- end }}
{{- with (last .).nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with (last .).tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* A component's config files and secrets, in one directory. Takes the component's name. */}}
{{- define "ottla.volumes" -}}
volumes:
  - name: config
    projected:
      sources:
        - configMap: {name: ottla-{{ . }}}
        - secret: {name: ottla-{{ . }}}
      # Octal 0440.
      defaultMode: 288
{{- end }}

{{/* What the containers of brokers and coordinators share. */}}
{{- define "ottla.server" -}}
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
{{- end }}

{{/* Takes a server's values. */}}
{{- define "ottla.storage" -}}
volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      {{- with .storageClass }}
      storageClassName: {{ quote . }}
      {{- end }}
      resources:
        requests: {storage: {{ .storage }}}
{{- end }}

{{/* Takes the component's name. */}}
{{- define "ottla.budget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "ottla.labels" . | nindent 6 }}
{{- end }}
