{{- /*
Refuses an upgrade or a rollback that would remove brokers with replicas. The job runs before Helm changes anything, so it finds the
current brokers in the ConfigMap. A rollback runs the job of its target revision, which therefore has one also if it removed no broker.
*/}}
{{- $values := .Values.brokers }}
{{- $hosts := lookup "v1" "ConfigMap" .Release.Namespace "ottla-broker" | dig "data" "hosts" "" }}
{{- $pods := lookup "apps/v1" "StatefulSet" .Release.Namespace "broker" | dig "spec" "replicas" 0 }}
{{- /* The output of "helm template" may go to kubectl, which would run the job at once. */}}
{{- if or $hosts $pods (include "ottla.seesCluster" .) }}
{{- $shrinks := gt (max $pods (len (splitList "\n" (trim $hosts)))) (int64 $values.replicas) -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: removed-brokers-are-drained
  annotations:
    helm.sh/hook: pre-rollback{{ if $shrinks }},pre-upgrade{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # Less than Helm waits by default.
  activeDeadlineSeconds: 240
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels: {{- include "ottla.podLabels" (list "scale-down" $values) | nindent 8 }}
      annotations: {{- include "ottla.podAnnotations" (list dict $values) | nindent 8 }}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      {{- include "ottla.pod" . | nindent 6 }}
      {{- $affinity := pick ($values.affinity | default dict) "nodeAffinity" }}
      {{- include "ottla.scheduling" (set (omit $values "affinity") "affinity" $affinity) | trim | nindent 6 }}
      containers:
        - name: check
          command:
            - bash
            - -c
            - | {{- include "ottla.script" (list . "brokers.sh" "drained") | nindent 14 }}
            - drained
            - /etc/ottla/broker.secrets
            - /etc/ottla/hosts
            - {{ $values.replicas | quote }}
          {{- $resources := dict "requests" (dict "cpu" "50m" "memory" "64Mi") "limits" (dict "cpu" "1" "memory" "256Mi") }}
          {{- include "ottla.mounts" (list "scale-down" dict) | nindent 10 }}
          {{- include "ottla.container" (list . (dict "resources" $resources)) | nindent 10 }}
      volumes:
        - name: config
          projected:
            sources:
              - configMap: {name: ottla-broker, optional: true}
              - secret: {name: ottla-broker, optional: true, items: [{key: broker.secrets, path: broker.secrets}]}
{{- end }}
