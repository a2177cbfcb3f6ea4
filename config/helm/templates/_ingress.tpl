{{/* The whole seconds in a duration of the configuration, such as `90s` or `1h30m`. */}}
{{- define "tollgate.seconds" -}}
{{- $units := dict "ms" 0.001 "s" 1 "m" 60 "h" 3600 "d" 86400 "w" 604800 -}}
{{- $seconds := 0 -}}
{{- range regexFindAll "[0-9.]+[a-z]+" (nospace .) -1 -}}
  {{- $seconds = addf $seconds (mulf (regexFind "[0-9.]+" .) (get $units (regexFind "[a-z]+" .))) -}}
{{- end -}}
{{- int64 $seconds -}}
{{- end -}}

{{/* A size of the configuration as nginx writes it: `4MiB` is `4m`, and a bare number is bytes in both. */}}
{{- define "tollgate.nginxSize" -}}
{{- if kindIs "string" . -}}
  {{- nospace . | trimSuffix "B" | trimSuffix "i" | lower -}}
{{- else -}}
  {{- int64 . -}}
{{- end -}}
{{- end -}}

{{/* The duties of a load balancer that ingress-nginx takes from an Ingress, for the bounds of this release. */}}
{{- define "tollgate.ingressAnnotations" -}}
{{- $bounds := .Values.config.bounds | default dict -}}
{{- $quietSeconds := include "tollgate.seconds" ($bounds.upstream_timeout | default "5m") -}}
{{- range .Values.config.servers -}}
  {{- $quietSeconds = max $quietSeconds (include "tollgate.seconds" (.timeout | default "0s")) -}}
{{- end -}}
nginx.ingress.kubernetes.io/backend-protocol: {{ if .Values.tls.secretName }}HTTPS{{ else }}HTTP{{ end }}
nginx.ingress.kubernetes.io/proxy-body-size: {{ include "tollgate.nginxSize" ($bounds.body_bytes | default "4MiB") | quote }}
nginx.ingress.kubernetes.io/proxy-buffering: "off"
# Without `non_idempotent`, a POST that was sent goes to no second pod.
nginx.ingress.kubernetes.io/proxy-next-upstream: error timeout
# A call may wait for a limit for almost a minute before its timeout begins.
nginx.ingress.kubernetes.io/proxy-read-timeout: {{ add $quietSeconds 60 | quote }}
{{- end -}}
