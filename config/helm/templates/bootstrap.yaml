{{- if include "tollgate.hasBootstrapDeadline" . -}}
# Until when empty voters may begin a cluster. It is a hook, so that no upgrade or rollback renews it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tollgate.name" . }}-bootstrap
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "tollgate.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install
    helm.sh/hook-delete-policy: before-hook-creation
data:
  deadline: {{ dateInZone "2006-01-02T15:04:05Z" (now | dateModify "1h") "UTC" | quote }}
{{- end }}
