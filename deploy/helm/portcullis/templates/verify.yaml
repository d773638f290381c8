{{- if .Values.recovery.verify }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "portcullis.fullname" . }}-verify-{{ .Release.Revision }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (dict "app.kubernetes.io/component" "verify") (include "portcullis.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{- merge (dict "app.kubernetes.io/component" "verify") (include "portcullis.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
    spec:
      {{- include "portcullis.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: verify
          {{- include "portcullis.container" . | nindent 10 }}
            - {name: TMPDIR, value: /var/lib/portcullis}
          args:
            - backup
            - verify
            - {{ .Values.recovery.from | default .Values.backup.to | required "recovery.verify needs recovery.from or backup.to" | quote }}
            - --identity-file=/etc/portcullis/identity/identity
            {{- range .Values.recovery.verifyArgs }}
            - {{ quote . }}
            {{- end }}
          volumeMounts:
            {{- include "portcullis.mounts" . | nindent 12 }}
            - {name: identity, mountPath: /etc/portcullis/identity, readOnly: true}
      volumes:
        {{- include "portcullis.volumes" . | nindent 8 }}
        # Scratch space as large as a node's volume, which is deleted with the pod.
        - name: data
          ephemeral:
            volumeClaimTemplate:
              spec: {{- include "portcullis.claimSpec" . | nindent 16 }}
        - name: identity
          secret:
            secretName: {{ .Values.recovery.identitySecret | required "recovery.verify needs recovery.identitySecret" | quote }}
            defaultMode: 0440
{{- end }}
