{{/* The servers' files, with the keys that "ottla secure init" writes. Each takes a list: the root, and the pod's ordinal. */}}

{{- define "ottla.coordinator.properties" -}}
{{- $own := include "ottla.coordinator.own" . }}
{{- $own }}{{ include "ottla.properties" (list (first .).Values.coordinators.config $own) }}
{{- end }}

{{- define "ottla.coordinator.own" -}}
{{- $root := first . }}
{{- $any := include "ottla.any" $root -}}
id={{ add1 (last .) }}
data.dir=/var/lib/ottla/coordinator-{{ add1 (last .) }}
members=
{{- range $ordinal := until (int $root.Values.coordinators.replicas) }}
{{- $host := include "ottla.host" (list "coordinator" $ordinal) }}
{{- if $ordinal }},{{ end }}{{ add1 $ordinal }}={{ $host }}:2888;{{ $host }}:2181
{{- end }}
listen=
tls.listen={{ $any }}:2181
peer.listen={{ $any }}:2888
http.listen={{ $any }}:9181
tls.key.store=/etc/ottla/server.pem
tls.trust.store=/etc/ottla/ca.pem
tls.client.auth=none
peer.tls=true
auth.required=digest
config.providers=env,file
config.providers.env.param.allowlist.pattern=NAMESPACE
config.providers.file.param.allowed.paths=/etc/ottla/coordinator.secrets
{{- range list "auth.digests" "super.digest" "peer.key" "http.auth.token" }}
{{ . }}=${file:/etc/ottla/coordinator.secrets:{{ . }}}
{{- end }}
{{- end }}

{{- define "ottla.broker.properties" -}}
{{- $brokers := (first .).Values.brokers }}
{{- $config := dict "super.users" "User:admin" "sasl.enabled.mechanisms" "SCRAM-SHA-512,SCRAM-SHA-256" }}
{{- $_ := set $config "default.replication.factor" (min 3 $brokers.replicas) }}
{{- $_ = set $config "min.insync.replicas" (ge (int $brokers.replicas) 3 | ternary 2 1) }}
{{- $_ = set $config "cluster.healing" (include "ottla.healing" (first .)) }}
{{- $config = mergeOverwrite $config $brokers.config }}
{{- /* YAML reads an unquoted on or off as a boolean. */}}
{{- if kindIs "bool" (get $config "cluster.healing") }}
{{- $_ = set $config "cluster.healing" (get $config "cluster.healing" | ternary "on" "off") }}
{{- end }}
{{- $own := include "ottla.broker.own" . }}
{{- $own }}{{ include "ottla.properties" (list $config $own) }}
{{- end }}

{{/* Takes the root. A new cluster heals itself, and an upgrade does not turn that on. */}}
{{- define "ottla.healing" -}}
{{- $running := lookup "v1" "ConfigMap" .Release.Namespace "ottla-broker" | dig "data" "broker-0.properties" "" }}
{{- or (not (empty (include "ottla.isNew" .))) (regexMatch "(?mi)^cluster[.]healing=on$" $running) | ternary "on" "plan" }}
{{- end }}

{{- define "ottla.broker.own" -}}
{{- $root := first . }}
{{- $any := include "ottla.any" $root }}
{{- $external := $root.Values.external -}}
node.id={{ add1 (last .) }}
{{- with $root.Values.brokers.racks }}
{{- if lt (len .) (int $root.Values.brokers.replicas) }}{{ fail "brokers.racks needs an entry for each of brokers.replicas" }}{{ end }}
broker.rack={{ index . (last $) }}
{{- end }}
log.dirs=/var/lib/ottla/broker-{{ add1 (last .) }}
listeners=SASL_SSL://{{ $any }}:9092{{ if $external.domain }},EXTERNAL://{{ $any }}:9094{{ end }}
advertised.listeners=SASL_SSL://{{ include "ottla.host" (list "broker" (last .)) }}:9092
{{- if $external.domain }},EXTERNAL://{{ include "ottla.external" . }}{{ end }}
listener.security.protocol.map=SASL_SSL:SASL_SSL{{ if $external.domain }},EXTERNAL:SASL_SSL{{ end }}
inter.broker.listener.name=SASL_SSL
http.listen={{ $any }}:9180
ssl.keystore.type=PEM
ssl.keystore.location=/etc/ottla/server.pem
ssl.truststore.type=PEM
ssl.truststore.location=/etc/ottla/ca.pem
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
coordinator.connect={{ include "ottla.ensemble" $root }}
coordinator.ssl.enable=true
coordinator.ssl.truststore.location=/etc/ottla/ca.pem
coordinator.user=broker
config.providers=env,file
config.providers.env.param.allowlist.pattern=NAMESPACE
config.providers.file.param.allowed.paths=/etc/ottla/broker.secrets
{{- range list "coordinator.password" "sasl.scram.initial.users" "delegation.token.secret.key" "http.auth.token" }}
{{ . }}=${file:/etc/ottla/broker.secrets:{{ . }}}
{{- end }}
{{- with $root.Values.bucket }}
{{- if .url }}
bucket.url={{ .url }}
bucket.s3.region={{ .region | default "us-east-1" }}
bucket.s3.credentials={{ required "bucket.url needs bucket.credentials" .credentials }}
bucket.s3.endpoint={{ required "bucket.url needs bucket.endpoint: amazon, or a server's URL" .endpoint }}
{{- if and (eq .credentials "environment") (not .secret) }}{{ fail "bucket.credentials=environment needs bucket.secret" }}{{ end }}
{{- else if or .endpoint .credentials }}{{ fail "bucket.url is missing" }}
{{- end }}
{{- end }}
{{- end }}

{{/* The address of a broker for clients outside of Kubernetes. */}}
{{- define "ottla.external" -}}
{{- $external := (first .).Values.external -}}
broker-{{ last . }}.{{ $external.domain }}:{{ eq $external.type "NodePort" | ternary (add $external.firstNodePort (last .)) 9094 }}
{{- end }}

{{/* Takes the root. It has no password: people sign in with their own. */}}
{{- define "ottla.console.properties" -}}
bootstrap.servers={{ include "ottla.bootstrap" . }}
security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location=/etc/ottla/ca.pem
sasl.mechanism=SCRAM-SHA-512
config.providers=env
coordinator.connect={{ include "ottla.ensemble" . }}
coordinator.ssl.enable=true
coordinator.ssl.truststore.location=/etc/ottla/ca.pem
{{- end }}
