{{- if or .Values.rbac.secrets .Values.rbac.configMaps }}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "connect-node.metadata" . | nindent 2 }}
rules:
  {{- range $resource, $names := dict "secrets" .Values.rbac.secrets "configmaps" .Values.rbac.configMaps }}
  {{- /* A rule without names would allow all objects. */}}
  {{- if $names }}
  - apiGroups: [""]
    resources: [{{ $resource }}]
    resourceNames: {{ toJson $names }}
    verbs: [get]
  {{- end }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "connect-node.metadata" . | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "connect-node.name" . }}
subjects:
  - kind: ServiceAccount
    name: {{ include "connect-node.serviceAccount" . }}
    namespace: {{ .Release.Namespace | quote }}
{{- end }}
