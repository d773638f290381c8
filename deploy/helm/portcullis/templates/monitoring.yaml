{{- if not .Values.monitoring.existingSecret }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace (include "portcullis.monitoringSecret" .) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "portcullis.monitoringSecret" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
data:
  token: {{ dig "data" "token" (randAlphaNum 48 | b64enc) $installed | quote }}
{{- end }}
{{- if .Values.monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "portcullis.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (deepCopy .Values.monitoring.labels) (include "portcullis.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "portcullis.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      scheme: https
      authorization:
        credentials: {name: {{ include "portcullis.monitoringSecret" . | quote }}, key: token}
      tlsConfig:
        {{- if .Values.monitoring.tlsConfig }}
        {{- toYaml .Values.monitoring.tlsConfig | nindent 8 }}
        {{- else if .Values.tls.existingSecret }}
        {{- fail "with tls.existingSecret, the PodMonitor needs that certificate's `serverName` and `ca` in monitoring.tlsConfig" }}
        {{- else }}
        # Prometheus connects to the pod's address, which no certificate names.
        serverName: {{ include "portcullis.fullname" . }}.{{ .Release.Namespace }}.svc
        ca:
          secret: {name: {{ include "portcullis.bootstrapSecret" . | quote }}, key: ca.crt}
        {{- end }}
{{- end }}
{{- if .Values.monitoring.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "portcullis.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (deepCopy .Values.monitoring.labels) (include "portcullis.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  groups: {{- (fromYaml .Values.monitoring.rules).groups | required "monitoring.rules is not a Prometheus rule file" | toYaml | nindent 4 }}
{{- end }}
