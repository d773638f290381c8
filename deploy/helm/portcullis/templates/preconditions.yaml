{{- /*
Refuses to start nodes that would wait forever. This file creates no object. A tool that only renders the chart finds nothing
with `lookup`, and so skips these checks.
*/}}
{{- if not .Values.recovery.mode }}
  {{- $name := include "portcullis.fullname" . }}

  {{- /* A kubelet does not start a pod whose Secret lacks a key that the pod mounts. */}}
  {{- if not .Values.bootstrap.joinOnly }}
    {{- with $secret := lookup "v1" "Secret" .Release.Namespace (include "portcullis.bootstrapSecret" .) }}
      {{- range $key := list "admin.key" "authority.pem" }}
        {{- if not (dig "data" $key "" $secret) }}
          {{- fail (printf "the Secret `%s` has no `%s`, which a new cluster needs: add it, or set bootstrap.joinOnly=true if the cluster already exists" $secret.metadata.name $key) }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}

  {{- /* Helm would delete the Job, and by then the operator may have deleted every other volume. */}}
  {{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "metadata" "annotations" "portcullis/recovery-job" "" }}
    {{- with $job := lookup "batch/v1" "Job" $.Release.Namespace . }}
      {{- if not (dig "status" "succeeded" 0 $job) }}
        {{- fail (printf "the Job `%s` has not succeeded: wait for it and read its log, or abandon it with recovery.mode=stop" $job.metadata.name) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
