{{/* The commands that show a Job's result. `kubectl logs` alone returns at once while the Job's pod is pending. */}}
{{- define "portcullis.jobCommands" -}}
{{- $job := printf "job/%s-%s-%d" (include "portcullis.fullname" .root) .kind .root.Release.Revision -}}
kubectl -n {{ .root.Release.Namespace }} wait --for='jsonpath={.status.conditions[0].status}=True' --timeout=24h {{ $job }}
kubectl -n {{ .root.Release.Namespace }} logs {{ $job }}
kubectl -n {{ .root.Release.Namespace }} get {{ $job }}
{{- end }}

{{/* What an upgrade means for the existing pods, or empty. */}}
{{- define "portcullis.restartNote" -}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "portcullis.fullname" .) -}}
{{- if dig "spec" "replicas" 0 $installed -}}
{{- $changesArgs := not (deepEqual (first $installed.spec.template.spec.containers).args (include "portcullis.args" . | fromYamlArray)) -}}
{{- if not (dig "status" "readyReplicas" 0 $installed) -}}
NO POD IS READY. Kubernetes updates at most one, which cannot become ready without a majority. Restart them all with the new values:

  kubectl -n {{ .Release.Namespace }} delete pod -l app.kubernetes.io/instance={{ .Release.Name }},app.kubernetes.io/component=node
{{- else if and $changesArgs (include "portcullis.guarded" .) -}}
The nodes' settings have changed, so this upgrade restarts every pod, one at a time.
{{- end -}}
{{- end -}}
{{- end }}
