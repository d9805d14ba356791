{{/* The annotation that records the steps, for the next upgrade. In a pod, it causes a restart. */}}
{{- define "piccolo.rotationAnnotation" -}}
piccolo/rotation: {{ .Values.rotation | default dict | toJson | quote }}
{{- end }}

{{/* The step that the values ask for. Takes (list $ CREDENTIAL). */}}
{{- define "piccolo.wantedStep" -}}
{{ get ((first .).Values.rotation | default dict) (last .) | default "finish" }}
{{- end }}

{{/* The step that an installed object records. Takes (list OBJECT CREDENTIAL). */}}
{{- define "piccolo.installedStep" -}}
{{- $steps := dig "metadata" "annotations" "piccolo/rotation" "{}" (first .) | fromJson }}
{{- get $steps (last .) | default "finish" }}
{{- end }}

{{/*
A JSON list of the value in use and, during a rotation, the other accepted value.
Takes (list $ CREDENTIAL SECRET INSTALLED GENERATED): the installed Secret, the list of its values,
and a list of two new ones.
*/}}
{{- define "piccolo.rotate" -}}
{{- $step := include "piccolo.wantedStep" (slice . 0 2) }}
{{- $installed := index . 3 | compact }}
{{- $values := slice (concat $installed (last .)) 0 2 }}
{{- $before := include "piccolo.installedStep" (list (index . 2) (index . 1)) }}
{{- if eq $step "finish" }}
{{- $values = initial $values }}
{{- else if and (gt (len $installed) 1) (ne (eq $step "switch") (eq $before "switch")) }}
{{- $values = reverse $values }}
{{- end }}
{{- toJson $values }}
{{- end }}

{{/* As piccolo.rotate, for KEY and KEY.alternate. Takes (list $ CREDENTIAL SECRET KEY). */}}
{{- define "piccolo.rotateKey" -}}
{{- $installed := list }}
{{- range list (last .) (print (last .) ".alternate") }}
{{- $installed = dig "data" . "" (index $ 2) | b64dec | append $installed }}
{{- end }}
{{- $generated := list (include "piccolo.random" .) (include "piccolo.random" .) }}
{{- include "piccolo.rotate" (concat (initial .) (list $installed $generated)) }}
{{- end }}

{{/* The entries KEY and KEY.alternate of a Secret's data. Takes (list KEY VALUES). */}}
{{- define "piccolo.secretEntries" -}}
{{ first . | quote }}: {{ last . | first | b64enc }}
{{- range last . | rest }}
{{ print (first $) ".alternate" | quote }}: {{ b64enc . }}
{{- end }}
{{- end }}

{{- define "piccolo.random" -}}
{{ randBytes 32 | sha256sum | trunc 32 }}
{{- end }}

{{/* Not empty in all three steps of a rotation. Takes (list $ CREDENTIAL SECRET). */}}
{{- define "piccolo.isRotating" -}}
{{- $before := include "piccolo.installedStep" (list (last .) (index . 1)) }}
{{- $step := include "piccolo.wantedStep" (initial .) }}
{{- if or (ne $before "finish") (ne $step "finish") }}true{{ end }}
{{- end }}

{{/* Like the volumes, the Secrets outlive the release. Takes (list $ SUFFIX). */}}
{{- define "piccolo.secretHeader" -}}
apiVersion: v1
kind: Secret
{{ include "piccolo.metadata" . }}
  annotations:
    {{- /* Chart 0.4.0 would replace all users if it found this Secret after a rollback. */}}
    {{- if or (ne (last .) "-users") (include "piccolo.hasUsers" (first .)) }}
    helm.sh/resource-policy: keep
    {{- end }}
    {{ include "piccolo.rotationAnnotation" (first .) }}
{{- end }}
