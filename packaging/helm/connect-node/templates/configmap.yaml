apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "connect-node.metadata" . | nindent 2 }}
data:
  worker.properties: |
    {{- include "connect-node.properties" . | nindent 4 }}
