{{- if has .Values.recovery.mode (list "restore" "force-new") }}
{{- $name := include "portcullis.fullname" . }}
{{- $claim := printf "data-%s-%d" $name (int .Values.recovery.ordinal) }}
{{- $restores := eq .Values.recovery.mode "restore" }}
{{- $decrypts := or $restores .Values.recovery.identitySecret }}
{{- $extra := join " " .Values.recovery.extraArgs }}
{{- /* A shard is restored into the volume of a node that has joined, under that node's id. */}}
{{- $newNode := and $restores (not (regexMatch "(^| )--shard[ =]" $extra)) }}
{{- if ge (int .Values.recovery.ordinal) (int .Values.replicas) }}
{{- fail (printf "recovery.ordinal %d names no pod: use one below replicas" (int .Values.recovery.ordinal)) }}
{{- end }}
{{- if $newNode }}
# The StatefulSet finds this claim by its name.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "portcullis.selector" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec: {{- include "portcullis.claimSpec" . | nindent 2 }}
---
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  # A Job cannot be changed, so each attempt has its own.
  name: {{ $name }}-recovery-{{ .Release.Revision }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (dict "app.kubernetes.io/component" "recovery") (include "portcullis.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{- merge (dict "app.kubernetes.io/component" "recovery") (include "portcullis.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
    spec:
      {{- include "portcullis.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: recovery
          {{- include "portcullis.container" . | nindent 10 }}
            {{- if and $decrypts (not $restores) }}
            - {name: PORTCULLIS_BACKUP_IDENTITY_FILE, value: /etc/portcullis/identity/identity}
            {{- end }}
          args:
            {{- if $restores }}
            - backup
            - restore
            - {{ .Values.recovery.from | default .Values.backup.to | required "a restore needs recovery.from or backup.to" | quote }}
            {{- if and $newNode (not (contains "--node-id" $extra)) }}
            - --node-id=1
            {{- end }}
            - --identity-file=/etc/portcullis/identity/identity
            {{- else }}
            - cluster
            - force-new
            {{- end }}
            - --data-dir={{ include "portcullis.dataDir" . }}
            {{- range .Values.recovery.extraArgs }}
            - {{ quote . }}
            {{- end }}
          volumeMounts:
            {{- include "portcullis.mounts" . | nindent 12 }}
            {{- if $decrypts }}
            - {name: identity, mountPath: /etc/portcullis/identity, readOnly: true}
            {{- end }}
      volumes:
        {{- include "portcullis.volumes" . | nindent 8 }}
        - name: data
          persistentVolumeClaim:
            claimName: {{ $claim }}
        {{- if $decrypts }}
        - name: identity
          secret:
            secretName: {{ .Values.recovery.identitySecret | required "a restore needs recovery.identitySecret" | quote }}
            defaultMode: 0440
        {{- end }}
{{- end }}
