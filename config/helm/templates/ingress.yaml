{{- $ingress := .Values.ingress | default dict -}}
{{- $name := include "tollgate.name" . -}}
{{- if $ingress.host -}}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "tollgate.labels" . | nindent 4 }}
  {{- $annotations := include "tollgate.ingressAnnotations" . | fromYaml }}
  annotations: {{- merge (dict) ($ingress.annotations | default dict) $annotations | toYaml | nindent 4 }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $ingress.tlsSecretName }}
  tls:
    - { hosts: [{{ quote $ingress.host }}], secretName: {{ quote . }} }
  {{- end }}
  rules:
    - host: {{ quote $ingress.host }}
      http:
        paths:
          # Signing in needs paths outside /mcp.
          - path: /
            pathType: Prefix
            backend:
              service: { name: {{ $name }}, port: { name: mcp } }
{{- else if or $ingress.className $ingress.tlsSecretName $ingress.annotations -}}
  {{- fail "there is no Ingress without a name for it: set ingress.host" -}}
{{- end }}
