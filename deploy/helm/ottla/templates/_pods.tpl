{{/* The parts of a pod's template. */}}

{{/* Takes a list: the component, and its values. */}}
{{- define "ottla.podLabels" -}}
{{- $own := include "ottla.labels" (first .) }}
{{- $own }}
{{- with (last .).podLabels }}
{{- range $key, $_ := . }}
{{- if hasKey (fromYaml $own) $key }}{{ fail (printf "remove %s from podLabels: the chart selects its pods by it" $key) }}{{ end }}
{{- end }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* Takes a list: the chart's own annotations, and the component's values. */}}
{{- define "ottla.podAnnotations" -}}
{{- $given := (last .).podAnnotations | default dict }}
{{- range $key, $_ := first . }}
{{- if hasKey $given $key }}{{ fail (printf "remove %s from podAnnotations: it restarts the pods when their configuration changes" $key) }}{{ end }}
{{- end }}
{{- merge (first .) $given | toYaml }}
{{- end }}

{{/* What all pods share. Takes the root. */}}
{{- define "ottla.pod" -}}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- if ne (toString .Values.fixedUser) "false" }}
{{- $context = merge $context (dict "runAsUser" 10001 "fsGroup" 10001) }}
{{- end }}
{{- range $key, $value := .Values.podSecurityContext }}
{{- $_ := set $context $key $value }}
{{- end -}}
enableServiceLinks: false
securityContext: {{- toYaml $context | nindent 2 }}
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

{{/* Takes a component's values. */}}
{{- define "ottla.scheduling" -}}
{{- range $key, $value := pick . "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
{{- if $value }}
{{ dict $key $value | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{/* Where a server's pods run. Takes a list: the root, the component, and its values. */}}
{{- define "ottla.placement" -}}
{{- $minNodes := include "ottla.minNodes" . | int -}}
topologySpreadConstraints:
{{- range (last .).spreadOver }}
  - maxSkew: 1
    topologyKey: {{ . }}
    whenUnsatisfiable: DoNotSchedule
    {{- if and (eq . "kubernetes.io/hostname") (gt $minNodes 1) }}
    minDomains: {{ $minNodes }}
    {{- end }}
    # Otherwise a tainted node, such as the control plane, counts as an empty one, and no other may take a second pod.
    nodeTaintsPolicy: Honor
    labelSelector:
      matchLabels: {{- include "ottla.labels" (index $ 1) | nindent 8 }}
{{- else }} []
{{- end }}
{{- include "ottla.scheduling" (last .) }}
{{- end }}

{{/* Takes the same list. Only a new cluster gets 3, since existing volumes may be bound to fewer nodes. */}}
{{- define "ottla.minNodes" -}}
{{- $root := first . }}
{{- $minNodes := int $root.Values.minNodes }}
{{- if and (gt $minNodes 1) (not (has "kubernetes.io/hostname" ((last .).spreadOver | default list))) }}
{{- fail (printf "minNodes needs kubernetes.io/hostname in %ss.spreadOver" (index . 1)) }}
{{- end }}
{{- $isOffered := semverCompare ">=1.28.0-0" $root.Capabilities.KubeVersion.Version }}
{{- if and (gt $minNodes 1) (not $isOffered) }}{{ fail "minNodes needs Kubernetes 1.28" }}{{ end }}
{{- if and (not $minNodes) $isOffered (include "ottla.isNew" $root) }}
{{- $minNodes = lookup "v1" "PersistentVolumeClaim" $root.Release.Namespace "data-coordinator-0" | empty | ternary 3 1 }}
{{- else if not $minNodes }}
{{- $minNodes = lookup "v1" "ConfigMap" $root.Release.Namespace (print "ottla-" (index . 1)) | dig "data" "min-nodes" "1" }}
{{- end }}
{{- $minNodes }}
{{- end }}

{{/* A component's config files and secrets, in one directory, and the user's volumes. Takes a list: the component, and its values. */}}
{{- define "ottla.volumes" -}}
volumes:
  - name: config
    projected:
      sources:
        - configMap: {name: ottla-{{ first . }}}
        - secret: {name: ottla-{{ first . }}}
      # Octal 0440.
      defaultMode: 288
{{- with (last .).extraVolumes }}
{{- range . }}
{{- if has .name (list "config" "data") }}{{ fail (printf "rename %s in extraVolumes: the chart uses that name" .name) }}{{ end }}
{{- end }}
{{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Takes a list: the component, and its values. */}}
{{- define "ottla.mounts" -}}
volumeMounts:
  - {name: config, mountPath: /etc/ottla, readOnly: true}
{{- if has (first .) (list "broker" "coordinator") }}
  - {name: data, mountPath: /var/lib/ottla}
{{- end }}
{{- with (last .).extraVolumeMounts }}
{{- range . }}
{{- if regexMatch "^/(etc|var/lib)/ottla/" (print (clean .mountPath) "/") }}
{{- fail (printf "move %s in extraVolumeMounts out of /etc/ottla and /var/lib/ottla, where the chart mounts its volumes" .name) }}
{{- end }}
{{- end }}
{{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* What the containers of brokers and coordinators share. Takes the failure threshold of the startup probe. */}}
{{- define "ottla.health" -}}
startupProbe:
  httpGet: {path: /health, port: http}
  periodSeconds: 5
  timeoutSeconds: 5
  failureThreshold: {{ . }}
livenessProbe:
  httpGet: {path: /health, port: http}
  timeoutSeconds: 5
  failureThreshold: 6
{{- end }}
