{{/* The name of most objects. */}}
{{- define "connect-node.name" -}}
{{- $name := ternary .Release.Name (printf "%s-connect-node" .Release.Name) (contains "connect" .Release.Name) -}}
{{- $name | trunc 63 | trimSuffix "-" -}}
{{- end -}}

{{/* The name of the headless Service. A hash keeps long names distinct. */}}
{{- define "connect-node.headlessName" -}}
{{- $name := include "connect-node.name" . -}}
{{- if gt (len $name) 54 -}}
  {{- $name = printf "%s-%s" (trunc 45 $name) (sha256sum $name | trunc 8) -}}
{{- end -}}
{{- $name }}-headless
{{- end -}}

{{/* A numeric tag goes through JSON, because Helm prints 20250101 as 2.0250101e+07. */}}
{{- define "connect-node.imageTag" -}}
{{- $tag := .Values.image.tag -}}
{{- if or (kindIs "string" $tag) (kindIs "invalid" $tag) -}}
  {{- $tag | default .Chart.AppVersion -}}
{{- else -}}
  {{- toJson $tag -}}
{{- end -}}
{{- end -}}

{{- define "connect-node.selector" -}}
app.kubernetes.io/name: connect-node
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* The NetworkPolicy peers for all workers of the group. */}}
{{- define "connect-node.workerPeers" -}}
- podSelector:
    matchLabels:
      {{- include "connect-node.selector" . | nindent 6 }}
{{- range .Values.networkPolicy.otherReleases }}
- podSelector:
    matchLabels:
      {{- include "connect-node.selector" (dict "Release" (dict "Name" .)) | nindent 6 }}
{{- end }}
{{- end -}}

{{/* The NetworkPolicy ports for workers and clients. */}}
{{- define "connect-node.tcpPorts" -}}
- {protocol: TCP, port: {{ .Values.port }}}
{{- range concat (.Values.networkPolicy.meshPorts | default list) (.Values.networkPolicy.extraPorts | default list) }}
- {protocol: TCP, port: {{ . }}}
{{- end }}
{{- end -}}

{{- define "connect-node.labels" -}}
{{ include "connect-node.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{- define "connect-node.metadata" -}}
name: {{ include "connect-node.name" . }}
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "connect-node.labels" . | nindent 2 }}
{{- end -}}

{{- define "connect-node.serviceAccount" -}}
{{- if .Values.serviceAccount.create -}}
{{- .Values.serviceAccount.name | default (include "connect-node.name" .) -}}
{{- else -}}
{{- required "serviceAccount.name is required if serviceAccount.create is false" .Values.serviceAccount.name -}}
{{- end -}}
{{- end -}}

{{/*
Copies the settings in .from to .to, as strings. Nested maps, which `--set config.group.id=x` creates, become dotted
names, and replace a setting that is spelled with dots. Numbers go through JSON, because Helm prints 1000000 as 1e+06.
*/}}
{{- define "connect-node.flatten" -}}
{{- range $name, $value := .from -}}
  {{- if kindIs "string" $value -}}
    {{- $_ := set $.to (print $.prefix $name) $value -}}
  {{- else if kindIs "slice" $value -}}
    {{- $_ := set $.to (print $.prefix $name) (join "," $value) -}}
  {{- else if not (or (kindIs "map" $value) (kindIs "invalid" $value)) -}}
    {{- $_ := set $.to (print $.prefix $name) (toJson $value) -}}
  {{- end -}}
{{- end -}}
{{- range $name, $value := .from -}}
  {{- if kindIs "map" $value -}}
    {{- include "connect-node.flatten" (dict "from" $value "to" $.to "prefix" (print $.prefix $name ".")) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* The worker's properties file. */}}
{{- define "connect-node.properties" -}}
{{- $settings := dict "listeners" (printf "http://:%d" (int .Values.port)) -}}
{{- include "connect-node.flatten" (dict "from" .Values.config "to" $settings "prefix" "") -}}
{{- $_ := required "config must set bootstrap.servers" (get $settings "bootstrap.servers") -}}
{{- $hint := printf "config must set group.id to a name that is unique on the brokers. If this release has run without one, set it to %q" (include "connect-node.name" .) -}}
{{- $_ := required $hint (get $settings "group.id") -}}
{{- range $kind, $suffix := dict "config" "configs" "offset" "offsets" "status" "status" -}}
  {{- $name := printf "%s.storage.topic" $kind -}}
  {{- $_ := set $settings $name (get $settings $name | default (printf "%s-%s" (get $settings "group.id") $suffix)) -}}
{{- end -}}
{{- range $name, $value := $settings -}}
{{ $name }}={{ $value | trimSuffix "\n" | replace "\\" "\\\\" | replace "\n" "\\n" | replace "\r" "\\r" }}
{{ end -}}
{{- end -}}
