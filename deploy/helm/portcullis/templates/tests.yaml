{{- /* `helm test` asks each node whether it can answer a linearizable check, which needs no credential. */}}
{{- $name := include "portcullis.fullname" . }}
{{- range $ordinal := until (int .Values.replicas) }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test-{{ $ordinal }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- merge (include "portcullis.testSelector" $ | fromYaml) $.Values.podLabels | toYaml | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  {{- /* A rule that keeps the nodes apart could leave no machine for this pod. */}}
  {{- omit (include "portcullis.pod" $ | fromYaml) "affinity" | toYaml | nindent 2 }}
  {{- with include "portcullis.pod" $ | fromYaml | dig "affinity" "nodeAffinity" "" }}
  affinity:
    nodeAffinity: {{- toYaml . | nindent 6 }}
  {{- end }}
  restartPolicy: Never
  containers:
    - name: health
      {{- omit (include "portcullis.container" $ | fromYaml) "resources" "env" "envFrom" | toYaml | nindent 6 }}
      args: [health, "{{ $name }}-{{ $ordinal }}.{{ include "portcullis.podDomain" $ }}:8622"]
      resources:
        requests: {cpu: 10m, memory: 32Mi}
        limits: {memory: 256Mi}
{{- end }}
