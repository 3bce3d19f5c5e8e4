{{- $values := .Values.external }}
{{- if and $values.sourceRanges (ne $values.type "LoadBalancer") }}
{{- fail "external.sourceRanges needs external.type=LoadBalancer: a node port accepts every network" }}
{{- end }}
{{- $lacksNodePorts := eq (toString $values.loadBalancerNodePorts) "false" }}
{{- if and $lacksNodePorts (ne $values.type "LoadBalancer") }}
{{- fail "external.loadBalancerNodePorts=false needs external.type=LoadBalancer" }}
{{- end }}
{{- if $values.domain }}
{{- range until (int .Values.brokers.replicas) }}
---
apiVersion: v1
kind: Service
metadata:
  name: broker-{{ . }}-external
  {{- /* ExternalDNS reads the first from version 0.22 on, and the second before. */}}
  {{- $host := printf "broker-%d.%s" . $values.domain }}
  {{- $names := dict "external-dns.kubernetes.io/hostname" $host "external-dns.alpha.kubernetes.io/hostname" $host }}
  annotations: {{- merge $names $values.annotations | toYaml | nindent 4 }}
spec:
  type: {{ $values.type }}
  externalTrafficPolicy: {{ $values.trafficPolicy | default "Cluster" }}
  {{- if $lacksNodePorts }}
  allocateLoadBalancerNodePorts: false
  {{- end }}
  # Clients must reach each leader, also one that Kubernetes does not count as ready yet.
  publishNotReadyAddresses: true
  {{- with $values.sourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  selector:
    {{- include "ottla.labels" "broker" | nindent 4 }}
    statefulset.kubernetes.io/pod-name: broker-{{ . }}
  ports:
    - name: external
      port: 9094
      {{- if eq $values.type "NodePort" }}
      nodePort: {{ add $values.firstNodePort . }}
      {{- end }}
{{- end }}
{{- end }}
