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

{{/* Whether lookups work: "true", or empty. They find nothing for "helm template" and Argo CD. Takes the root. */}}
{{- define "ottla.seesCluster" -}}
{{- $namespace := .Release.Namespace }}
{{- if or (lookup "v1" "Secret" $namespace "ottla-broker") (lookup "v1" "ConfigMap" $namespace "kube-root-ca.crt") }}true{{ end }}
{{- end }}

{{/* Whether this is "helm install": "true", or empty. "helm template" and Argo CD take every run for one. Takes the root. */}}
{{- define "ottla.isNew" -}}
{{- if and .Release.IsInstall (not (lookup "v1" "ConfigMap" .Release.Namespace "ottla-broker")) }}{{ include "ottla.seesCluster" . }}{{ end }}
{{- end }}

{{/* Scripts in files/, joined and without their comments and empty lines. Takes a list: the root, and their names. */}}
{{- define "ottla.script" -}}
{{- $text := "" }}
{{- range rest . }}{{ $text = print $text ((first $).Files.Get (print "files/" .)) }}{{ end }}
{{- regexReplaceAll "(?m)^ *(#.*)?\n" $text "" | trim }}
{{- end }}
