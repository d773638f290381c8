{{- if .Values.callers }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "portcullis.fullname" . }}-callers
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
data:
  callers.toml: {{ .Values.callers | quote }}
{{- end }}
