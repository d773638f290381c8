{{- /*
With `podManagementPolicy: Parallel`, the StatefulSet controller stops the next pod of an update although a pod with a lower
ordinal is down, and it ignores the disruption budget. These policies have the API server refuse that deletion. The controller
tries again when a pod or the StatefulSet changes.
*/}}
{{- if include "portcullis.guarded" . }}
{{- $name := include "portcullis.fullname" . }}
{{- $guard := include "portcullis.guard" . }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $guard }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
  annotations: {{- include "portcullis.guardAnnotations" . | nindent 4 }}
    # An API server stops watching StatefulSets when the last policy that reads them is deleted, and may not resume.
    helm.sh/resource-policy: keep
spec:
  paramKind: {apiVersion: apps/v1, kind: StatefulSet}
  {{- include "portcullis.guardedDeletions" . | nindent 2 }}
    # The controller may have another name. Evictions, the kubelet and the garbage collector are never refused.
    - name: is-update
      expression: >-
        {{ include "portcullis.byController" . }} ||
        !request.userInfo.username.startsWith('system:') &&
        (params.status.?observedGeneration.orValue(0) != params.metadata.generation ||
        params.status.?updateRevision != oldObject.metadata.labels[?'controller-revision-hash'])
    - name: is-not-scaled-down
      expression: int(oldObject.metadata.name.substring({{ add1 (len $name) }})) < params.spec.replicas
  validations:
    - expression: params.metadata.?annotations[?'portcullis/other-releases'].orValue('false') != 'true'
      reason: Forbidden
      messageExpression: >-
        'the update waits for approval: if all voters of the other releases are up, run `kubectl annotate pod ' +
        oldObject.metadata.name + ' portcullis/restart=allow`'
    - expression: >-
        params.status.?observedGeneration.orValue(0) == params.metadata.generation &&
        params.status.replicas == params.spec.replicas &&
        params.status.?availableReplicas.orValue(0) == params.spec.replicas
      reason: Forbidden
      message: the update waits until every pod is available, so that the cluster keeps its majority
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $guard }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
  annotations: {{- include "portcullis.guardAnnotations" . | nindent 4 }}
    helm.sh/resource-policy: keep
spec:
  policyName: {{ $guard }}
  validationActions: [Deny]
  paramRef:
    name: {{ $name }}
    namespace: {{ .Release.Namespace | quote }}
    parameterNotFoundAction: Allow
---
# The status of a StatefulSet counts a terminating pod as available until its readiness probe fails.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $guard }}-terminating
  labels: {{- include "portcullis.labels" . | nindent 4 }}
  annotations: {{- include "portcullis.guardAnnotations" . | nindent 4 }}
spec:
  paramKind: {apiVersion: v1, kind: Pod}
  {{- include "portcullis.guardedDeletions" . | nindent 2 }}
    - name: is-by-controller
      expression: {{ include "portcullis.byController" . | quote }}
  validations:
    - expression: "!has(params.metadata.deletionTimestamp)"
      reason: Forbidden
      messageExpression: "'the update waits for ' + params.metadata.name + ', which is terminating'"
{{- /* A recovery stops all pods at once, and must not wait for one on an unreachable machine. */}}
{{- if not .Values.recovery.mode }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $guard }}-terminating
  labels: {{- include "portcullis.labels" . | nindent 4 }}
  annotations: {{- include "portcullis.guardAnnotations" . | nindent 4 }}
spec:
  policyName: {{ $guard }}-terminating
  validationActions: [Deny]
  paramRef:
    selector:
      matchLabels: {{- include "portcullis.selector" . | nindent 8 }}
    namespace: {{ .Release.Namespace | quote }}
    parameterNotFoundAction: Allow
{{- end }}
{{- end }}
