{{/*
The source of the volume for backups as YAML, or nothing if backups are off. Fails where they would not be made or not
last. Takes the root. After `helm upgrade --reuse-values`, the values may lack `backups`.
*/}}
{{- define "tollgate.backupVolume" -}}
{{- $backups := .Values.backups | default dict -}}
{{- $example := "such as backups.volume.persistentVolumeClaim.claimName=tollgate-backups" -}}
{{- if $backups.volume -}}
  {{- $kind := keys $backups.volume | first -}}
  {{- $source := get $backups.volume $kind -}}
  {{- if or (gt (len $backups.volume) 1) (not (kindIs "map" $source)) -}}
    {{- fail (printf "backups.volume is exactly one volume source without a name, %s" $example) -}}
  {{- else if has $kind (list "emptyDir" "ephemeral" "configMap" "secret" "downwardAPI" "projected" "image") -}}
    {{- fail (printf "backups.volume.%s does not outlive its pod: use a volume that does, %s" $kind $example) -}}
  {{- else if $source.readOnly -}}
    {{- fail (printf "voters write their backups to this volume: remove backups.volume.%s.readOnly" $kind) -}}
  {{- else if eq $kind "persistentVolumeClaim" -}}
    {{- $claim := required "set backups.volume.persistentVolumeClaim.claimName to a claim that all voters can mount" $source.claimName -}}
    {{- if regexMatch (printf "^data-%s-[0-9]+$" (include "tollgate.name" .)) (toString $claim) -}}
      {{- fail (printf "%s holds a voter's data, and its backups would be lost with it: give backups.volume a claim of its own" $claim) -}}
    {{- end -}}
  {{- end -}}
  {{- toYaml $backups.volume -}}
{{- else if or $backups.every $backups.keep -}}
  {{- fail (printf "backups.every and backups.keep need backups.volume, %s" $example) -}}
{{- end -}}
{{- end -}}

{{/* The voters' `cluster.backups`. Takes the root. */}}
{{- define "tollgate.backupSchedule" -}}
{{- $every := .Values.backups.every | default "24h" | toString -}}
{{- if not (regexMatch "^[1-9][0-9]*[mhd]$" $every) -}}
  {{- fail (printf "backups.every is %q: write a number of minutes, hours or days, such as 30m, 6h or 1d" $every) -}}
{{- end -}}
dir: /var/backups/tollgate
every: {{ $every }}
keep: {{ .Values.backups.keep | default 7 | int }}
{{- end -}}
