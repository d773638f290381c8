{{- if .Values.podDisruptionBudget.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "portcullis.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "portcullis.selector" . | nindent 6 }}
{{- end }}
