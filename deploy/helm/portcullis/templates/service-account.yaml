{{- with .Values.serviceAccountAnnotations }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "portcullis.serviceAccount" $ | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "portcullis.labels" $ | nindent 4 }}
  annotations: {{- toYaml . | nindent 4 }}
automountServiceAccountToken: false
{{- end }}
