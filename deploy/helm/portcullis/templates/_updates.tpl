{{/* Not empty if update-guard.yaml applies. `--reuse-values` leaves `updates` unset in a release that is older than it. */}}
{{- define "portcullis.guarded" -}}
{{- if ne (.Values.updates | default "guarded") "manual" }}true{{ end -}}
{{- end }}

{{/* Not empty if the cluster has voters whose health this Kubernetes cluster cannot see. */}}
{{- define "portcullis.hasOtherReleases" -}}
{{- if gt (len .Values.bootstrap.peers) (int .Values.replicas) }}true{{ end -}}
{{- end }}

{{/* Admission policies have no namespace, so their name includes it. */}}
{{- define "portcullis.guard" -}}
{{ .Release.Namespace }}.{{ include "portcullis.fullname" . }}.updates
{{- end }}

{{/*
The number of pods that this upgrade must leave alone, or empty. Helm creates the policies after it has changed the
StatefulSet, so they come too late for the first deletion of the upgrade that adds them.
*/}}
{{- define "portcullis.heldPods" -}}
{{- if include "portcullis.guarded" . -}}
  {{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "portcullis.fullname" .) -}}
    {{- $binding := lookup "admissionregistration.k8s.io/v1" "ValidatingAdmissionPolicyBinding" "" (include "portcullis.guard" $) -}}
    {{- $degraded := lt (int (dig "status" "availableReplicas" 0 .)) (int .spec.replicas) -}}
    {{- if and (not $binding) .spec.replicas (or $degraded (include "portcullis.hasOtherReleases" $)) -}}
      {{- .spec.replicas -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{- define "portcullis.guardAnnotations" -}}
argocd.argoproj.io/sync-wave: "-1"
{{- end }}

{{- define "portcullis.byController" -}}
request.userInfo.username in ['system:serviceaccount:kube-system:statefulset-controller', 'system:kube-controller-manager']
{{- end }}

{{/* Matches the deletion of a ready node that the operator has not approved. Each policy appends its own conditions. */}}
{{- define "portcullis.guardedDeletions" -}}
failurePolicy: Fail
matchConstraints:
  namespaceSelector:
    matchLabels:
      kubernetes.io/metadata.name: {{ .Release.Namespace | quote }}
  objectSelector:
    matchLabels: {{- include "portcullis.selector" . | nindent 6 }}
  resourceRules:
    - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [DELETE]}
matchConditions:
  - name: is-ready
    expression: >-
      !has(oldObject.metadata.deletionTimestamp) &&
      oldObject.status.?conditions.orValue([]).exists(c, c.type == 'Ready' && c.status == 'True')
  - name: is-not-approved
    expression: oldObject.metadata.?annotations[?'portcullis/restart'].orValue('') != 'allow'
{{- end }}
